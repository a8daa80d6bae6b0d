'use strict';

const { writeFileSync } = require('node:fs');

/** Grey for the control; then blue and green of the palette of Okabe and Ito. */
const COLORS = ['#999999', '#0072b2', '#009e73'];
const [WIDTH, LABEL_WIDTH, BAR_WIDTH, BAR_HEIGHT, TOP] = [800, 290, 440, 15, 68];

/** Prints a row of a Markdown table. */
function printRow(cells) {
    console.log(`| ${cells.join(' | ')} |`);
}

function printHeader(cells) {
    printRow(cells);
    printRow(cells.map(() => '---'));
}

/**
 * Writes a bar chart as SVG.
 *
 * @param {string} file
 * @param {{ title: string, series: string[], rows: [label: string, values: number[]][] }} chart
 */
function writeChart(file, { rows, series, title }) {
    const max = Math.max(1, ...rows.flatMap(([, values]) => values));
    const rowHeight = (series.length + 1) * BAR_HEIGHT;
    const text = (x, y, content, style = '') =>
        `<text x="${x}" y="${y}" ${style}>${content}</text>`;
    const bar = (x, y, width, index, label) =>
        `<rect x="${x}" y="${y}" width="${width}" height="${BAR_HEIGHT - 2}" fill="${COLORS[index]}"/>` +
        text(x + width + 5, y + BAR_HEIGHT - 4, label);
    const drawRow = ([label, values], row) => {
        const y = TOP + row * rowHeight;

        return [
            text(LABEL_WIDTH - 10, y + rowHeight / 2 - 4, label, 'text-anchor="end"'),
            ...values.map((value, index) =>
                bar(
                    LABEL_WIDTH,
                    y + index * BAR_HEIGHT,
                    1 + Math.round((BAR_WIDTH * value) / max),
                    index,
                    value.toLocaleString('en'),
                ),
            ),
        ];
    };
    const lines = [
        `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${TOP + rows.length * rowHeight}" font-family="sans-serif" font-size="13">`,
        '<rect width="100%" height="100%" fill="white"/>',
        text(16, 24, title, 'font-size="15" font-weight="bold"'),
        ...series.map((name, index) => bar(LABEL_WIDTH + index * 150, 38, 13, index, name)),
        ...rows.flatMap(drawRow),
        '</svg>\n',
    ];

    writeFileSync(file, lines.join('\n'));
    console.log(`\nChart: ${file}`);
}

/** Prints whether a ratio meets its target. If not, the exit code is 1. */
function judge(what, ratio, { max = Infinity, min = -Infinity }) {
    const holds = ratio >= min && ratio <= max;

    console.log(
        `${what}: ${ratio.toFixed(2)} (${min > 0 ? `at least ${min}` : `at most ${max}`}: ${holds ? 'holds' : 'MISSED'})`,
    );
    process.exitCode ||= Number(!holds);
}

module.exports = { judge, printHeader, printRow, writeChart };
