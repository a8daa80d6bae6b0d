// Redraws the dashboard every second.

import { drawProblems, drawUnreachable } from './banner.mjs';
import { drawChart } from './charts.mjs';
import { find } from './dom.mjs';
import { drawTables } from './tables.mjs';

const REFRESH_MS = 1000;
const TIMEOUT_MS = 5000;

let answeredAt = Date.now();

/** @returns {Promise<import('../../../fleet/types.js').Dashboard | undefined>} */
async function load() {
    const response = await fetch('fleet.json', { signal: AbortSignal.timeout(TIMEOUT_MS) });

    return response.ok ? response.json() : undefined;
}

async function refresh() {
    const fleet = await load().catch(() => undefined);

    setTimeout(refresh, REFRESH_MS);
    find('body').className = fleet ? '' : 'stale';
    if (fleet) {
        answeredAt = Date.now();
        drawProblems(fleet);
        drawTables(fleet);
        Object.entries(fleet.charts).forEach(([id, chart]) => drawChart(id, chart));
    } else {
        drawUnreachable(answeredAt);
    }
}

refresh();
