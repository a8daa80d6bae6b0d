'use strict';

const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { parse } = require('yaml');

const { codesOfScript, codesOfTransport, findCodes } = require('../helpers/codes.js');

const ROOT = join(__dirname, '../..');
const RUNBOOK = 'docs/troubleshooting.md';

const read = path => readFileSync(join(ROOT, path), 'utf8');
const runbook = read(RUNBOOK);
const { groups } = parse(read('deploy/helm/imqueue-fleet/files/alerts.yaml'));
const alerts = groups.flatMap(group => group.rules);
/** In the runbook, only codes and alerts have a heading of the third level. */
const sections = runbook
    .split(/^(?=##+ )/m)
    .filter(text => text.startsWith('### '))
    .map(text => ({ name: /^### (.*)/.exec(text)[1], text }));

describe('the runbook', () => {
    it('has one section for each code and each alert, and no other', () => {
        const names = [...findCodes(ROOT), ...alerts.map(rule => rule.alert)];

        expect(sections.map(({ name }) => name).toSorted()).toEqual(names.toSorted());
    });

    it.each(sections)('gives the meaning, the loss and the action for $name', ({ text }) => {
        const labels = text.match(/(?<=^\*\*)\w+(?=:\*\* +\S)/gm);

        expect(labels).toEqual(['Meaning', 'Loss', 'Action']);
    });

    it('links only to headings that it has', () => {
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

    it.each(alerts)('is linked from the alert $alert', ({ alert, annotations }) => {
        expect(annotations.runbook_url).toBe(`${RUNBOOK}#${alert.toLowerCase()}`);
    });
});

describe('the scan of JavaScript', () => {
    it.each([
        [`this.#logger.report(\n'warn',\n'a', text)`, ['a']],
        [`other.write('error', 'a', text)`, ['a']],
        [`const code = isOpen ? 'a' : 'b'; logger.once(level, code, text)`, ['a', 'b']],
        [`function fail(what) { return { code: \`ERR_\${what}\` }; } fail('A')`, ['ERR_A']],
        [`error.code = 'ERR_A'`, ['ERR_A']],
        [`withCode(line, 'a')`, ['a']],
    ])('reads %j', (source, codes) => {
        expect(codesOfScript(source)).toEqual(codes);
    });

    it.each([
        `logger.report('warn', CODES.a, text)`,
        `let code = 'a'; logger.report('warn', code, text)`,
        `exports.warn = code => logger.report('warn', code, text)`,
        `Object.assign(error, { code: codeOf(error) })`,
    ])('fails for %j', source => {
        expect(() => codesOfScript(source)).toThrow('cannot read the code');
    });
});

describe('the scan of Rust', () => {
    const LOG = `fn log(&self, level: Level, code: &'static str) { emit(Event::Log { level, code }) }`;
    const scan = body => codesOfTransport([LOG, `fn run() { ${body} }`]);

    it.each([
        ['context.log(\nlevel_of(a, ")"), // b, c\n"a",\n);', ['a']],
        ['emit(Event::Log { level, code: "a" })', ['a']],
        ['(Level::Warn, "a", text)', ['a']],
        ['json!({ "code": "ERR_A" })', ['ERR_A']],
    ])('reads %j', (body, codes) => {
        expect(scan(body)).toEqual(codes);
    });

    it.each([
        'context.log(level, CODE)',
        'let code = "a"; context.log(level, code)',
        'emit(Event::Log { level, code: self.code() })',
        '(Level::Warn, code, text)',
    ])('fails for %j', body => {
        expect(() => scan(body)).toThrow('cannot read the code');
    });
});
