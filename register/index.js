'use strict';

// The entry point for `node --require imqueue-udp-cluster/register`. lib/register.js does the work.

const { clusterOptions } = require('../index.js');
const { findCores, wrapCreate } = require('../lib/register.js');

findCores().forEach(file => wrapCreate(require(file), clusterOptions));
