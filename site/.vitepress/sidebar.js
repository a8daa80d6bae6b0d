import { globSync, readFileSync } from 'node:fs';

const guides = (...names) => names.map(name => `docs/${name}.md`);

const SECTIONS = {
    Guide: ['index.md', ...guides('migrating', 'production', 'brokers', 'jobs', 'diagnosing')],
    'Your services': [
        ...guides('install', 'your-tests', 'shutdown', 'generated-service', 'imqueue-job'),
        ...guides('tools', 'compatibility'),
    ],
    Delivery: guides('concepts', 'guarantees', 'failures', 'retries', 'concurrency', 'overload'),
    Brokers: [
        ...guides('discovery', 'kubernetes'),
        'deploy/helm/imqueue-fleet/README.md',
        ...guides('managed-redis', 'drain', 'scale', 'security', 'acl'),
    ],
    Operations: guides('cli', 'monitoring', 'troubleshooting'),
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
