'use strict';

const { sleep, waitFor } = require('../../../testing/workload/wait.js');
const { createFixture } = require('./fixture.js');

/** The longest backoff, and the time that one of them may take. */
const RECOVERY_MS = 5000 + 1000;

/** A refusal is logged only if it lasts this long. */
const LASTING_MS = 10_000;

const fixture = createFixture();
let api;

beforeEach(async () => {
    api = await fixture.api();
    api.setPod('web-1', { ip: '10.1.0.1' });
});

/** What the API does, what the log says, and how the fault begins and ends. */
const faults = [
    ['is away', /cannot be reached: .*refused/i, () => api.stopListening(), () => api.listen()],
    ['fails (500)', /answers 500: on request/, () => api.fail('all', { code: 500 })],
    ['is overloaded (503)', /answers 503: on request/, () => api.fail('all', { code: 503 })],
    ['throttles (429)', /answers 429: Too many requests/, () => api.throttle('all', 1)],
    [
        'refuses the token (401)',
        /not accept the token of the service account: Unautho/,
        () => api.rotateToken({ write: false }),
        () => api.writeToken(),
    ],
    [
        'refuses everything (403)',
        /the service account may not list pods in namespace prod/,
        () => api.forbid('all'),
    ],
    [
        'is another one, with a certificate of its own',
        /cannot be reached: .*certificate/,
        () => api.rotateAuthority({ write: false }),
        () => api.writeAuthority(),
    ],
    ['answers with a web page', /unexpected answer: /, () => api.sendMalformed('all', 'html')],
    ['answers with half of a text', /unexpected answer: /, () => api.sendMalformed('all', 'json')],
    ['answers with nothing', /unexpected answer: /, () => api.sendMalformed('list', 'empty')],
    [
        'answers with something else',
        /unexpected answer: expected a PodList, got a ServiceList/,
        () => api.sendMalformed('all', 'kind'),
    ],
    ['does not answer', /did not answer within 1s/, () => api.hang('all')],
    ['breaks off its answers', /cannot be reached: /, () => api.truncate('list')],
];

test.each(faults)(
    'an API that %s at the start is asked again until it answers',
    async (_, pattern, begin, end = () => api.restore()) => {
        await begin();
        const watcher = fixture.watch();
        const line = await watcher.logged(pattern);
        expect(line).toContain('There is no pod to announce to');
        expect(line).not.toContain('\n');
        expect(watcher.reported).toEqual([]);

        await end();
        await watcher.reports(['10.1.0.1'], RECOVERY_MS);
        await watcher.logged(/^found 1 pod in namespace prod$/);
    },
);

// Two faults are enough here: one API that does not answer, and one that answers with an error.
test.each(faults.slice(0, 2))(
    'if an API %s later, all pods stay, and changes are found after the fault',
    async (_, pattern, begin, end = () => api.restore()) => {
        const watcher = fixture.watch();
        await waitFor(() => api.watching === 1);
        await begin();
        // Ends the watch, and makes a new list necessary.
        api.compact({ expire: true });
        const line = await watcher.logged(pattern, LASTING_MS + RECOVERY_MS);
        expect(line).toMatch(/the last known addresses: 1, confirmed \d+ s ago/);
        api.setPod('web-2', { ip: '10.1.0.2' });

        await end();
        await watcher.reports(['10.1.0.1', '10.1.0.2'], RECOVERY_MS);
        await watcher.logged(/^Kubernetes API works again after \d+ s: 2 pods/);
        expect(watcher.reported).toEqual([['10.1.0.1'], ['10.1.0.1', '10.1.0.2']]);
    },
);

describe('faults that are not logged', () => {
    let watcher;

    beforeEach(async () => {
        watcher = fixture.watch({ watch: 30_000 });
        await waitFor(() => api.watching === 1);
    });

    afterEach(() => {
        expect(watcher.log).toEqual(['info: found 1 pod in namespace prod']);
    });

    test('a watch whose connection closes is continued, and nothing is lost', async () => {
        await sleep(1000);
        for (let number = 2; number <= 6; number += 1) {
            api.destroySockets();
            api.setPod(`web-${number}`, { ip: `10.1.0.${number}` });
        }
        await watcher.reports([1, 2, 3, 4, 5, 6].map(number => `10.1.0.${number}`));
        expect(api.count('list')).toBe(1);
    });

    test('pods are listed again if the API has forgotten the version to continue from', async () => {
        await sleep(1000);
        api.compact();
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        api.setPod('job-1', { ip: '10.1.0.9', phase: 'Succeeded' });
        api.compact();
        api.destroySockets();
        api.removePod('web-1');
        await watcher.reports(['10.1.0.2']);
        expect(api.count('list')).toBe(2);
    });

    test('pods are listed again if a watch ends with this error', async () => {
        await sleep(1000);
        api.compact({ expire: true });
        api.setPod('web-2', { ip: '10.1.0.2' });
        await watcher.reports(['10.1.0.1', '10.1.0.2']);
        expect(api.count('list')).toBe(2);
    });
});

test('pods are still followed after a line that is no event', async () => {
    const watcher = fixture.watch({ watch: 30_000 });
    await waitFor(() => api.watching === 1);
    api.sendMalformedLine('<html>');
    await watcher.logged(/unexpected answer: /);
    api.setPod('web-2', { ip: '10.1.0.2' });
    await watcher.reports(['10.1.0.1', '10.1.0.2']);
});

test('an API that throttles is not asked before the time that it names', async () => {
    api.throttle('list', 1, 1);
    const watcher = fixture.watch();
    await watcher.reports(['10.1.0.1']);
    const [first, second] = api.requests;
    expect(second.at - first.at).toBeGreaterThanOrEqual(1000);
});

test('a list starts again if the API has forgotten the rest of it', async () => {
    for (let number = 2; number <= 600; number += 1) {
        api.setPod(`web-${number}`, { ip: `10.2.${number >> 8}.${number & 255}` });
    }
    const watcher = fixture.watch();
    await waitFor(() => api.count('list') >= 1);
    api.compact();
    await waitFor(() => watcher.reported.at(-1)?.length === 600);
});
