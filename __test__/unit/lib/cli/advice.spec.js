'use strict';

const { advise, withAdvice } = require('../../../../lib/cli/commands/doctor/advice.js');

/** Expects each of two pieces of advice to contain its own phrase, and not the other's. */
function expectOwnPhrases(texts, phrases) {
    expect(texts.map(text => phrases.filter(phrase => text.includes(phrase)))).toEqual(
        phrases.map(phrase => [phrase]),
    );
}

beforeEach(() => void jest.replaceProperty(process, 'env', {}));
afterEach(() => jest.restoreAllMocks());

it.each([
    ['timeout', 'a firewall', 'a NetworkPolicy'],
    ['missedBroker', 'a firewall', 'a NetworkPolicy'],
    ['keepalive', 'in redis.conf', "brokers' pods"],
    ['noPersistence', 'CONFIG SET appendonly yes', 'volumes'],
    ['clockSkew', 'hosts', 'nodes'],
    ['noConsumer', 'this queue.', 'kubectl get pods'],
    ['notAnnounced', 'announce HOST:PORT --port 9', 'kubectl logs'],
    ['noBrokersFound', '9/udp in the firewall', '9/udp in each NetworkPolicy'],
    ['stalledConsumer', 'This process', 'This pod'],
    ['an unknown code', 'Check the logs', 'kubectl logs'],
])('for %s, says "%s" on a host and "%s" in a pod', (code, ...phrases) => {
    const onHost = advise(code, { port: 9 });

    process.env.KUBERNETES_SERVICE_HOST = 'api';
    expectOwnPhrases([onHost, advise(code, { port: 9 })], phrases);
});

it.each([
    ['passwordWrong', 'All announced brokers', 'in its URL'],
    ['replica', 'Announce its primary', 'List its primary'],
    ['tooFewBrokers', 'doctor HOST:PORT --port 9', 'Check the list'],
])('for %s, says "%s" with heartbeats and "%s" with a list', (code, ...phrases) => {
    expectOwnPhrases(
        [true, false].map(listens => advise(code, { listens, port: 9 })),
        phrases,
    );
});

it.each([
    ['passwordMissing', 'redis://:PASSWORD@'],
    ['tlsMissing', 'rediss://'],
    ['tlsNeedless', 'rediss://'],
])('for %s, only mentions %s if the brokers are listed', (code, url) => {
    expect(advise(code, { listens: false })).toContain(url);
    expect(advise(code, { listens: true })).not.toContain('list it');
});

it.each([
    ['raise maxmemory', ['memoryFull', 'memoryHigh']],
    ['the same key file', ['unknownKey', 'unsigned']],
    ['who is sending this', ['badSignature', 'replay']],
    ['SELECTED_INTERFACES', ['unreachable', 'wrongAddress']],
    ['--advertise', ['unreachable', 'wrongAddress']],
    ['requirepass', ['openDefaultUser', 'protected']],
    ['noeviction', ['evictionPolicy']],
    ['IMQ_REDIS_TLS=1', ['tlsMissing']],
    ['IMQ_REDIS_TLS=0', ['tlsNeedless']],
    ['interrupts its handlers', ['concurrencyLimit', 'overdue', 'stalledConsumer']],
    ['long synchronous handler', ['stalledConsumer']],
    ['suspended serverless function', ['stalledConsumer']],
    ['docs/acl.md', ['optionalCommand', 'stockCommand']],
    [
        'brokers.md#the-redis-broker-image',
        [
            'keepalive',
            'noPersistence',
            'openDefaultUser',
            'unsigned',
            'unsignedBroker',
            'untrustedHeartbeat',
        ],
    ],
])('mentions "%s" for %j', (phrase, codes) => {
    codes.forEach(code => expect(advise(code, {})).toContain(phrase));
});

it.each(['refused', 'timeout'])('for %s, only suspects the address if it was announced', code => {
    expect(advise(code, { listens: true })).toMatch(/SELECTED_INTERFACES.*--advertise/);
    expect(advise(code, { listens: false })).not.toMatch(/SELECTED_INTERFACES|--advertise/);
});

it('repeats a custom port in the commands that it suggests', () => {
    const problems = ['a:1', '[::1]:1'].map(subject => ({ code: 'notAnnounced', subject }));

    expect(withAdvice(problems, { name: 'blue', port: 1234 })).toMatchObject([
        { fix: expect.stringContaining('announce a:1 --port 1234 --name blue"') },
        { fix: expect.stringContaining("announce '[::1]:1' --port") },
    ]);
    expect(advise('otherName', { name: 'blue', port: 63_000 })).toContain('cluster brokers"');
});

it.each(['', 'api'])(
    'offers listed brokers an alternative to a disk, with a Kubernetes host of %j',
    host => {
        process.env.KUBERNETES_SERVICE_HOST = host;
        expect(advise('noPersistence', { listens: false })).toContain(
            'managed-redis.md#persistence',
        );
        expect(advise('noPersistence', { listens: true })).not.toContain('managed-redis.md');
    },
);
