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

/** @type {Map<string, { colors: Map<string, string | undefined>, names: string, plot: import('uplot') }>} */
const plots = new Map();

/**
 * Makes a legend show the value under the cursor, or else the latest one.
 *
 * @type {(format: (value: number) => string) => import('uplot').Series.Value}
 */
function legendValue(format) {
    return ({ data }, _value, series, index) => {
        const value = data?.[series]?.at(index ?? -1) ?? null;
        return value === null ? '?' : format(value);
    };
}

/** @type {(id: string, chart: Dashboard['charts']['rate']) => void} */
export function drawChart(id, { times, series }) {
    const parent = find(`#${id}`);
    const size = { width: parent.clientWidth, height: 190 };
    const names = series.map(({ name }) => name).join('\n');
    let chart = plots.get(id);

    if (chart?.names !== names) {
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
            stroke: colors.get(name),
            value: legendValue(number),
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
