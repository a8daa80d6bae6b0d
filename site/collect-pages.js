// Fills pages/ with the repository's Markdown and a generated API reference. The layout matches the
// repository's, so relative links work in both places.

import { execSync } from 'node:child_process';
import { cpSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';

const SOURCES = [
    'docs',
    'CHANGELOG.md',
    'CONTRIBUTING.md',
    'RELEASING.md',
    'SECURITY.md',
    'deploy/helm/imqueue-fleet/README.md',
];

process.chdir(import.meta.dirname);
rmSync('pages', { force: true, recursive: true });
cpSync('../README.md', 'pages/index.md');
cpSync('favicon.svg', 'pages/public/favicon.svg');
for (const source of SOURCES) {
    cpSync(`../${source}`, `pages/${source}`, { recursive: true });
}
execSync('typedoc', { stdio: 'inherit' });

// Docstrings mention guides by path, which reads well in an editor. Here they become links.
for (const page of globSync('pages/reference/**/*.md')) {
    writeFileSync(page, readFileSync(page, 'utf8').replaceAll(/docs\/[\w-]+\.md/g, linkToGuide));
}

function linkToGuide(path) {
    const [, title] = /^# (.+)/m.exec(readFileSync(`../${path}`, 'utf8'));

    return `[${title}](/${path})`;
}
