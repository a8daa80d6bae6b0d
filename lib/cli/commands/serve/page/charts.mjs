// Draws the charts with uPlot.

import { clock, find, number, printable } from './dom.mjs';

/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */

/** @type {typeof import('uplot')} */
const Plot = Reflect.get(window, 'uPlot');

const COLORS = [
    '#3b82f6',
    '#e8710a',
    '#12a594',
    '#a855f7',
    '#e5488f',
    '#84a816',
    '#a1785c',
    '#888',
];

/** Each chart's latest data. @type {Map<string, Dashboard['charts']['rate']['series']>} */
const latest = new Map();

/** @type {Map<string, { colors: Map<string, string | undefined>, names: string, plot: import('uplot') }>} */
const plots = new Map();

/**
 * Makes a legend show the value under the cursor, or else the latest one.
 *
 * @type {(format: (value: number, series: number, index: number) => string) => import('uplot').Series.Value}
 */
function legendValue(format) {
    return ({ data }, _value, series, index) => {
        const at = index ?? (data?.[series]?.length ?? 0) - 1;
        const value = data?.[series]?.[at] ?? null;
        return value === null ? '?' : format(value, series, at);
    };
}

/** Whether a line is a lower bound now, or became one. It's normal for a line to start as one. */
function isUnderstated(
    /** @type {Dashboard['charts']['rate']['series'][0]} */ { partial = [], values },
) {
    const last = partial.at(-1) ?? -1;
    const earlier = values.slice(0, last + 1).filter(value => value !== null);

    return last === values.length - 1 || earlier.length > partial.length;
}

/** @type {(id: string, chart: Dashboard['charts']['rate']) => void} */
export function drawChart(id, { times, series }) {
    const parent = find(`#${id}`);
    const size = { width: parent.clientWidth, height: 190 };
    const names = series.map(({ name }) => name).join('\n');
    let chart = plots.get(id);

    latest.set(id, series);
    find(`#${id}-partial`).textContent = series.some(isUnderstated) ? '(at least)' : '';
    if (chart?.names !== names) {
        const hidden = chart?.plot.series.filter(({ show }) => !show).map(({ label }) => label);
        const count = legendValue((value, line, index) => {
            const isPartial = latest.get(id)?.[line - 1]?.partial?.includes(index);
            return `${isPartial ? 'at least ' : ''}${number(value)}`;
        });
        const axis = { stroke: '#7d8696', grid: { stroke: '#8882' }, ticks: { show: false } };
        // A series keeps its color while others come and go.
        const kept = series.map(({ name }) => chart?.colors.get(name));
        const free = COLORS.filter(color => !kept.includes(color));
        const colors = new Map(
            series.map(({ name }, index) => [name, kept[index] ?? free.shift()]),
        );
        const lines = series.map(({ name }) => ({
            label: printable(name),
            points: { show: false },
            show: !hidden?.includes(printable(name)),
            stroke: colors.get(name),
            value: count,
            width: 2,
        }));
        /** @type {import('uplot').Options} */
        const options = {
            ...size,
            axes: [
                { ...axis, size: 30, space: 80, values: '{HH}:{mm}:{ss}' },
                { ...axis, size: 64 },
            ],
            cursor: { drag: { x: false } },
            scales: { y: { range: (_plot, _min, max) => [0, Math.max(5, 1.1 * max)] } },
            series: [{ value: legendValue(seconds => clock(1000 * seconds)) }, ...lines],
        };
        chart?.plot.destroy();
        chart = { colors, names, plot: new Plot(options, [], parent) };
        plots.set(id, chart);
    }
    chart.plot.setSize(size);
    chart.plot.setData([times, ...series.map(({ values }) => values)]);
}
