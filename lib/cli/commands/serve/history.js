'use strict';

const MAX_SAMPLES = 300;
const MAX_SERIES = 8;

/** Keeps a chart's recent samples, so that a newly opened page doesn't start out blank. */
class History {
    /**
     * @type {{ partial: Uint8Array, positions: Map<string, number>, time: number,
     *     values: (number | null)[] }[]}
     */
    #samples = [];

    record(/** @type {[name: string, value: number | null, isPartial?: boolean][]} */ pairs) {
        // Unlike `Date.now()`, this clock is monotonic.
        const time = Math.round(performance.timeOrigin + performance.now()) / 1000;
        const last = this.#samples.at(-1)?.positions;
        // Names take most of the memory and rarely change, so samples share them.
        const isSame =
            last?.size === pairs.length && pairs.every(([name], index) => last.get(name) === index);
        const positions = isSame ? last : new Map(pairs.map(([name], index) => [name, index]));
        const values = pairs.map(([, value]) => value);
        const partial = Uint8Array.from(pairs, ([, value, isPartial]) =>
            value !== null && isPartial ? 1 : 0,
        );

        this.#samples = [...this.#samples, { partial, positions, time, values }].slice(
            -MAX_SAMPLES,
        );
    }

    /**
     * Returns the series that are highest now. Any room left goes to the highest peaks.
     *
     * @returns {import('../../fleet/types.js').Chart}
     */
    toJSON() {
        const all = [...(this.#samples.at(-1)?.positions.keys() ?? [])].map(name => {
            const values = this.#samples.map(
                sample => sample.values[sample.positions.get(name) ?? -1] ?? null,
            );
            return { name, values, peak: Math.max(...values.map(Number)) };
        });
        const latest = (/** @type {(typeof all)[0]} */ { values }) => Number(values.at(-1));
        const top = all
            .toSorted((a, b) => latest(b) - latest(a) || b.peak - a.peak)
            .slice(0, MAX_SERIES);

        return {
            times: this.#samples.map(({ time }) => time),
            series: all
                .filter(series => top.includes(series))
                .map(series => ({ ...series, partial: this.#findPartial(series.name) })),
        };
    }

    /** Returns the indexes of a series' lower bounds, if it has any. */
    #findPartial(/** @type {string} */ name) {
        const indexes = this.#samples.flatMap(({ partial, positions }, index) =>
            partial[positions.get(name) ?? -1] ? [index] : [],
        );

        return indexes.length > 0 ? indexes : undefined;
    }
}

exports.History = History;
