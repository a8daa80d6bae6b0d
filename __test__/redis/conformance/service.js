'use strict';

// An rpc service in its own process, with rpc's SIGTERM handling.

const { Calculator } = require('../../../harness/calculator.js');
const { silentLogger } = require('../../../harness/helpers.js');
const { createManager } = require('./world.js');

const [kind, port, options] = process.argv.slice(2);
const clusterManagers = [createManager(kind, { port: Number(port) })];

new Calculator({ ...JSON.parse(options), clusterManagers, logger: silentLogger })
    .start()
    .then(() => process.send('started'));
process.on('disconnect', () => process.exit());
