'use strict';

const { interrupted } = require('../../../../lib/cli/interrupted.js');

it.each(['SIGINT', 'SIGTERM', 'SIGHUP'])('resolves on %s', async signal => {
    // Deliver the signal only to new listeners, so that it doesn't stop Jest.
    const once = jest
        .spyOn(process, 'once')
        .mockImplementation((name, listener) => name === signal && listener(signal));
    const interrupt = interrupted();

    once.mockRestore();
    expect(await interrupt).toEqual([signal]);
});
