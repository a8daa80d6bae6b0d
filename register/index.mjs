import { pathToFileURL } from 'node:url';

import { findCores, wrapCreate } from '../lib/register.js';
// oxlint-disable-next-line import/no-unassigned-import -- it wraps what `require` gives
import './index.js';

// Under a loader such as tsx, `import` gives another instance of core than `require` does.
for (const file of findCores()) {
    wrapCreate(await import(pathToFileURL(file).href));
}
