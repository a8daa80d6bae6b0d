'use strict';

const { writeFileSync } = require('node:fs');
const { join } = require('node:path');

const { median } = require('../harness/helpers.js');
const { MAX_STEAL, isDisturbed } = require('./steal.js');

const CHART = join(__dirname, '..', 'docs', 'gain');

/** Gray for the control, then blue and green from the Okabe-Ito palette. */
const COLORS = ['#999999', '#0072b2', '#009e73'];
const [WIDTH, MARGIN, BAR_WIDTH, BAR_HEIGHT, TOP] = [336, 8, 225, 16, 54];
const LEGEND_OFFSETS = [MARGIN, 70, 180];
const ROW_HEIGHT = 4.5 * BAR_HEIGHT;

/** Prints a row of a Markdown table. */
function printRow(cells) {
    console.log(`| ${cells.join(' | ')} |`);
}

function printHeader(cells) {
    printRow(cells);
    printRow(cells.map(() => '---'));
}

const rounded = number => Number(number.toPrecision(3));
const format = number => rounded(number).toLocaleString('en');
const percent = share => `${(100 * share).toFixed(1)}%`;
const flag = runs => (runs.some(isDisturbed) ? ' †' : '');

/** Formats the median and range of one figure. Returns an empty string if no run has that figure. */
function describeRuns(runs, figure) {
    const values = runs.flatMap(run => run[figure] ?? []);

    if (values.length === 0) {
        return '';
    }
    const range = `${format(Math.min(...values))} to ${format(Math.max(...values))}`;

    return `${format(median(values))}${values.length > 1 ? ` (${range})` : ''}${flag(runs)}`;
}

/** Prints how much CPU steal affected each setup. `runs` maps each setup to its rounds. */
function reportSteal(runs) {
    console.log(
        `\nA run with more than ${percent(MAX_STEAL)} CPU steal is repeated once, and the quieter attempt counts.`,
    );
    console.log('† marks figures that still include a disturbed run.\n');
    printHeader(['setup', 'median steal', 'highest steal', 'runs', 'repeated', 'still disturbed']);
    for (const [name, rounds] of Object.entries(runs)) {
        const all = rounds.flatMap(Object.values);
        const steal = all.map(run => run.steal);

        printRow([
            name,
            percent(median(steal)),
            percent(Math.max(...steal)),
            all.length,
            all.filter(run => run.isRepeated).length,
            all.filter(isDisturbed).length,
        ]);
    }
}

const text = (x, y, content, style = '') => `<text x="${x}" y="${y}" ${style}>${content}</text>`;

const bar = (x, y, width, index, label) =>
    `<rect x="${x}" y="${y}" width="${width}" height="${BAR_HEIGHT - 2}" fill="${COLORS[index]}"/>` +
    text(x + width + 5, y + BAR_HEIGHT - 4, label);

/** Draws a chart that's narrow enough for a phone. Each row's label goes above its bars. */
function drawChart({ note, rows, series, title }) {
    const max = Math.max(1, ...Object.values(rows).flat());
    const bottom = TOP + ROW_HEIGHT * Object.keys(rows).length;
    const drawRow = ([label, values], row) => {
        const y = TOP + row * ROW_HEIGHT;
        const drawBar = (value, index) =>
            bar(
                MARGIN,
                y + (index + 1) * BAR_HEIGHT,
                1 + Math.round((BAR_WIDTH * value) / max),
                index,
                value.toLocaleString('en'),
            );

        return [text(MARGIN, y + 11, label), ...values.map(drawBar)];
    };

    return [
        `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${bottom + 24}" viewBox="0 0 ${WIDTH} ${bottom + 24}" font-family="Arial, Helvetica, sans-serif" font-size="13">`,
        '<rect width="100%" height="100%" fill="white"/>',
        text(MARGIN, 22, title, 'font-size="15" font-weight="bold"'),
        text(MARGIN, 40, note, 'font-size="11" fill="#555555"'),
        ...Object.entries(rows).flatMap(drawRow),
        ...series.map((label, index) => bar(LEGEND_OFFSETS[index], bottom, 14, index, label)),
        '</svg>\n',
    ].join('\n');
}

/**
 * Replaces the README's chart, docs/gain-failover.svg, and its data in docs/gain.json.
 *
 * @param {{ title: string, note: string, rows: Record<string, number[]>, series: string[] }} chart -
 *     each row has one value for each of the three `series`
 */
function updateChart(chart) {
    writeFileSync(`${CHART}.json`, `${JSON.stringify({ failover: chart })}\n`);
    writeFileSync(`${CHART}-failover.svg`, drawChart(chart));
    console.log(`\nChart: ${CHART}-failover.svg`);
}

/** Prints whether a result meets its target, and sets the exit code to 1 if it doesn't. */
function judge(what, ratio, { max = Infinity, min = -Infinity }) {
    const holds = ratio >= min && ratio <= max;

    console.log(
        `${what}: ${ratio.toFixed(2)} (${min > 0 ? `at least ${min}` : `at most ${max}`}: ${holds ? 'met' : 'MISSED'})`,
    );
    process.exitCode ||= Number(!holds);
}

module.exports = {
    COLORS,
    describeRuns,
    flag,
    judge,
    printHeader,
    printRow,
    reportSteal,
    rounded,
    text,
    updateChart,
};
