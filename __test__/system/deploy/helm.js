'use strict';

const { execFileSync } = require('node:child_process');
const { mkdtempSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { parseAllDocuments } = require('yaml');

const { ROOT } = require('../../support/repository.js');

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');

function helm(values, ...command) {
    const args = [...command, '--kube-version=1.30.0', '--namespace=brokers'];
    const set = `--set=image.registry=team,auth.existingSecret=auth,${values}`;

    return execFileSync('helm', [...args, set], { encoding: 'utf8', stdio: 'pipe' });
}

/** Renders the chart and parses it as YAML 1.1 like Kubernetes, where an unquoted `no` is false. */
function render(values, release = 'fleet', { chart = CHART, flags = [] } = {}) {
    const manifests = helm(values, 'template', release, chart, ...flags);

    return parseAllDocuments(manifests, { version: '1.1' }).map(document => {
        expect(document.errors).toEqual([]);
        return document.toJS();
    });
}

const newFolder = () => mkdtempSync(join(tmpdir(), 'imqueue-chart-'));

const ofKind = (objects, kind) => objects.filter(object => object.kind === kind);

module.exports = { CHART, helm, newFolder, ofKind, render };
