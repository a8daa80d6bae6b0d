// Adapts links that were written for GitHub, and checks every link in the finished site.

import { existsSync, globSync, readFileSync } from 'node:fs';
import { posix } from 'node:path';

const { REPOSITORY_URL } = process.env;

/** Links to these files lead to the API reference. A link's title selects a symbol. */
const REFERENCE = {
    'index.d.ts': 'reference/imqueue-udp-cluster',
    'lib/default-manager/index.d.ts': 'reference/imqueue-udp-cluster/default-manager',
    'lib/probes/types.d.ts': 'reference/imqueue-udp-cluster/probes',
    'lib/testing/types.d.ts': 'reference/imqueue-udp-cluster/testing',
};

const isExternal = href => /^([a-z]+:|\/\/)/.test(href);

/** Returns where a link should lead on the site, or `undefined` if it has nowhere to go. */
function resolveLink(href, title, page) {
    if (isExternal(href) || /^[#/]/.test(href)) {
        return href;
    }
    const [path, hash = ''] = href.split(/(?=#)/);
    const target = posix.join(posix.dirname(page), decodeURI(path));

    if (target === 'README.md') {
        return `/${hash}`;
    }
    if (target in REFERENCE) {
        const pattern = `${REFERENCE[target]}/${title ? `*/${title}` : 'index'}.md`;
        const [found] = globSync(pattern, { cwd: 'pages' });

        if (!found) {
            throw new Error(`${page} links to ${title}, which ${target} does not export`);
        }
        return `/${found}`;
    }
    const isPage = target.endsWith('.md') && existsSync(`pages/${target}`);

    // A link to a missing file stays as it is, for `checkLinks` to report.
    if (isPage || !existsSync(`../${target}`)) {
        return href;
    }
    return REPOSITORY_URL && `${REPOSITORY_URL}/blob/main/${target}${hash}`;
}

/** A markdown-it plugin. Links to source files become plain text unless REPOSITORY_URL is set. */
export function repositoryLinks(markdown) {
    markdown.core.ruler.push('repository-links', ({ env, tokens }) => {
        let link;

        for (const token of tokens.flatMap(block => block.children ?? block)) {
            if (token.type.startsWith('html_')) {
                // Without a leading dot, Vite takes an image's path for a package name.
                token.content = token.content.replaceAll(/ src="(?![a-z]+:|[./])/g, ' src="./');
            }
            if (token.type === 'link_open') {
                link = resolveLink(token.attrGet('href'), token.attrGet('title'), env.relativePath);
                token.attrSet('href', link ?? '');
            }
            if (token.type.startsWith('link_') && !link) {
                token.type = 'text';
            }
        }
    });
}

/** Throws if a link leads to a missing page or anchor. VitePress's own check ignores anchors. */
export function checkLinks({ outDir, site: { base } }) {
    const pages = new Map(
        globSync('**/*.html', { cwd: outDir }).map(file => [
            base + file,
            readFileSync(`${outDir}/${file}`, 'utf8'),
        ]),
    );
    const broken = new Set();

    for (const [page, html] of pages) {
        const links = Array.from(html.matchAll(/<a\b[^>]* href="([^"]*)"/g), ([, href]) => href);

        for (const link of links.filter(href => !isExternal(href))) {
            const { hash, pathname } = new URL(link, `file://${page}`);
            const target = pages.get(pathname.replace(/\/$/, '/index.html'));

            if (!target) {
                broken.add(`${page}: ${link} (no such file)`);
            } else if (hash && !target.includes(` id="${decodeURIComponent(hash.slice(1))}"`)) {
                broken.add(`${page}: ${link} (no such anchor)`);
            }
        }
    }
    if (broken.size > 0) {
        throw new Error(`Broken links:\n${[...broken].join('\n')}`);
    }
}
