'use strict';

const { once } = require('node:events');

const { startListener } = require('./fixture.js');

/** What the log says about the fleet as a whole; the lines about single faults have their own specs. */
describe('the log', () => {
    let fleet;

    beforeEach(async () => {
        fleet = await startListener({ aliveTimeoutCorrection: 200 });
        fleet.manager.init({ add() {}, remove() {} });
    });

    afterEach(() => fleet.close());

    it('should name the first broker, and not the second', async () => {
        const found = fleet.notices.next('fleetFound');
        await fleet.sender.up({ id: 'a', host: '10.0.0.1' });
        await found;
        expect(fleet.logger.info).toHaveBeenLastCalledWith(
            expect.stringContaining('10.0.0.1:6379'),
        );

        const added = once(fleet.manager, 'add');
        await fleet.sender.up({ id: 'b', host: '10.0.0.2' });
        await added;
        expect(fleet.notices.codes('info')).toEqual(['listening', 'fleetFound']);
    });

    it.each([
        ['leaves', () => fleet.sender.down()],
        ['falls silent', () => {}],
    ])('should say when the last broker %s', async (_, end) => {
        const empty = fleet.notices.next('fleetEmpty');
        await fleet.sender.up({ interval: 0.1 });
        await once(fleet.manager, 'add');
        await end();
        await empty;
    });

    it('should warn once that no broker is heard, and of other datagrams', async () => {
        const started = performance.now();
        const unreadable = fleet.notices.next('unreadable');
        const nothing = fleet.notices.next('nothingHeard');
        await fleet.sender.send('what is this?');
        await unreadable;
        await nothing;
        expect(performance.now() - started).toBeGreaterThan(14_000);

        const found = fleet.notices.next('fleetFound');
        await fleet.sender.up();
        await found;
        expect(fleet.notices.codes('warn')).toEqual(['unreadable', 'nothingHeard']);
    });
});
