'use strict';

// A bandwidth-limited proxy on its own thread. On the sender's event loop, it would stop forwarding
// while a large burst is being serialized, and the brokers would appear to hang.

const { once } = require('node:events');
const { Worker, isMainThread, parentPort, workerData } = require('node:worker_threads');

const { TcpProxy } = require('./tcp-proxy.js');

/** Starts a proxy that limits each connection to the broker to `uplink` bytes per second. */
async function startSlowLink({ host, port }, uplink) {
    const worker = new Worker(__filename, { workerData: { slowLink: { host, port, uplink } } });
    const [proxyPort] = await once(worker, 'message');

    return { close: () => worker.terminate(), port: proxyPort };
}

async function runProxy({ uplink, ...broker }) {
    const proxy = await TcpProxy.start(broker);

    proxy.uplink = uplink;
    parentPort.postMessage(proxy.port);
}

if (!isMainThread && workerData?.slowLink) {
    runProxy(workerData.slowLink);
}

exports.startSlowLink = startSlowLink;
