'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');

const { waitFor } = require('../../../testing/workload/wait.js');
const { modulePath } = require('../../helpers/broker.js');
const { Program } = require('../../helpers/program.js');
const { createFixture } = require('./fixture.js');

/** How often the fleet grows from one broker to five, and shrinks to one. */
const ROUNDS = Number(process.env.ROUNDS ?? 1);
const ROUND_MS = 40_000;
/** In each round. */
const DRAINS = 4;
/** The last delayed message arrives within 10 s. */
const PATIENCE_MS = 20_000;

/** All messages and answers are numbered, so that lost ones are noticed. */
describe('a service and its client, while their brokers are drained', () => {
    const fixture = createFixture();
    let brokers;
    let client;
    let service;

    /** Starts both, and a first broker. */
    async function start(core) {
        brokers = [];
        [client, service] = ['client', 'service'].map(name => {
            const program = Program.start('load-process.js', { core, name, port: fixture.port });
            return fixture.keep({ close: () => program.kill(), program }).program;
        });
        await addBroker();
    }

    async function addBroker() {
        const broker = await fixture.announced(['--interval', '0.5']);
        const isConnected = ({ event, port }) =>
            event === 'connected' && port === broker.redis.port;

        brokers.push(broker);
        await Promise.all([client, service].map(program => program.line(isConnected)));
    }

    async function drainBroker() {
        const { redis, sidecar } = brokers.shift();
        const args = ['drain', '--redis', redis.address, '--port', String(fixture.port)];
        const child = spawn(modulePath('imq-announcer'), args, { stdio: 'ignore' });
        const [code] = await once(child, 'close');

        expect(code).toBe(0);
        await redis.close();
        await sidecar.close();
    }

    async function growAndShrink() {
        await Promise.all(Array.from({ length: DRAINS }, addBroker));
        await Promise.all([drainBroker(), drainBroker()]);
        await Promise.all([drainBroker(), drainBroker()]);
    }

    /** Sends messages during an action. Resolves with the lost messages and the lost answers. */
    async function countLostDuring(action) {
        await client.ask('startLoad');
        await action();
        const { sent } = await client.ask('stopLoad');
        const missing = async program => (await program.ask(`missing ${sent}`)).missing;

        await waitFor(async () => (await missing(client)).length === 0, PATIENCE_MS).catch(
            () => {},
        );
        const messages = await missing(service);
        const answers = (await missing(client)).filter(number => !messages.includes(number));
        return { sent, messages, answers };
    }

    async function repeat() {
        for (let round = 0; round < ROUNDS; round += 1) {
            await growAndShrink();
        }
    }

    // `npm run demo -- --scale` tests the same with core 2.x.
    it(
        'should lose nothing with the newest @imqueue/core',
        async () => {
            await start('newest');
            const lost = await countLostDuring(repeat);

            expect(lost).toEqual({ sent: expect.any(Number), messages: [], answers: [] });
        },
        ROUNDS * ROUND_MS + PATIENCE_MS,
    );

    it(
        'should lose at most one message per drain with @imqueue/core 2.x and its own manager',
        async () => {
            await start('with its own manager');
            const { sent, messages, answers } = await countLostDuring(repeat);

            console.log(`lost: ${messages.length} messages of ${sent}, ${answers.length} answers`);
            // A message is lost if it is on its way to a service at the moment when that ends its
            // queue. All other messages arrive, also some hundred delayed ones.
            expect(messages.length + answers.length).toBeLessThanOrEqual(DRAINS * ROUNDS);
        },
        ROUNDS * ROUND_MS + PATIENCE_MS,
    );
});
