'use strict';

// Reports this process's activity to the test's ledger. There are thousands of records a second, so
// they're sent in batches.

const { emitEvent } = require('../../../../harness/command-process.js');
const { monotonicNow } = require('../../../../harness/wait.js');

const BATCH_INTERVAL_MS = 50;

const records = [];
let isExiting = false;

function record(event, details) {
    records.push({ at: monotonicNow(), event, ...details });
    if (isExiting) {
        flushRecords();
    }
}

function flushRecords() {
    if (records.length > 0) {
        emitEvent('records', { records: records.splice(0) });
    }
}

setInterval(flushRecords, BATCH_INTERVAL_MS).unref();
// The transports can still log warnings after this listener has run.
process.on('exit', () => {
    isExiting = true;
    flushRecords();
});

module.exports = { flushRecords, record };
