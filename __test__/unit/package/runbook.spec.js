'use strict';

const { parse } = require('yaml');

const { logCodes } = require('../../../binding.js');
const { ERROR_CODES, LOG_CODES, NATIVE_LOG_CODES } = require('../../../lib/util/codes.js');
const { readSource } = require('../../support/repository.js');

const RUNBOOK = 'docs/troubleshooting.md';

const runbook = readSource(RUNBOOK);
const { groups } = parse(readSource('deploy/helm/imqueue-fleet/files/alerts.yaml'));
const alerts = groups.flatMap(group => group.rules);
/** The runbook only uses third-level headings for codes and alerts. */
const sections = runbook
    .split(/^(?=##+ )/m)
    .filter(text => text.startsWith('### '))
    .map(text => ({ name: /^### (.*)/.exec(text)[1], text }));

describe('the runbook', () => {
    it('has exactly one section for each code and alert', () => {
        const names = [...LOG_CODES, ...ERROR_CODES, ...alerts.map(rule => rule.alert)];

        expect(sections.map(({ name }) => name).toSorted()).toEqual(names.toSorted());
    });

    it.each(sections)('has Meaning, Loss and Action paragraphs for $name', ({ text }) => {
        const labels = text.match(/(?<=^\*\*)\w+(?=:\*\* +\S)/gm);

        expect(labels).toEqual(['Meaning', 'Loss', 'Action']);
    });

    it('has no broken links or duplicate headings', () => {
        const anchors = runbook.match(/(?<=^#+ ).*/gm).map(heading =>
            heading
                .toLowerCase()
                .replaceAll(/[^\w -]/g, '')
                .replaceAll(' ', '-'),
        );
        const links = runbook.match(/(?<=\]\(#)[^)]*/g);

        expect(links.filter(link => !anchors.includes(link))).toEqual([]);
        expect(anchors).toEqual([...new Set(anchors)]);
    });

    it.each(alerts)('is linked from the $alert alert', ({ alert, annotations }) => {
        expect(annotations.runbook_url).toBe(`${RUNBOOK}#${alert.toLowerCase()}`);
    });
});

it('NATIVE_LOG_CODES lists exactly the codes that the addon can log', () => {
    expect(NATIVE_LOG_CODES.toSorted()).toEqual([...new Set(logCodes())].toSorted());
});
