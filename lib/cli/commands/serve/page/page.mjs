/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */
/** @typedef {Node | string} Child */

/** @type {typeof import('uplot')} */
const Plot = Reflect.get(window, 'uPlot');

const REFRESH_MS = 1000;
const TIMEOUT_MS = 5000;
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

/** @type {Map<string, { names: string, plot: import('uplot') }>} */
const plots = new Map();

const find = (/** @type {string} */ selector) =>
    /** @type {HTMLElement} */ (document.querySelector(selector));
const number = (/** @type {number | null} */ value) => value?.toLocaleString() ?? '?';
/** Formats a Unix time in ms on a 24-hour clock, to match the charts' axes. */
const clock = (/** @type {number} */ ms) => new Date(ms).toTimeString().slice(0, 8);

/** Creates an element. Names come from the network, so strings are added as text, never HTML. */
function element(/** @type {string} */ tag, className = '', /** @type {Child[]} */ ...children) {
    const made = Object.assign(document.createElement(tag), { className });
    made.append(...children);
    return made;
}

/** @type {(queue: Dashboard['queues'][0], field: keyof typeof queue.atLeast) => Child} */
function total(queue, field) {
    const known = queue.atLeast[field];
    return queue[field] === null && known !== null
        ? element('span', '', element('small', '', 'at least '), number(known))
        : number(known);
}

/** Replaces only the nodes that differ, so that selected text stays selected. */
function patch(/** @type {Node} */ parent, /** @type {Node[]} */ children) {
    [...parent.childNodes].slice(children.length).forEach(node => node.remove());
    children.forEach((child, index) => {
        const old = parent.childNodes[index];
        if (!old) {
            parent.appendChild(child);
        } else if (old.cloneNode().isEqualNode(child.cloneNode())) {
            patch(old, [...child.childNodes]);
        } else {
            old.replaceWith(child);
        }
    });
}

/** @type {(selector: string, rows: { level?: string, cells: Record<string, Child> }[]) => void} */
function drawTable(selector, rows) {
    const head = Object.keys(rows[0]?.cells ?? { 'None so far.': '' }).map(title =>
        element('th', '', title),
    );
    // Narrow screens hide the header row and show a label in each cell instead.
    const cell = (/** @type {[string, Child]} */ [label, content]) =>
        element('td', '', element('span', 'label', label), content);
    const body = rows.map(({ level, cells }) =>
        element('tr', level, ...Object.entries(cells).map(cell)),
    );
    patch(find(selector), [element('tr', '', ...head), ...body]);
}

/** Draws one line per kind of problem, so that a common one can't crowd out the rest. */
function drawProblems(/** @type {Dashboard} */ { hasPending, problems, unknown }) {
    const more = (/** @type {unknown[]} */ items) =>
        items.length > 1 ? ` (and ${items.length - 1} more)` : '';
    const lines = [...new Set(problems.map(({ code }) => code))].map(code => {
        const same = problems.filter(problem => problem.code === code);
        const [{ level, subject = '', message }] = same;
        return element('li', level, element('b', '', subject), ` ${message}${more(same)}`);
    });

    if (unknown.length > 0) {
        lines.push(element('li', 'warning', `Incomplete: ${unknown[0]}${more(unknown)}`));
    }
    const quiet = hasPending
        ? element('li', '', 'Checking…')
        : element('li', 'good', 'No problems found');
    patch(find('#problems'), lines.length > 0 ? lines : [quiet]);
}

/** A copy of `brokerStatus` in lib/cli/format.js, which the browser can't load. */
function brokerStatus(/** @type {Dashboard['brokers'][0]} */ { state, fault }) {
    const detail =
        fault?.code === 'refused' ? 'connection refused' : fault?.message.replace(/^is /, '');

    return detail ? `${state}${state === 'lost' ? ':' : ','} ${detail}` : state;
}

function memory(/** @type {Dashboard['brokers'][0]} */ { usedBytes, maxBytes }) {
    const [used, max] = [usedBytes, maxBytes].map(bytes =>
        number(bytes && Math.round(bytes / 2 ** 20)),
    );
    if (!usedBytes || !maxBytes) {
        return usedBytes ? `${used} MB, no limit` : '?';
    }
    const range = { low: 0.8, high: 0.95, optimum: 0, value: usedBytes / maxBytes };
    return element('span', '', Object.assign(element('meter'), range), `${used} of ${max} MB`);
}

