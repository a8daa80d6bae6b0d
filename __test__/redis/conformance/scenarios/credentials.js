'use strict';

// Per-broker and rotating credentials: URLs in `brokers`, and the `credentials` option.

const { inspect } = require('node:util');

const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const imqueue = require('../../../../harness/imqueue.js');
const { sleep } = require('../../../../harness/wait.js');
const { SAFE, scenario, useList } = require('./helpers.js');

const ALL_PERMISSIONS = ['on', '~*', '&*', '+@all'];

/** Requires a password, so that a service can only connect with the credentials it's given. */
const LOCKED = { args: ['--requirepass', 'admin'] };

const addUser = (broker, name, password) =>
    broker.call('ACL', 'SETUSER', name, ...ALL_PERMISSIONS, `>${password}`);

/** Sorted, because Redis rotates its client list. */
const connectionIds = async (world, broker) => String((await world.connections(broker)).sort());

/** Mimics a cloud provider. Each token is a Redis user, so revoking it closes its connections. */
class TokenIssuer {
    #brokers;
    #count = 0;
    /** @type {{ username: string, password: string }} */
    current;

    constructor(brokers) {
        this.#brokers = brokers;
    }

    async issue() {
        const token = { password: `secret-${++this.#count}`, username: `token-${this.#count}` };

        await Promise.all(
            this.#brokers.map(broker => addUser(broker, token.username, token.password)),
        );
        return (this.current = token);
    }

