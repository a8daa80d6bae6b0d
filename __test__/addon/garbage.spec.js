'use strict';

const { randomBytes } = require('node:crypto');

const { datagram } = require('../helpers/udp.js');
const { collect, startListener } = require('./fixture.js');

const BROKER = { id: 'id-1', host: '10.0.0.1', port: 6379, interval: 0.2 };
const UP = datagram(BROKER);

const FOREIGN = [
    ['nothing', ''],
    ['tabs', '\t'.repeat(40)],
    ['zeros', Buffer.alloc(100)],
    ['the longest datagram there is', randomBytes(65_507)],
    ['invalid UTF-8 in the address', Buffer.from(UP.replace('10.0', '\xFF.0'), 'latin1')],
    ['a zero in the id', UP.replace('id-1', 'id\0')],
    ['a query of mDNS', Buffer.from('000000000001000000000000055f68747470', 'hex')],
    ['a request of HTTP', 'GET / HTTP/1.1\r\nHost: 10.0.0.1:6379\r\n\r\n'],
    ['a scan for SNMP', Buffer.from('302902010004067075626c6963a01c', 'hex')],
    ['half an announcement', UP.slice(0, UP.length / 2)],
];

describe('datagrams of other programs', () => {
    let fleet;
    let events;

    beforeEach(async () => {
        fleet = await startListener({ aliveTimeoutCorrection: 500 });
        events = collect(fleet.manager);
        await fleet.sender.up(BROKER);
        await fleet.fence();
    });

    afterEach(() => fleet.close());

    const rejected = () =>
        Object.values(fleet.manager.stats().rejected).reduce((total, count) => total + count);

    it.each(FOREIGN)('should be counted and change nothing: %s', async (_, content) => {
        await fleet.sender.send(content);
        await fleet.fence();

        expect(events).toHaveLength(1);
        expect(rejected()).toBe(1);
        expect(fleet.manager.stats().rejectedFrom).toMatch(/^127\.0\.0\.1:\d+$/);
        expect(fleet.notices.codes('warn')).toEqual(['unreadable']);
    });
});
