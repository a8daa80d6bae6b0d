'use strict';

// A slow or distant link, as a proxy on its own thread. On the sender's event loop, it would stop
// forwarding whenever that loop is blocked, and the brokers would appear to hang.

const { once } = require('node:events');
const { Worker, isMainThread, parentPort, workerData } = require('node:worker_threads');

const { TcpProxy } = require('./tcp-proxy.js');

/**
 * Starts a proxy to a broker.
 *
 * @param {{ host: string, port: number }} broker
 * @param {{ latency?: number, uplink?: number }} link - as in `TcpProxy`
 */
async function startSlowLink({ host, port }, link) {
    const worker = new Worker(__filename, { workerData: { slowLink: { host, port, link } } });
    const [proxyPort] = await once(worker, 'message');

    return { close: () => worker.terminate(), port: proxyPort };
}

async function runProxy({ link, ...broker }) {
    const proxy = Object.assign(await TcpProxy.start(broker), link);

    parentPort.postMessage(proxy.port);
}

if (!isMainThread && workerData?.slowLink) {
    runProxy(workerData.slowLink);
}

exports.startSlowLink = startSlowLink;
