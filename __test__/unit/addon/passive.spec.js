'use strict';

const { waitFor } = require('../../../harness/wait.js');
const { counterReaches } = require('../../support/events.js');
const { startFixture } = require('../../support/start-fixture.js');
const { onLinux } = require('../../support/skip-if.js');
const { Sender, announceToHost, freePort } = require('../../support/udp.js');

/** Linux picks one socket for each unicast based on the sender's port, so we use many senders. */
const SENDERS = 20;

onLinux('the option only has an effect on Linux', describe)('a passive manager', () => {
    let port;
    let programs;
    let sender;

    beforeEach(async () => {
        port = await freePort();
        programs = [];
        sender = new Sender(port);
    });

    afterEach(async () => {
        sender.close();
        await Promise.all(programs.map(program => program.kill()));
    });

    async function listen(options, script = 'listen-process.js') {
        const program = startFixture(script, { port, ...options });
        programs.push(program);
        await program.waitForEvent(({ event }) => event === 'listening');
        return program;
    }

    const unicast = id => sender.send(`imq-broker\t${id}\tup\t${id}:6379\t60`);

    /** Keeps announcing a broker until the program has discovered it. */
    async function announce(program, id, send = unicast) {
        await waitFor(async () => {
            await send(id);
            const { servers } = await program.call('servers');
            return servers.some(server => server.id === id);
        });
    }

    it('receives broadcasts and unicasts when it has the port to itself', async () => {
        const passive = await listen({ passive: true });
        await announce(passive, 'a', id => announceToHost(port, id));
        await announce(passive, 'b');
    });

    it("receives a service's relayed heartbeats, and doesn't steal any while suspended", async () => {
        const service = await listen();
        const passive = await listen({ passive: true });
        await announce(passive, 'a');
        await counterReaches(service, 'relayed', 1);
        passive.signal('SIGSTOP');

        const before = (await service.call('servers')).stats;
        const senders = Array.from({ length: SENDERS }, () => new Sender(port));
        await Promise.all(senders.map(it => it.send('imq-broker\ta\tup\ta:6379\t60')));
        senders.forEach(it => it.close());
        await counterReaches(service, 'ups', before.ups + SENDERS);
    });

    it.each(['listen-process.js', 'core-listen-process.js'])(
        'leaves unicasts to a service that starts while it is suspended: %s',
        async script => {
            const passive = await listen({ passive: true });
            await announce(passive, 'a');
            passive.signal('SIGSTOP');

            const service = await listen({}, script);
            const senders = Array.from({ length: SENDERS }, () => new Sender(port));
            const ups = senders.map((it, id) => it.send(`imq-broker\t${id}\tup\tb${id}:6379\t60`));
            await Promise.all(ups);
            senders.forEach(it => it.close());
            await service.waitForEvents(SENDERS, ({ event }) => event === 'add');
        },
    );
});
