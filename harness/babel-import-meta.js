'use strict';

// A Babel plugin that replaces `import.meta`, which core 3 and rpc 3 use and CommonJS doesn't have.

const { dirname } = require('node:path');
const { pathToFileURL } = require('node:url');

module.exports = ({ types }) => ({
    visitor: {
        MetaProperty(path, { filename }) {
            if (path.node.meta.name === 'import') {
                const url = pathToFileURL(filename).href;

                path.replaceWith(types.valueToNode({ dirname: dirname(filename), filename, url }));
            }
        },
    },
});
