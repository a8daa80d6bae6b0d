import { globSync, readFileSync } from 'node:fs';

const guides = (...names) => names.map(name => `docs/${name}.md`);

const SECTIONS = {
    'Getting started': ['index.md', ...guides('install', 'concepts', 'migrating', 'production')],
    'Message delivery': guides('guarantees', 'jobs', 'delivery', 'overload'),
    'Your services': guides(
        'imqueue-job',
        'shutdown',
        'generated-service',
        'tools',
        'compatibility',
    ),
    'Running brokers': [
        ...guides('brokers', 'managed-redis', 'drain', 'scale', 'security', 'acl'),
        'deploy/helm/imqueue-fleet/README.md',
    ],
    Operations: guides('monitoring', 'troubleshooting'),
    Reference: [
        ...guides('api'),
        'reference/index.md',
        ...guides('environment', 'settings', 'protocol'),
    ],
};

/** Pages are listed under their first heading, except for these. */
const LABELS = {
    'index.md': 'Introduction',
    'deploy/helm/imqueue-fleet/README.md': 'Helm chart',
    'docs/api.md': 'API overview',
    'SECURITY.md': 'Security policy',
};

const read = page => readFileSync(`pages/${page}`, 'utf8');
const toItem = page => ({
    link: `/${page.replace('index.md', '')}`,
    text: LABELS[page] ?? /^# (.+)/m.exec(read(page))[1].replaceAll('`', ''),
});

// Everything else goes in the last section, so a new page is never left out.
const listed = Object.values(SECTIONS).flat();
const remaining = ['docs/*.md', '*.md']
    .flatMap(pattern => globSync(pattern, { cwd: 'pages' }).sort())
    .filter(page => !listed.includes(page));

export const sidebar = {
    '/': Object.entries({ ...SECTIONS, Project: remaining }).map(([text, pages]) => ({
        items: pages.map(toItem),
        text,
    })),
    '/reference/': JSON.parse(read('reference/typedoc-sidebar.json')),
};
