// @ts-check
'use strict';

const { subscribe } = require('node:diagnostics_channel');

const { Observer } = require('../../fleet/observer.js');
const { errorsFirst } = require('../../fleet/problems.js');
const { list, mark, printable, printableJson, sentence } = require('../../format.js');
const { advise } = require('./advice.js');
const { runChecks } = require('./checks.js');

/** @typedef {import('../../options.js').Settings} Settings */
/** @typedef {Awaited<ReturnType<typeof runChecks>>[number]} Result */

/** Tests the fleet, and says what to do first. Resolves with 1 if a check finds an error. */
exports.run = async (/** @type {Settings} */ settings) => {
    const results = await runChecks(await collectFacts(settings));
    const findings = errorsFirst(results.flatMap(result => result.findings)).map(problem => {
        return { ...problem, fix: advise(problem.code, settings) };
    });
    const skipped = results.flatMap(({ check, ...result }) =>
        result.skipped.map(reason => ({ check, reason })),
    );
    const [first] = findings;
    const ok = first?.level !== 'error';

    if (settings.json) {
        const passed = results.filter(result => result.passed).map(({ check }) => check);
        console.log(printableJson({ ok, first, findings, skipped, passed }));
    } else {
        results.forEach(result => print(result, settings));
        printSkipped(results);
        console.log(
            `\n${ok ? conclude(results) : mark('error', `Fix this first: ${sentence(first)}`)}`,
        );
    }
    return ok ? 0 : 1;
};

/** The last line of a report without errors, which says what may still fail. */
function conclude(/** @type {Result[]} */ results) {
    const unchecked = results.filter(({ skipped }) => skipped.length > 0).map(({ check }) => check);
    const [leaseFault] = results.find(({ check }) => check === 'leases')?.findings ?? [];

    if (results.every(({ passed }) => passed)) {
        return 'All checks passed.';
    }
    const verdict = leaseFault
        ? `Services work only without atLeastOnce or safeDelivery: ${printable(sentence(leaseFault))}.`
        : 'No errors found.';

    return unchecked.length > 0
        ? `${verdict} Not fully checked: ${unchecked.join(', ')}.`
        : verdict;
}

async function collectFacts(/** @type {Settings} */ settings) {
    const notices = new Map();
    subscribe('imqueue-udp-cluster:notice', (/** @type {any} */ { code, message }) => {
        notices.set(code, message.replace(/^\w+: /, ''));
    });
    const observer = new Observer({ ...settings, isEager: true });

    settings.mustBeAnnounced?.forEach(entry => observer.add(entry));
    await observer.discover(settings);
    return { notices, observer, settings, snapshot: await observer.settle() };
}

/** @type {(result: Result, settings: Settings) => void} */
function print({ check, findings, passed }, settings) {
    if (passed) {
        console.log(mark('passed', `${check}: ${passed}`));
    }
    // A problem of many brokers or queues is shown once.
    for (const code of new Set(findings.map(finding => finding.code))) {
        const [first, ...others] = errorsFirst(findings.filter(finding => finding.code === code));
        const also =
            others.length > 0
                ? `. Also: ${list(others.map(finding => String(finding.subject)))}`
                : '';

        console.log(mark(first.level, `${check}: ${sentence(first)}${also} [${code}]`));
        console.log(`    ${advise(code, settings)}`);
    }
}

/** One fault keeps many checks from running, so the checks with the same reasons share a line. */
function printSkipped(/** @type {Result[]} */ results) {
    /** @type {Map<string, string[]>} */
    const checksByReasons = new Map();

    for (const { check, skipped } of results.filter(result => result.skipped.length > 0)) {
        const reasons = list(skipped);

        checksByReasons.set(reasons, [...(checksByReasons.get(reasons) ?? []), check]);
    }
    checksByReasons.forEach((checks, reasons) =>
        console.log(mark('skipped', `${checks.join(', ')}: skipped: ${reasons}`)),
    );
}
