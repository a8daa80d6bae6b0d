'use strict';

// The entry point for `node --require imqueue-udp-cluster/register`. lib/register/default-manager.js does the work.

const { clusterOptions } = require('../../index.js');
const { findCores, wrapCreate } = require('./default-manager.js');

findCores().forEach(file => wrapCreate(require(file), clusterOptions));
