'use strict';

const { readFileSync, readdirSync } = require('node:fs');

const { median } = require('../clock/deadlines.js');

/** What a process uses. `undefined` if it has ended, or if there is no /proc. */
function vitals(pid) {
    try {
        const status = readFileSync(`/proc/${pid}/status`, 'utf8');
        const field = name => Number(status.match(new RegExp(`^${name}:\\s*(\\d+)`, 'm'))[1]);

        return {
            rss: field('VmRSS') / 1024,
            threads: field('Threads'),
            descriptors: readdirSync(`/proc/${pid}/fd`).length,
        };
    } catch {
        return undefined;
    }
}

/** Follows what a process uses over time. */
class Vitals {
    #samples = [];

    constructor(name, pid) {
        this.name = name;
        this.pid = pid;
    }

    sample() {
        const sample = vitals(this.pid);
        if (sample) {
            this.#samples.push(sample);
        }
    }

    /** For each value: the median of the second and of the last quarter, and the maximum. */
    summary() {
        const count = this.#samples.length;
        const quarter = number =>
            this.#samples.slice((count * number) / 4, (count * (number + 1)) / 4);
        const figure = name => ({
            early: median(quarter(1).map(sample => sample[name])),
            late: median(quarter(3).map(sample => sample[name])),
            most: Math.max(...this.#samples.map(sample => sample[name])),
        });

        return {
            rss: figure('rss'),
            threads: figure('threads'),
            descriptors: figure('descriptors'),
        };
    }
}

/**
 * Finds processes that use more and more. For managers with simple clusters, threads and
 * descriptors must not grow, and memory only by what the garbage collector has not freed. The
 * connections of the service and the client change with the fleet, so only their memory is checked,
 * with a higher limit.
 *
 * @param {object[]} summaries
 * @param {number} minutes - how long the test took. Memory still grows in the first minutes
 */
function judgeVitals(summaries, minutes) {
    const faults = [];
    for (const { name, rss, threads, descriptors } of summaries) {
        const isWatch = name.startsWith('watch');
        const room = isWatch ? 10 : 30;
        if (minutes >= 5 && rss.late - rss.early > room) {
            faults.push(`${name}: memory grows from ${rss.early} to ${rss.late} MB`);
        }
        if (isWatch && threads.late > threads.early) {
            faults.push(`${name}: threads grow from ${threads.early} to ${threads.late}`);
        }
        if (isWatch && descriptors.late > descriptors.early) {
            faults.push(
                `${name}: descriptors grow from ${descriptors.early} to ${descriptors.late}`,
            );
        }
    }
    return faults;
}

module.exports = { Vitals, judgeVitals };