    async revoke({ username }) {
        await Promise.all(this.#brokers.map(broker => broker.call('ACL', 'DELUSER', username)));
    }
}

exports['URLs: each broker can have its own password, and none is ever exposed'] = scenario(
    async (world, ...brokers) => {
        const passwords = ['secret-one', 'secret/t,w@o#%', 'secret-three'];
        const url = (broker, password) =>
            `redis://app:${encodeURIComponent(password)}@${broker.address}`;
        const wrong = await world.fleet.add();

        await Promise.all(brokers.map((broker, index) => addUser(broker, 'app', passwords[index])));
        // The third URL has no credentials, so that broker uses the queue's.
        const manager = useList(world, [
            url(brokers[0], passwords[0]),
            url(brokers[1], passwords[1]),
            `redis://${brokers[2].address}/0`,
            url(wrong, 'secret-wrong'),
        ]);
        const options = { password: passwords[2], username: 'app' };
        const added = [];

        manager.on('add', server => added.push(server));
        await world.service({ ...options, brokers });
        const client = await world.client(options);

        world.traffic(() => world.call(client));
        await Promise.all(brokers.map(broker => world.used(broker)));
        await world.expect('the wrong password is logged', () => /WRONGPASS/.test(world.warnings));
        const visible = [added, manager, manager.servers, manager.stats(), world.warnings];

        world.checkNoMatch('no password is exposed', inspect(visible, { depth: null }), 'secret');
    },
    { ...LOCKED, brokers: 3 },
);

exports["URLs: rediss:// turns TLS on, but redis:// doesn't turn it off"] = scenario(
    async world => {
        const greetings = [];
        const server = await startFakeTcpServer(socket =>
            socket.once('data', data => greetings.push(data)),
        );
        const TLS_HANDSHAKE = 0x16;

        world.defer(() => server.close());
        for (const [scheme, tls] of [
            ['rediss', undefined],
            ['rediss', false],
            ['redis', true],
        ]) {
            const count = greetings.length;

            useList(world, [`${scheme}://:secret@127.0.0.1:${server.port}`]);
            const queue = world.createQueue('Work', { tls });

            await queue.start();
            await world.expectAbove('the queue connects', () => greetings.length, count);
            await world.destroy(queue);
        }
        world.checkEqual(
            'no connection starts in clear text',
            greetings.filter(greeting => greeting[0] !== TLS_HANDSHAKE).map(String),
            [],
        );
        world.receive(world.message());
    },
    { brokers: 0 },
);

exports['options: db logs a warning, and a function as the password throws'] = scenario(
    async world => {
        await world.send(await world.queue({ db: 3 }));
        world.checkMatch(
            'the warning suggests prefix',
            world.warnings,
            /"db" .* is ignored.*"prefix"/,
        );
        try {
            world.createQueue('Bad', { password: () => 'secret' });
            world.fail('a function as the password throws');
        } catch (error) {
            world.checkMatch(
                'the error suggests credentials',
                error.message,
                /"password".*"credentials"/,
            );
        }
    },
);

exports['credentials: no call is lost when tokens are revoked without warning'] = scenario(
    async (world, ...brokers) => {
        const issuer = new TokenIssuer(brokers);
        const asked = new Set();
        const credentials = async ({ host, port }) => {
            asked.add(`${host}:${port}`);
            return issuer.current;
        };

        await issuer.issue();
        useList(
            world,
            brokers.map(({ address }) => address),
            { credentials, atLeastOnce: true },
        );
        await world.service({ ...SAFE, password: 'replaced by credentials' });
        const client = await world.client(SAFE);

        world.traffic(() => world.call(client));
        for (let round = 0; round < 4; round += 1) {
            const old = issuer.current;

            await world.flow(100);
            await issuer.issue();
            await issuer.revoke(old);
        }
        await Promise.all(brokers.map(broker => world.used(broker)));
        world.checkEqual(
            'no broker is left out of the requests for credentials',
            brokers.map(({ address }) => address).filter(address => !asked.has(address)),
            [],
        );
    },
    { ...LOCKED, settleTimeout: 15_000 },
);

exports['credentials: open connections reauthenticate before their token expires'] = scenario(
    async (world, broker) => {
        const LIFETIME_MS = 4000;
        const ROTATION_MS = 1000;

        // Load rpc up front, since that can take a token's whole lifetime on a busy machine.
        void imqueue.rpc;
        const issuer = new TokenIssuer([broker]);
        const issue = async () =>
            Object.assign(await issuer.issue(), { expiresAt: Date.now() + LIFETIME_MS });
        const tokens = [await issue()];

        // Otherwise, the default manager would warn that it's unused.
        await world.manager.destroy();
        useList(world, [broker.address], { credentials: () => tokens.at(-1) });
        await world.service(SAFE);
        const [client, queue] = [await world.client(), world.createQueue()];

        // This client stays idle, so its reader uses the longest blocking pops.
        await world.client();
        await queue.subscribe('News', world.receive);
        await world.call(client);
        await world.connected([broker], ':leases:');
        const before = await connectionIds(world, broker);

        world.traffic(() => world.call(client));
        world.traffic(() => world.publish(queue));
        while (tokens.length < 12) {
            await sleep(
                Math.max(tokens.at(-1).expiresAt - LIFETIME_MS + ROTATION_MS - Date.now(), 0),
            );
            tokens.push(await issue());
            await Promise.all(
                tokens
                    .filter(({ expiresAt }) => expiresAt < Date.now())
                    .map(token => issuer.revoke(token)),
            );
        }
        world.stopTraffic();
        world.checkEqual('no connection is replaced', await connectionIds(world, broker), before);
        world.checkEqual('nothing is logged', world.warnings, []);
    },
    { ...LOCKED, brokers: 1 },
);

exports['credentials: no event is lost during a renewal, even if the AUTH is fragmented'] =
    scenario(
        async (world, broker) => {
            const token = 'x'.repeat(3000);
            const proxy = await TcpProxy.start(broker);
            const credentials = () => ({
                expiresAt: Date.now() + 1000,
                password: token,
                username: 'app',
            });

            proxy.pieceBytes = 500;
            world.defer(() => proxy.close());
            await addUser(broker, 'app', token);
            useList(world, [`127.0.0.1:${proxy.port}`], { credentials });
            await world.createQueue().subscribe('News', world.receive);
            await world.subscribed(broker);
            world.traffic(() =>
                broker.call('PUBLISH', 'imq:News', JSON.stringify(world.message())),
            );
            await world.flow(300);
            world.checkNoMatch('nothing is rejected', world.warnings, /rejected/);
        },
        { brokers: 1 },
    );

for (const [fault, [fail, line]] of Object.entries({
    throws: [
        () => Promise.reject(new Error('no quota')),
        /"credentials" function failed: Error: no quota/,
    ],
    hangs: [() => new Promise(() => {}), /"credentials" function did not return within 5s/],
    'returns a bare token': [() => 'secret', /"credentials" function must return an object/],
    'gives expiresAt in seconds': [
        () => ({ expiresAt: Date.now() / 1000 + 60, password: 'secret' }),
        /in the past/,
    ],
})) {
    exports[`credentials: a function that ${fault} is logged and retried`] = scenario(
        async (world, broker) => {
            let provide = fail;
            const manager = useList(world, [broker.address], { credentials: () => provide() });
            const queue = await world.queue({ brokers: [] });
            const sent = world.send(queue);

            await world.expectMatch('the failure is logged', () => world.warnings, line);
            world.check("the manager isn't ready", !manager.isReady);
            provide = () => ({ password: 'admin' });
            await sent;
            world.checkNoMatch('no password is logged', world.warnings, /secret|admin/);
        },
        { ...LOCKED, brokers: 1 },
    );

    exports[`credentials: if the function ${fault}, new connections use the last token`] = scenario(
        async (world, broker) => {
            let provide = () => ({ expiresAt: new Date(Date.now() + 600_000), password: 'admin' });

            useList(world, [broker.address], { credentials: () => provide(), atLeastOnce: true });
            const queue = await world.queue();

            provide = fail;
            await broker.call('CLIENT', 'KILL', 'TYPE', 'normal');
            await world.send(queue);
            await world.expect('the message arrives', () => world.lost === 0);
            await world.expectMatch('the failure is logged', () => world.warnings, line);
        },
        { ...LOCKED, brokers: 1 },
    );
}

exports['credentials: no token is requested for a dead broker'] = scenario(
    async (world, dead, live) => {
        const asked = [];
        const credentials = ({ port }) => asked.push(port) && { password: 'admin' };

        await dead.kill();
        useList(world, [dead.address, live.address], { credentials });
        await world.send(await world.queue({ brokers: [live] }));
        await world.expect('the refused connection is logged', () =>
            /ECONNREFUSED/.test(world.warnings),
        );
        world.check('no token is requested for the dead broker', !asked.includes(dead.port));
    },
    LOCKED,
);

exports['credentials: a rejected renewal is logged, and connections stay open'] = scenario(
    async (world, broker) => {
        let password = 'admin';

        useList(world, [broker.address], {
            credentials: () => ({ expiresAt: Date.now() + 2000, password }),
        });
        const queue = await world.queue();

        await queue.subscribe('News', world.receive);
        const before = await connectionIds(world, broker);

        password = 'secret';
        await world.expect('the rejection is logged', () =>
            /rejected the renewed credentials \(WRONGPASS/.test(world.warnings),
        );
        world.traffic(() => world.send(queue));
        world.traffic(() => world.publish(queue));
        await world.flow(400);
        world.checkEqual('no connection is replaced', await connectionIds(world, broker), before);
    },
    { ...LOCKED, brokers: 1 },
);

exports['credentials: a connection that starts getting NOAUTH is replaced'] = scenario(
    async (world, broker) => {
        const proxy = await TcpProxy.start(broker);

        world.defer(() => proxy.close());
        useList(world, [`127.0.0.1:${proxy.port}`], {
            credentials: () => ({ password: 'admin' }),
            atLeastOnce: true,
        });
        const queue = await world.queue();

        proxy.reject(':pid:', 'NOAUTH Authentication required.');
        await world.send(queue);
    },
    { ...LOCKED, brokers: 1, settleTimeout: 10_000 },
);
