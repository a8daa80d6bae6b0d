'use strict';

// The CLI uses Node's TLS, but services use the addon's, which is stricter. For example, it rejects
// certificates that only have a common name. To catch this, `doctor` also connects once the way a
// service does.

const { NativeBridge } = require('../../../native/bridge.js');
const { loadBinding } = require('../../../native/load.js');
const { MAX_MESSAGE_BYTES } = require('../../../queue/packet.js');
const { Shutdown } = require('../../../shutdown/manager.js');
const { CallStats } = require('../../../transport/call-stats.js');
const { TransportPool } = require('../../../transport/pool.js');
const { errorText } = require('../../../util/error-text.js');
const { Server } = require('../../../util/server.js');
const { error } = require('../../fleet/problems.js');

/** The transport only connects, so it needs none of a manager's other settings. */
const SETTINGS = /** @type {import('../../../options.js').Settings} */ ({
    maxBrokers: 1,
    maxMessageBytes: MAX_MESSAGE_BYTES,
    routing: {},
});

/**
 * @param {import('../../fleet/broker.js').ObservedBroker} broker - a broker that uses TLS
 * @param {import('../../fleet/connection.js').Access} access
 * @returns {Promise<(import('../../fleet/types.js').Problem | string)[]>} empty if a service can
 *     connect. A string explains why the check couldn't run
 */
async function checkHandshake({ address, endpoint }, { password, tls, username }) {
    const { host, credentials, port, primaryAddress = host, serverName = host } = endpoint;
    const server = Object.assign(new Server('', '', primaryAddress, port, 0), {
        credentials,
        serverName,
    });
    /** @type {string[]} */
    const failures = [];
    const logger = {
        flush() {},
        /** @type {import('../../../util/logger.js').Report} */
        report(level, code, line) {
            if (code === 'connectionFailed') {
                failures.push(line);
            }
        },
    };

    try {
        const pool = new TransportPool(singleBroker(server), SETTINGS, {
            bridge: new NativeBridge(loadBinding),
            callStats: new CallStats(),
            logger: /** @type {any} */ (logger),
            onCircuit() {},
            onClosed() {},
            onFailed() {},
            readEnv: () => process.env,
            shutdown: new Shutdown(),
        });
        const options = /** @type {any} */ ({ password, tls: tls?.options ?? true, username });
        const transport = pool.get('imq:doctor', options);

        await transport.heldRequest(requestId => transport.native.connect(requestId));
    } catch (cause) {
        return [`could not test TLS the way services use it: ${errorText(cause)}`];
    }
    return failures
        .slice(0, 1)
        .map(line => line.replace(`${server.endpoint}: `, ''))
        .map(reason => error('tls', `works with doctor, but a service ${reason}`, address));
}

/**
 * Stands in for discovery, so that the transport connects to this exact address and certificate
 * name. It never settles, since we only need the first connection attempt.
 *
 * @returns {import('../../../discovery/index.js').BrokerSource}
 */
function singleBroker(/** @type {Server} */ server) {
    return {
        all: () => [server],
        awaitsFirstBroker: false,
        blockUntilFirstBroker() {},
        async firstBroker() {},
        get: () => server,
        hasList: false,
        heartbeats: undefined,
        isEmpty: false,
        isSettled: false,
        listenerOf: () => undefined,
        async onSettled() {},
        problems: [],
        settled: () => new Promise(() => {}),
    };
}

exports.checkHandshake = checkHandshake;
