'use strict';

const { readFileSync, readdirSync } = require('node:fs');

/** Reads a process's descriptor count, thread count, and current and peak RSS in KB. Linux only. */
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
