import { slug } from 'github-slugger';
import { defineConfig } from 'vitepress';

import { checkLinks, repositoryLinks } from './links.js';
import { sidebar } from './sidebar.js';

const { REPOSITORY_URL, SITE_URL } = process.env;
const base = SITE_URL ? new URL(SITE_URL).pathname.replace(/\/?$/, '/') : '/';

/** Stops Vue from evaluating `{{ }}` in inline code, such as a Helm template. */
function literalInlineCode(markdown) {
    markdown.renderer.rules.code_inline = (tokens, index) =>
        `<code v-pre>${markdown.utils.escapeHtml(tokens[index].content)}</code>`;
}

/** Copies each column's heading to its cells, for the phone layout in theme/style.css. */
function cellHeadings(markdown) {
    markdown.core.ruler.push('cell-headings', ({ tokens }) => {
        let headings, column;

        tokens.forEach((token, index) => {
            if (token.type === 'table_open') {
                headings = [];
            } else if (token.type === 'tr_open') {
                column = 0;
            } else if (token.type === 'th_open') {
                headings.push(tokens[index + 1].children.map(({ content }) => content).join(''));
            } else if (token.type === 'td_open' && headings[column++]) {
                token.attrSet('data-heading', headings[column - 1]);
            }
        });
    });
}

export default defineConfig({
    title: 'imqueue-udp-cluster',
    description: 'Broker discovery and failover for @imqueue services',
    base,
    head: [['link', { rel: 'icon', href: `${base}favicon.svg` }]],
    srcDir: 'pages',
    // `checkLinks` reports dead links and dead anchors together.
    ignoreDeadLinks: true,
    buildEnd: checkLinks,
    markdown: {
        // Match GitHub: the same anchors, and no special meaning for braces.
        anchor: { slugify: heading => slug(heading) },
        attrs: { disable: true },
        config: markdown => markdown.use(repositoryLinks).use(literalInlineCode).use(cellHeadings),
    },
    themeConfig: {
        nav: [
            { text: 'Guide', link: '/' },
            {
                text: 'API reference',
                link: '/reference/imqueue-udp-cluster/',
                activeMatch: '^/reference/',
            },
            { text: 'Troubleshooting', link: '/docs/troubleshooting' },
        ],
        outline: [2, 3],
        search: { provider: 'local', options: { detailedView: true } },
        sidebar,
        socialLinks: REPOSITORY_URL ? [{ icon: 'github', link: REPOSITORY_URL }] : [],
    },
});
