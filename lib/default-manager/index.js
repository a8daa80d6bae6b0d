'use strict';

// The entry point for requiring `setDefaultManager()`. See wrap-core.js.

const { clusterOptions } = require('../../index.js');
const { findCores, setDefaultManager, wrapCreate } = require('./wrap-core.js');

for (const file of findCores('default-manager')) {
    wrapCreate(require(file), clusterOptions, 'default-manager');
}

exports.setDefaultManager = setDefaultManager;
