// @ts-check
'use strict';

const MAX_SAMPLES = 300;
const MAX_SERIES = 8;

/** The recent values of one chart, so that a newly opened page can show the past. */
class History {
    /** @type {{ time: number, values: Map<string, number | null> }[]} */
    #samples = [];

    record(/** @type {[name: string, value: number | null][]} */ values) {
        // Unlike `Date.now()`, this clock never goes back.
        const time = Math.round(performance.timeOrigin + performance.now()) / 1000;
        this.#samples = [...this.#samples, { time, values: new Map(values) }].slice(-MAX_SAMPLES);
    }

    /** The series with the highest peaks. @returns {import('../../fleet/types.js').Chart} */
    toJSON() {
        const all = [...(this.#samples.at(-1)?.values.keys() ?? [])].map(name => {
            const values = this.#samples.map(sample => sample.values.get(name) ?? null);
            return { name, values, peak: Math.max(...values.map(Number)) };
        });
        const top = all.toSorted((a, b) => b.peak - a.peak).slice(0, MAX_SERIES);

        return {
            times: this.#samples.map(({ time }) => time),
            series: all.filter(series => top.includes(series)),
        };
    }
}

exports.History = History;
