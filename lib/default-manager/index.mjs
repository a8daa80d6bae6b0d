// The entry point for importing `setDefaultManager()`. See wrap-core.js.
//
// Unlike the preload, this must not use top-level `await`. That would let the program's other
// imports run, and create their queues, before the module that makes the call.

// Under a loader such as tsx, `import` and `require` return different instances of core.
import * as imported from '@imqueue/core';

import { clusterOptions } from '../../index.js';
import { findCores, tryRequire, wrapCreate } from './wrap-core.js';

export { setDefaultManager } from './wrap-core.js';

for (const core of [imported, ...findCores('default-manager').flatMap(tryRequire)]) {
    wrapCreate(core, clusterOptions, 'default-manager');
}
