'use strict';

// A service that discovers its brokers. With IMQ_FLEET_KEY_FILE, it uses only those that sign.

const { RustUDPClusterManager } = require('imqueue-udp-cluster');
const { Calculator } = require('./calculator.js');

const service = new Calculator({
    clusterManagers: [new RustUDPClusterManager()],
    password: process.env.REDIS_PASSWORD,
});

service.start();