function drawTables(/** @type {Dashboard} */ { brokers, changes, problems, queues }) {
    const levels = new Map(problems.toReversed().map(({ subject, level }) => [subject, level]));
    const usable = brokers.filter(({ isUsable }) => isUsable).length;
    const summary = `${usable} of ${brokers.length} accepting messages`;
    const labels = new Map(brokers.map(({ address }, index) => [address, `#${index + 1}`]));
    /** @type {(queue: Dashboard['queues'][0], field: 'consumers' | 'waiting') => Child} */
    const byBroker = (queue, field) =>
        element(
            'div',
            '',
            ...queue.brokers.flatMap(broker => [
                element(
                    'span',
                    'share',
                    element('small', '', `${labels.get(broker.address)}: `),
                    number(broker[field]),
                ),
                ' ',
            ]),
        );
    const queueRows = queues.map(queue => ({
        level: levels.get(queue.name),
        cells: {
            Queue: queue.name,
            Consumers: total(queue, 'consumers'),
            Waiting: total(queue, 'waiting'),
            Delayed: total(queue, 'delayed'),
            Overdue: total(queue, 'overdue'),
            Leased: total(queue, 'leased'),
            'Dead letters': total(queue, 'dead'),
            'Consumers by broker': byBroker(queue, 'consumers'),
            'Waiting by broker': byBroker(queue, 'waiting'),
        },
    }));
    const brokerRows = brokers.map(broker => ({
        level: levels.get(broker.address),
        cells: {
            Broker: element(
                'div',
                '',
                element('small', '', `${labels.get(broker.address)} `),
                element('span', '', broker.address),
            ),
            State: brokerStatus(broker),
            Memory: memory(broker),
            'Batches/s': number(broker.rate),
            Connections: number(broker.connections),
            Ping: broker.pingMs ? `${broker.pingMs.toFixed(1)} ms` : '?',
            Name: broker.name,
        },
    }));
    const changeRows = changes.map(({ at, address, text }) => ({
        cells: { Time: clock(Date.parse(at)), Broker: address, Event: text },
    }));

    queueRows.sort((a, b) => Number(!a.level) - Number(!b.level));
    drawTable('#queues', queueRows);
    drawTable('#brokers', brokerRows);
    drawTable('#changes', changeRows);
    find('#partial').textContent = queues.some(queue => queue.waiting === null) ? '(at least)' : '';
    patch(find('#usable'), [
        element('span', usable > 0 && usable === brokers.length ? 'good' : 'error', summary),
    ]);
}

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
function drawChart(id, { times, series }) {
    const parent = find(`#${id}`);
    const size = { width: parent.clientWidth, height: 190 };
    const names = series.map(({ name }) => name).join('\n');
    let chart = plots.get(id);

    if (chart?.names !== names) {
        const axis = { stroke: '#7d8696', grid: { stroke: '#8882' }, ticks: { show: false } };
        const lines = series.map(({ name }, index) => ({
            label: name,
            points: { show: false },
            stroke: COLORS[index],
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
        chart = { names, plot: new Plot(options, [], parent) };
        plots.set(id, chart);
    }
    chart.plot.setSize(size);
    chart.plot.setData([times, ...series.map(({ values }) => values)]);
}

async function refresh() {
    try {
        const response = await fetch('fleet.json', { signal: AbortSignal.timeout(TIMEOUT_MS) });
        /** @type {Dashboard} */
        const fleet = await response.json();

        drawProblems(fleet);
        drawTables(fleet);
        Object.entries(fleet.charts).forEach(([id, chart]) => drawChart(id, chart));
        find('main').className = '';
    } catch (error) {
        patch(find('#problems'), [
            element('li', 'error', `These numbers are out of date. ${error}`),
        ]);
        find('main').className = 'stale';
    }
    setTimeout(refresh, REFRESH_MS);
}

refresh();
