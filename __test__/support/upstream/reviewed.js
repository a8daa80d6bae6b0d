'use strict';

// What each export, method, option and variable of core, rpc and job does with our manager.
// redis/upstream.spec.js fails on a name that isn't here. See surface.js for how names are written.
//
// Before you add one, read what it does upstream. We replace the methods of core's inner
// `RedisQueue` (lib/queue/placeholder.js), so anything implemented there does nothing until we
// implement it too.

/**
 * A row of the table in docs/compatibility.md.
 *
 * @typedef {object} Group
 * @property {'honored' | 'harmless' | 'unsupported'} verdict - `honored` keeps its meaning.
 *     `harmless` has no effect, and no message is lost or repeated as a result. `unsupported` does
 *     less than with core, or takes our guarantees away
 * @property {string[]} names
 * @property {string} [label] - shown instead of the names, if there are too many to be useful
 * @property {string} note
 */

const words = text => text.split(/\s+/);
const options = (owner, text) => words(text).map(name => `${owner}.${name}`);
const methods = (owner, text) => words(text).map(name => `${owner}.${name}()`);
const variables = text => words(text).map(name => `$${name}`);

const QUEUE_METHODS =
    'clear destroy flush publish queueLength send start stop subscribe unsubscribe';

/** @type {Group[]} */
const REVIEWED = [
    {
        verdict: 'honored',
        label: 'The methods of queues, managers, services, clients and job queues',
        note: 'See [the differences](#what-differs-from-core)',
        names: [
            ...words(`ClusterManager ClusteredRedisQueue RedisQueue UDPClusterManager default
                IMQClient IMQService BaseJobQueue JobQueuePublisher JobQueueWorker`),
            ...methods('IMQ', 'create'),
            ...methods('RedisQueue', `${QUEUE_METHODS} available`),
            ...methods(
                'ClusteredRedisQueue',
                `${QUEUE_METHODS} addListener emit eventNames getMaxListeners listenerCount listeners
                off on once prependListener prependOnceListener rawListeners removeAllListeners
                removeListener setMaxListeners`,
            ),
            ...methods('ClusterManager', 'anyCluster destroy forEachCluster init remove'),
            ...methods('UDPClusterManager', 'destroy'),
            ...methods('IMQService', 'describe destroy publish start stop'),
            ...methods(
                'IMQClient',
                'broadcast create describe destroy remoteCall start stop subscribe unsubscribe',
            ),
            ...methods(
                'BaseJobQueue',
                `destroy drainDestroy drainRequeue drainStop drainWait handleMessage name start stop
                track`,
            ),
            ...methods('JobQueue', 'onPop push start'),
            ...methods('JobQueuePublisher', 'push'),
            ...methods('JobQueueWorker', 'onPop'),
        ],
    },
    {
        verdict: 'honored',
        note: 'Queue options',
        names: options(
            'IMQOptions',
            `cleanup cleanupFilter clusterManagers compressAbove handleSignals logger password prefix
            publishFanOut publishSettleTime safeDelivery useGzip username vendor watcherCheckDelay`,
        ),
    },
    {
        verdict: 'honored',
        note: 'Manager options',
        names: ['UDPClusterManagerOptions', 'UDPWorkerOptions']
            .flatMap(owner =>
                options(owner, 'address aliveTimeoutCorrection limitedAddress port useAliveCheck'),
            )
            .concat('UDPClusterManagerOptions.logger'),
    },
    {
        verdict: 'honored',
        note: 'rpc options',
        names: [
            ...options(
                'IMQServiceOptions',
                `afterCall beforeCall childrenPerCore echoRequest handleSignals metricsServer
                multiProcess wrapCall`,
            ),
            ...options(
                'IMQClientOptions',
                `afterCall beforeCall callTimeout compile handleSignals path singleQueue timeout
                write`,
            ),
        ],
    },
    {
        verdict: 'honored',
        note: 'Job options. They need [a default manager](imqueue-job.md)',
        names: [
            ...options('JobQueueOptions', 'logger name password prefix safe username'),
            ...options('PushOptions', 'delay ttl'),
        ],
    },
    {
        verdict: 'honored',
        note: 'See [Environment variables](environment.md)',
        names: variables(`IMQ_COMPRESS_ABOVE IMQ_PUBLISH_SETTLE_TIME IMQ_SEND_INIT_TIMEOUT
            IMQ_SHUTDOWN_TIMEOUT IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK IMQ_WRITE_FLUSH_TIMEOUT`),
    },
    {
        verdict: 'honored',
        label: '`tls` and `IMQ_REDIS_TLS*`',
        note: "A TLS setting that we [can't honor](managed-redis.md#certificates) throws",
        names: [
            'IMQOptions.tls',
            'JobQueueOptions.tls',
            ...variables(`IMQ_REDIS_TLS IMQ_REDIS_TLS_CA_FILE IMQ_REDIS_TLS_CERT_FILE
                IMQ_REDIS_TLS_KEY_FILE IMQ_REDIS_TLS_KEY_PASSPHRASE
                IMQ_REDIS_TLS_REJECT_UNAUTHORIZED IMQ_REDIS_TLS_SERVERNAME`),
        ],
    },
    {
        verdict: 'honored',
        note: 'It also [applies with `atLeastOnce`](concurrency.md#readbatchsize)',
        names: ['IMQOptions.readBatchSize'],
    },
    {
        verdict: 'honored',
        note: 'Its limit [replaces `callTimeout`](guarantees.md#timeouts)',
        label: '`withCallTimeout()`',
        names: words('scopedCallTimeout withCallTimeout'),
    },
    {
        verdict: 'honored',
        note:
            'With `false`, the queue never lists clients, so it does no `cleanup`, and only ' +
            'requeues a stock lease once it has expired',
        names: ['IMQOptions.watcher'],
    },
    {
        verdict: 'honored',
        note: "With `'key'`, the queue [judges stock leases by a key](protocol.md#lease-keys)",
        names: ['IMQOptions.watcherPresence'],
    },
    {
        verdict: 'honored',
        note: 'Calls within a process bypass the manager, including its limits and metrics',
        names: ['IMQServiceOptions.local', 'IMQClientOptions.local'],
    },
    {
        verdict: 'honored',
        note: 'Turn them off if you call [`manager.shutdown()`](shutdown.md)',
        names: [
            ...options('IMQServiceOptions', 'drain drainTimeout'),
            ...options('JobQueueOptions', 'drain drainRequeue drainTimeout'),
            ...variables('IMQ_DRAIN_ENABLE IMQ_DRAIN_REQUEUE IMQ_DRAIN_TIMEOUT'),
        ],
    },
    {
        verdict: 'honored',
        label: "Everything else that they export, such as rpc's decorators, locks and cache",
        note: "These don't depend on the manager. The cache needs [its own Redis address](tools.md#cache)",
        names: [
            // Core.
            ...words(`DEFAULT_IMQ_OPTIONS EventEmitter IMQMode IMQ_CONNECTION_QUIT_TIMEOUT
                IMQ_LOG_ARGS IMQ_LOG_LEVEL IMQ_LOG_TIME IMQ_LOG_TIME_FORMAT IMQ_SHUTDOWN_TIMEOUT
                IMQ_WRITE_FLUSH_TIMEOUT LogLevel Redis envTls logDebugInfo profile tlsFingerprint
                verifyLogLevel`),
            ...options(
                'DebugInfoOptions',
                'args className debugArgs debugTime logLevel logger methodName start',
            ),
            ...options('ProfileDecoratorOptions', 'enableDebugArgs enableDebugTime logLevel'),
            // rpc and job.
            ...words(`AFTER_HOOK_ERROR BEFORE_HOOK_ERROR DEFAULT_IMQ_CLIENT_OPTIONS
                DEFAULT_IMQ_DRAIN_TIMEOUT DEFAULT_IMQ_METRICS_SERVER_OPTIONS
                DEFAULT_IMQ_SERVICE_OPTIONS DEFAULT_REDIS_CACHE_OPTIONS DRAIN_SIGNALS Description
                IMQCache IMQDelay IMQError IMQLock IMQMetadata IMQRPCDescription
                REDIS_CLIENT_INIT_ERROR RedisCache cache callTiming classType currentMetadata expose
                imqCallRejector imqCallResolver indexed localService localServiceNames lock logged
                parseSourceComments property registerLocalService registerType remote runWithRequest
                send unregisterLocalService wireCopy`),
            ...methods('IMQCache', 'apply get init register'),
            ...methods('IMQDelay', 'ms'),
            ...methods('IMQLock', 'acquire locked release token'),
            ...methods('RedisCache', 'del destroy get init purge set'),
            ...options('CacheDecoratorOptions', 'adapter nx ttl'),
            ...options('IMQMetricsServerOptions', 'enabled port queueLengthFormatter'),
            ...options('IRedisCacheOptions', 'conn'),
            ...options('LockOptions', 'disabled skipArgs'),
            ...options('LoggedDecoratorOptions', 'doNotThrow level logger'),
            // Constants and error codes that only look like variables.
            ...variables(`IMQ_LOCAL_SERVICES IMQ_PID_DIR IMQ_RPC_CALL_ERROR IMQ_RPC_CALL_TIMEOUT
                IMQ_RPC_INVALID_ARGS_COUNT IMQ_RPC_NO_ACCESS IMQ_RPC_NO_METHOD
                IMQ_TLS_MATERIAL_UNREADABLE IMQ_TMP_DIR`),
            // Helpers in core 2.x and rpc 1.x.
            ...words(`IMQ_PID_DIR IMQ_TMP_DIR SIGNALS buildOptions copyEventEmitter fileExists
                forgetPid intrand mkdir osUuid pack pid promisify propertiesOf sha1 signature unpack
                uuid writeFile`),
            ...methods('DebugGetter', 'addProperty removeProperty'),
        ],
    },
    {
        verdict: 'harmless',
        note: 'The transport only has [a debug log](troubleshooting.md#the-debug-log). `@profile` still works in your code',
        names: [
            ...options('IMQOptions', 'verbose verboseExtended'),
            ...options('JobQueueOptions', 'verbose verboseExtended'),
            ...variables('IMQ_LOG_ARGS IMQ_LOG_LEVEL IMQ_LOG_TIME IMQ_LOG_TIME_FORMAT'),
        ],
    },
    {
        verdict: 'harmless',
        note: "They tune core's worker thread and connections, which we don't use",
        names: [
            'UDPClusterManagerOptions.workerExecArgv',
            ...variables(`IMQ_CONNECTION_QUIT_TIMEOUT IMQ_LAPSED_ANSWER_TIMEOUT
                IMQ_REDIS_MAX_LISTENERS_LIMIT`),
        ],
    },
    {
        verdict: 'harmless',
        note: 'On a queue, as with any manager',
        names: options('IMQOptions', 'host id port'),
    },
    {
        verdict: 'harmless',
        note: 'On the manager. Use the queue option',
        names: ['UDPClusterManagerOptions.handleSignals'],
    },
    {
        verdict: 'harmless',
        note: 'Core only uses these for connections of its own',
        names: [
            ...methods('RedisQueue', 'answers drain isPublisher isWorker'),
            ...methods('UDPClusterManager', 'destroySocket'),
        ],
    },
    {
        verdict: 'unsupported',
        note: "They [don't limit how long a handler runs](#safedelivery)",
        names: ['IMQOptions.safeDeliveryTtl', 'JobQueueOptions.safeLockTtl'],
    },
    {
        verdict: 'unsupported',
        note: '[Core delivers](#with-cores-cluster-option) to those brokers, without our guarantees',
        names: [
            'IMQOptions.cluster',
            'JobQueueOptions.cluster',
            ...methods('ClusteredRedisQueue', 'addServer removeServer'),
        ],
    },
    {
        verdict: 'unsupported',
        note: "Changing core's copy has no effect. Import this package's",
        names: ['DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS'],
    },
];

exports.REVIEWED = REVIEWED;
