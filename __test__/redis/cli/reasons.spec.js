'use strict';

const { hash } = require('node:crypto');

const { Connection } = require('../../../lib/cli/fleet/connection.js');
const { commonErrors, groupErrors } = require('../../../lib/cli/fleet/reasons.js');
const { startFleet } = require('../../../lib/testing/index.js');

const DEAD = 'imq:Q:dead-letters';
const REASONS = `${DEAD}:reasons`;
const NOTHING = { errors: [], sampled: 0 };
const thrown = (message, code) => ({ cause: 'error', error: { code, message, name: 'Error' } });

describe('commonErrors', () => {
    let fleet;
    let admin;
    const open = access => {
        const [host, port] = fleet.brokers[0].address.split(':');

        return Connection.open({ host, port: Number(port) }, access);
    };
    const bury = async reasons => {
        const packets = reasons.map((_, at) => String(at));
        const text = reason => (typeof reason === 'string' ? reason : JSON.stringify(reason));

        await admin.execute('LPUSH', DEAD, ...packets);
        await admin.execute(
            'HSET',
            REASONS,
            ...packets.flatMap(at => [hash('sha1', at), text(reasons[at])]),
        );
    };

    beforeAll(async () => {
        fleet = await startFleet({ brokers: 0 });
        await fleet.add({ announce: false });
        admin = await open({});
    });
    beforeEach(() => admin.execute('FLUSHALL'));
    afterAll(() => {
        admin.close();
        return fleet.stop();
    });

    it('puts the most common first, and skips malformed reasons', async () => {
        await bury([
            { cause: 'crash' },
            thrown('mail is down', 'EMAIL'),
            thrown('mail is down', 'EMAIL'),
            ...['{', 'null', '{"cause":1}', thrown('x'.repeat(100_000))],
        ]);

        expect(await commonErrors(admin, 'imq:Q')).toEqual({
            errors: [
                { count: 2, error: 'Error: mail is down (EMAIL)' },
                { count: 1, error: 'The process crashed' },
            ],
            sampled: 3,
        });
    });

    it('only samples a long list', async () => {
        await bury(Array(5000).fill({ cause: 'timeout' }));
        const { errors, sampled } = await commonErrors(admin, 'imq:Q');

        expect(errors).toEqual([{ count: sampled, error: 'The handler timed out' }]);
        expect(sampled).toBeLessThan(200);
    });

    it('finds nothing while some reasons have outlived their dead letters', async () => {
        await bury([thrown('old'), thrown('new')]);
        await admin.execute('RPOP', DEAD);

        expect(await commonErrors(admin, 'imq:Q')).toEqual(NOTHING);
    });

    it('finds nothing if the key is forbidden or has the wrong type', async () => {
        await bury([thrown('secret')]);
        await admin.execute('ACL SETUSER', 'narrow', 'on', '>word', '~*', '+llen');
        const narrow = await open({ password: 'word', username: 'narrow' });

        expect(await commonErrors(narrow, 'imq:Q').finally(() => narrow.close())).toEqual(NOTHING);
        await admin.execute('SET', REASONS, '');
        expect(await commonErrors(admin, 'imq:Q')).toEqual(NOTHING);
    });
});

it('groups errors that only differ in their IDs, even across earlier groups', () => {
    const errors = ['404 for user a-17', '404 for user 5', '404 for user *', '404 for team 5'];

    expect(groupErrors(errors.map(error => ({ count: 2, error })))).toEqual([
        { count: 6, error: '404 for user *' },
        { count: 2, error: '404 for team 5' },
    ]);
});
