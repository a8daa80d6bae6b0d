'use strict';

const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { parse } = require('yaml');

const { CHART, ofKind, render } = require('../deploy/helm.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { freePort } = require('../../support/ports.js');

/**
 * @typedef {object} Installation - one way for users to get the alerts
 * @property {{ groups: { rules: object[] }[] }} rules
 * @property {Record<string, string>} fleetLabels - the labels on the metrics from `serve`
 * @property {Record<string, string>} appLabels - the labels on the metrics from the user's processes
 */

/** @type {Record<string, () => Installation>} */
const INSTALLATIONS = {
    'the chart'() {
        const objects = render('alerts.enabled=true');
        const { name, namespace } = ofKind(objects, 'PodMonitor')[0].metadata;

        // The Prometheus Operator names each job after its PodMonitor.
        return {
            appLabels: { job: 'shop/orders', namespace: 'shop' },
            fleetLabels: { job: `${namespace}/${name}`, namespace },
            rules: ofKind(objects, 'PrometheusRule')[0].spec,
        };
    },
    'the rules file': () => ({
        appLabels: { job: 'orders' },
        fleetLabels: { job: 'imqueue' },
        rules: parse(readFileSync(join(CHART, 'files/alerts.yaml'), 'utf8')),
    }),
};

/**
 * Starts a real Prometheus that scrapes `serve` and `apps` as separate jobs, once a second.
 *
 * @param {Installation} installation
 * @param {{ serve: string, apps: string[] }} targets
 * @returns {Promise<{ close(): Promise<void>, query(expression: string): Promise<object[]> }>}
 */
async function startPrometheus({ appLabels, fleetLabels, rules }, { apps, serve }) {
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-prometheus-'));
    const address = `127.0.0.1:${await freePort()}`;
    const job = (labels, targets) => ({
        job_name: labels.job,
        static_configs: [{ labels, targets }],
    });
    const config = {
        global: { evaluation_interval: '1s', scrape_interval: '1s' },
        rule_files: ['rules.yaml'],
        scrape_configs: [job(fleetLabels, [serve]), job(appLabels, apps)],
    };

    writeFileSync(join(directory, 'config.yaml'), JSON.stringify(config));
    writeFileSync(join(directory, 'rules.yaml'), JSON.stringify(rules));
    const server = new LoggedProcess([
        'prometheus',
        `--config.file=${join(directory, 'config.yaml')}`,
        `--storage.tsdb.path=${directory}`,
        `--web.listen-address=${address}`,
    ]);
    const close = () => server.close().then(() => rmSync(directory, { recursive: true }));

    try {
        await server.logged('Server is ready');
    } catch (error) {
        await close();
        throw error;
    }
    return {
        close,
        async query(query) {
            const url = `http://${address}/api/v1/query?${new URLSearchParams({ query })}`;

            return (await (await fetch(url)).json()).data.result;
        },
    };
}

module.exports = { INSTALLATIONS, startPrometheus };
