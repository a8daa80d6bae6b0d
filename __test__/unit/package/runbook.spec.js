'use strict';

const { parse } = require('yaml');

const { logCodes } = require('../../../binding.js');
const { ERROR_CODES, LOG_CODES, NATIVE_LOG_CODES } = require('../../../lib/util/codes.js');
const { readSource } = require('../../support/repository.js');

const RUNBOOK = 'docs/troubleshooting.md';

/** Codes that lose nothing and need no action. */
const INFORMATIONAL = new Set([
    'announceResumed',
    'announceStarted',
    'circuitClose',
    'fleetFound',
    'interfaceFound',
    'keysLoaded',
    'listening',
]);
/** Every other code or alert must say what it can lose, unless it's listed here. */
const LOSSLESS = new Set([
    'ERR_DISABLE_CLUSTER_MANAGER',
    'ERR_IMQ_AT_LEAST_ONCE',
    'ERR_IMQ_CONCURRENCY',
    'ERR_NATIVE_BINDING',
    'ERR_NO_REDIS_SERVER',
    'ERR_REDIS_CLUSTER',
    'ERR_REGISTER',
    'ERR_UNSUPPORTED_CORE',
    'ImqueueBrokerUnusable',
    'ImqueueDeadLetters',
    'ImqueueMetricsPortShared',
    'ImqueueMonitoringIncomplete',
    'ImqueueNoConsumer',
    'ImqueueOverdueMessages',
    'ImqueueQueueGrowing',
    'ImqueueTooFewBrokers',
    'announceFailed',
    'announceStopped',
    'callTimeoutUnknown',
    'callsResent',
    'credentialsFailed',
    'dbIgnored',
    'deadLetter',
    'finishedAfterDestroy',
    'flapping',
    'fleetEmpty',
    'keyFileInvalid',
    'leaseFailed',
    'leasesRecovered',
    'leasesStalled',
    'lengthUnknown',
    'lookupFailed',
    'managerUnused',
    'nameChanged',
    'pollRejected',
    'pollingFallback',
    'queueFailed',
    'readyBeforeStart',
    'receiveFailed',
    'signaturesOff',
    'slotsBusy',
    'sweepRejected',
    'tlsLoadFailed',
]);

const runbook = readSource(RUNBOOK);
const { groups } = parse(readSource('deploy/helm/imqueue-fleet/files/alerts.yaml'));
const alerts = groups.flatMap(group => group.rules);
/** The runbook only uses third-level headings for codes and alerts. */
const sections = runbook
    .split(/^(?=##+ )/m)
    .filter(text => text.startsWith('### '))
    .map(text => ({ name: /^### (.*)/.exec(text)[1], text }));

describe('the runbook', () => {
    it('has exactly one section for each code and alert', () => {
        const names = [...LOG_CODES, ...ERROR_CODES, ...alerts.map(rule => rule.alert)];

        expect(sections.map(({ name }) => name).toSorted()).toEqual(names.toSorted());
    });

    it.each(sections)('explains $name, then any loss, then what to do', ({ name, text }) => {
        const labels = text.match(/(?<=^\*\*)\w+(?=:\*\* +\S)/gm) ?? [];
        const expected = [
            ...(LOSSLESS.has(name) || INFORMATIONAL.has(name) ? [] : ['Loss']),
            ...(INFORMATIONAL.has(name) ? [] : ['Action']),
        ];

        expect(text).toMatch(/^### \w+\n\n(?!\*\*\w+:)\S/);
        expect(labels).toEqual(expected);
    });

    it('has no broken links or duplicate headings', () => {
        const anchors = runbook.match(/(?<=^#+ ).*/gm).map(heading =>
            heading
                .toLowerCase()
                .replaceAll(/[^\w -]/g, '')
                .replaceAll(' ', '-'),
        );
        const links = runbook.match(/(?<=\]\(#)[^)]*/g);

        expect(links.filter(link => !anchors.includes(link))).toEqual([]);
        expect(anchors).toEqual([...new Set(anchors)]);
    });

    it.each(alerts)('is linked from the $alert alert', ({ alert, annotations }) => {
        expect(annotations.runbook_url).toBe(`${RUNBOOK}#${alert.toLowerCase()}`);
    });
});

it('NATIVE_LOG_CODES lists exactly the codes that the addon can log', () => {
    expect(NATIVE_LOG_CODES.toSorted()).toEqual([...new Set(logCodes())].toSorted());
});
