'use strict';

const { freeTcpPort } = require('../testing/ports.js');

it('should never give a port twice', async () => {
    const ports = new Set();
    for (let count = 1; count <= 1000; count += 1) {
        ports.add(await freeTcpPort());
        expect(ports.size).toBe(count);
    }
});
