'use strict';

// `doctor` also tries TLS through the addon, as a service would. tls.slow.spec.js uses the real
// one.

const { simulate, summarize } = require('../../support/simulated-fleet/index.js');

const TLS = { password: 'secret', usesTls: true };
// Nothing here parses these files, so any text will do.
const env = { IMQ_REDIS_TLS_CA_FILE: __filename, REDIS_PASSWORD: 'secret', REDIS_USERNAME: 'me' };

/** Gives the addon a transport that logs these lines. Returns the brokers that it connects to. */
function addTransport({ addon }, ...logs) {
    const brokers = [];

    addon.Transport = class {
        constructor({ wake }, { tls }) {
            this.setBroker = broker => brokers.push({ ...broker, tls });
            this.connect = this.shutDown = request => {
                this.request = request;
                process.nextTick(wake);
            };
        }

        takeNotifications({ onDone, onLog }) {
            logs.splice(0).forEach(([code, line]) => onLog('warn', code, 'a:1', line, 1));
            onDone(this.request, 0);
        }

        close() {}
        stats() {}
    };
    return brokers;
}

it.each([
    ['b:1', { credentials: { password: 'secret', username: 'me' }, serverName: 'b' }],
    ['rediss://own:secret@b:1', { credentials: { username: 'own' } }],
    ['dns+pool:1', { serverName: 'pool' }],
    ['pair:1', { serverName: 'pair' }],
])('connects to the primary behind %s with %j', async (entry, expected) => {
    const fleet = await simulate({ ...TLS, replies: { LPUSHX: 'READONLY' } }, TLS);
    const brokers = addTransport(fleet);

    fleet.dns = { pair: ['a', 'b'], pool: ['b'] };
    expect(await fleet.json(`doctor --brokers ${entry}`, { env })).toMatchObject({
        findings: [],
        skipped: [{ check: 'queues' }, { check: 'delivery modes' }],
    });
    expect(brokers).toMatchObject([
        {
            ...expected,
            host: 'b',
            port: 1,
            tls: { ca: expect.stringContaining('use strict') },
            usesTls: true,
        },
    ]);
});

it("reports the first failure, despite a warning and another broker's error", async () => {
    const fleet = await simulate(
        { info: { maxmemory: 100, used_memory: 90 }, usesTls: true },
        { isDown: true },
    );
    const brokers = addTransport(
        fleet,
        ['queueFailed', 'a:1: is slow'],
        ['connectionFailed', 'a:1: rejects its name'],
        ['connectionFailed', 'a:1: failed again'],
    );

    expect((await fleet.json('doctor', { env })).findings.map(summarize)).toEqual([
        'error refused: b:1 is refusing connections',
        'error tls: a:1 works with doctor, but a service rejects its name',
        'warning memoryHigh: a:1 is using 90% of maxmemory',
        'warning openDefaultUser: a:1 accepts commands without a password',
    ]);
    expect(brokers).toHaveLength(1);
});

it("skips the test if the transport can't start, and treats a certificate as a credential", async () => {
    const fleet = await simulate(TLS);
    const { findings, skipped } = await fleet.json('doctor', {
        env: { IMQ_REDIS_TLS_CERT_FILE: __filename },
    });

    expect(skipped[0].reason).toMatch(/^could not test TLS the way services use it: \w*Error/);
    expect(findings).toEqual([]);
});
