'use strict';

const { subscribe } = require('node:diagnostics_channel');

const { Observer } = require('../../fleet/observer.js');
const { errorsFirst } = require('../../fleet/problems.js');
const { list, printable, printableJson, sentence, statusLine } = require('../../format.js');
const { reachTable } = require('../../tables.js');
const { withAdvice } = require('./advice.js');
const { runChecks } = require('./checks.js');
const { findCoreVersion } = require('./core.js');

/** @typedef {import('../../options.js').Settings} Settings */
/** @typedef {Awaited<ReturnType<typeof runChecks>>[number]} Result */

/** Tests the fleet and reports what to fix first. Resolves with 1 if there are errors. */
exports.run = async (/** @type {Settings} */ settings) => {
    const facts = await collectFacts(settings);
    const reach = settings.queues ? facts.observer.fleet.reach.view() : [];
    const results = await runChecks(facts);
    const findings = withAdvice(errorsFirst(results.flatMap(result => result.findings)), settings);
    const skipped = results.flatMap(({ check, ...result }) =>
        result.skipped.map(reason => ({ check, reason })),
    );
    const [first] = findings;
    const ok = first?.level !== 'error';

    if (settings.json) {
        const passed = results.filter(result => result.passed).map(({ check }) => check);
        console.log(printableJson({ ok, first, findings, skipped, passed, reach }));
    } else {
        results.forEach(result => print(result, settings));
        printSkipped(results);
        if (reach.length > 0) {
            console.log(['', ...reachTable(reach)].join('\n'));
        }
        console.log(
            `\n${ok ? conclude(results) : statusLine('error', `Fix this first: ${sentence(first)}`)}`,
        );
    }
    return ok ? 0 : 1;
};

/** Summarizes a report that has no errors, noting anything that could still fail. */
function conclude(/** @type {Result[]} */ results) {
    const unchecked = results.filter(({ skipped }) => skipped.length > 0).map(({ check }) => check);
    const [leaseFault] = results.find(({ check }) => check === 'leases')?.findings ?? [];
    const doubt = results
        .flatMap(({ findings }) => findings)
        .find(({ code }) => ['missedBroker', 'noProgress'].includes(code));

    if (results.every(({ passed }) => passed)) {
        return 'All checks passed.';
    }
    let verdict = 'No errors found.';

    if (leaseFault) {
        verdict = `Services will work, but not with atLeastOnce or safeDelivery: ${printable(sentence(leaseFault))}.`;
    } else if (doubt) {
        verdict = `No errors found, but ${printable(sentence(doubt))}.`;
    }
    return unchecked.length > 0
        ? `${verdict} Not fully checked: ${unchecked.join(', ')}.`
        : verdict;
}

async function collectFacts(/** @type {Settings} */ settings) {
    const logs = new Map();
    subscribe('imqueue-udp-cluster:log', (/** @type {any} */ { code, message }) => {
        logs.set(code, message.replace(/^\w+: /, ''));
    });
    const observer = new Observer({ ...settings, isEager: true });

    settings.mustBeAnnounced?.forEach(entry => observer.add(entry));
    await observer.discover(settings);
    return {
        coreVersion: findCoreVersion(),
        logs,
        observer,
        settings,
        snapshot: await observer.settle(),
    };
}

/** @type {(result: Result, settings: Settings) => void} */
function print({ check, findings, passed }, settings) {
    if (passed) {
        console.log(statusLine('passed', `${check}: ${passed}`));
    }
    // Print each kind of problem once, however many brokers, queues or processes it affects.
    const kindOf = (/** @type {Result['findings'][0]} */ { code, level, subject }) =>
        subject?.startsWith('pid:') ? `${level} ${code}` : code;

    for (const kind of new Set(findings.map(kindOf))) {
        const [first, ...others] = errorsFirst(
            findings.filter(finding => kindOf(finding) === kind),
        );
        const [{ code, commands = [], fix }] = withAdvice([first], settings);
        const also =
            others.length > 0
                ? `. Also: ${list(others.map(finding => String(finding.subject)))}`
                : '';

        console.log(statusLine(first.level, `${check}: ${sentence(first)}${also} [${code}]`));
        [fix, ...commands].forEach(line => console.log(`    ${printable(line)}`));
    }
}

/** Groups skipped checks by reason, since one fault can keep many of them from running. */
function printSkipped(/** @type {Result[]} */ results) {
    /** @type {Map<string, string[]>} */
    const checksByReasons = new Map();

    for (const { check, skipped } of results.filter(result => result.skipped.length > 0)) {
        const reasons = list(skipped);

        checksByReasons.set(reasons, [...(checksByReasons.get(reasons) ?? []), check]);
    }
    checksByReasons.forEach((checks, reasons) =>
        console.log(statusLine('skipped', `${checks.join(', ')}: skipped: ${reasons}`)),
    );
}
