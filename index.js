'use strict';

// The entry point of the package. index.d.ts documents each export, and lib/exports.js creates
// them.

const { createExports } = require('./lib/exports.js');
const { loadBinding } = require('./lib/native/load.js');

const api = createExports(loadBinding);

// ES modules can import these names only if each has an assignment of its own.
exports.Announcer = api.Announcer;
exports.DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS = api.DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS;
exports.RustUDPClusterManager = api.RustUDPClusterManager;
exports.UDPClusterManager = api.RustUDPClusterManager;
exports.clusterOptions = api.clusterOptions;
