'use strict';

const { readFileSync, readdirSync } = require('node:fs');

/** What a process uses on Linux: file descriptors, current and peak resident memory in KB, and threads. */
function resourceUsage(pid) {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8');
    const field = name => Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(status)[1]);

    return {
        descriptors: readdirSync(`/proc/${pid}/fd`).length,
        memory: field('VmRSS'),
        peakMemory: field('VmHWM'),
        threads: field('Threads'),
    };
}

exports.resourceUsage = resourceUsage;
