// The entry point for importing `setDefaultManager()`. See wrap-core.js.
//
// Unlike the preload, this must not use top-level `await`. That would let the program's other
// imports run, and create their queues, before the module that makes the call.

import * as core from '@imqueue/core';

import { clusterOptions } from '../../index.js';
import { wrapWithoutAwait } from './wrap-core.js';

export { setDefaultManager } from './wrap-core.js';

wrapWithoutAwait(core, clusterOptions);
