// The entry point for `node --import imqueue-udp-cluster/register`. lib/register/default-manager.js does the work.

import { pathToFileURL } from 'node:url';

import { clusterOptions } from '../../index.js';
import { findCores, wrapCreate } from './default-manager.js';
// oxlint-disable-next-line import/no-unassigned-import -- this wraps the core that `require` gives
import './index.js';

// Under a loader such as tsx, `import` gives another instance of core than `require` does.
for (const file of findCores()) {
    wrapCreate(await import(pathToFileURL(file).href), clusterOptions);
}
