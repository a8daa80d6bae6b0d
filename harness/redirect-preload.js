'use strict';

// Applies redirect-imqueue.js to `require` and `import` in the processes that tests start.

const { registerHooks } = require('node:module');
const { fileURLToPath, pathToFileURL } = require('node:url');

const { redirect } = require('./redirect-imqueue.js');

/** The unit tests stay on the checkout's core, whose worker thread loads its files by path. */
const isCoreWorker = ({ parentURL }) => !parentURL || parentURL.endsWith('/UDPWorker.js');

registerHooks({
    resolve(specifier, context, nextResolve) {
        const resolved = nextResolve(specifier, context);

        if (isCoreWorker(context) || !resolved.url.startsWith('file:')) {
            return resolved;
        }
        const file = fileURLToPath(resolved.url);
        const target = redirect(specifier, file);

        return target === file ? resolved : { url: pathToFileURL(target).href };
    },
});
