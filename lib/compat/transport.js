// @ts-check
'use strict';

const { errorText } = require('../logger.js');
const { probeTcp } = require('../probe-tcp.js');
const { CONFIG } = require('../routing/config.js');
const { Redelivery } = require('../routing/redelivery/index.js');
const { Router } = require('../routing/router.js');
const { after, now } = require('../time.js');
const { isErrorReply } = require('./connection.js');

/** @import { Listener, Request, Transport } from '../routing/types.js' */
/** @import { Cluster, QueueAdapter } from './adapter.js' */

/** Each cluster starts with another broker, also in different processes. */
let firstTurn = Math.floor(Math.random() * 1000);

const PROBLEMS = {
    ERR_NO_BROKER: 'no broker took a message for',
    ERR_OUTCOME_UNKNOWN: 'a broker did not confirm a message for',
};

/** A script, so that no other sender writes between LLEN and LPOS. A full Redis would refuse MULTI. */
const POSITIONS_SCRIPT = `
local length, positions = redis.call('LLEN', KEYS[1]), {}
for index, packet in ipairs(ARGV) do
    positions[index] = length - (redis.call('LPOS', KEYS[1], packet) or length)
end
return positions`;

/**
 * Runs the router of one cluster: with the clock, and on the writers of core.
 *
 * @implements {Listener}
 * @implements {Transport}
 */
class RedisTransport {
    #cluster;
    #isTicking = false;
    #redelivery;

    /**
     * @param {Cluster} cluster
     * @param {import('../routing/redelivery/outbox.js').Outbox} [outbox]
     */
    constructor(cluster, outbox) {
        this.#cluster = cluster;
        this.#redelivery =
            outbox && new Redelivery(outbox, cluster.adapters, this, this, firstTurn++);
        this.router =
            this.#redelivery?.router ?? new Router(cluster.adapters, this, this, firstTurn++);
        /** Takes the messages of core. */
        this.sender = this.#redelivery ?? this.router;
    }

    /** @type {Transport['write']} */
    write(request, { delay, key, packet }) {
        const writer = this.#writerFor(request);
        const onReply = (/** @type {Error | null} */ error, /** @type {number} */ length) => {
            this.#settle(request, error, delay ? undefined : length);
        };

        if (delay) {
            const ms = Math.max(1, Math.ceil(delay.score - Date.now()));

            writer.zadd(`${key}:delayed`, delay.score, packet, onReply);
            // If only this one fails, the periodic check of the consumer delivers the message.
            writer.set(delay.timerKey, '', 'PX', ms, 'NX', () => {});
        } else {
            writer.lpush(key, packet, onReply);
        }
    }

    /** @type {Transport['poll']} */
    poll(request, { asksNextDue, key, packets }, onResult) {
        const writer = this.#writerFor(request);
        /** @type {import('../routing/types.js').PollResult} */
        const result = {};
        const { endpoint } = request.target;
        /** @type {(use: (reply: any) => unknown) => (error: Error | null, reply: unknown) => void} */
        const onSuccess = use => (error, reply) => {
            if (!error) {
                use(reply);
            } else if (isErrorReply(error)) {
                const message = `${endpoint} refuses a poll, which "redeliver" needs: ${errorText(error)}`;

                this.#cluster.logger.report('warn', 'pollRefused', message);
            }
        };

        // Callbacks keep the order of the replies. `Promise.all` would let later writes overtake.
        if (asksNextDue) {
            writer.zrange(
                `${key}:delayed`,
                0,
                0,
                'WITHSCORES',
                onSuccess(([, score = Infinity]) => (result.nextDue = Number(score))),
            );
        }
        if (packets.length > 0) {
            const onPositions = onSuccess(positions => (result.positions = positions));

            writer.eval(POSITIONS_SCRIPT, 1, key, ...packets, onPositions);
        }
        // Nobody can read from a replica, and its first sync deletes all that it has.
        writer.info(
            'replication',
            onSuccess(
                info => info.includes('role:slave') && this.#redelivery?.onBrokerLost(endpoint),
            ),
        );
        writer.llen(key, (/** @type {Error | null} */ error, /** @type {number} */ length) => {
            this.#settle(request, error);
            onSuccess(() => (result.length = length))(error, length);
            onResult(result, now());
        });
    }

    /** @type {Listener['onWritten']} */
    onWritten({ callback }) {
        callback(null);
    }

    /** @type {Listener['onFailed']} */
    onFailed({ callback, key }, code, cause, target) {
        // The handler of the application may throw, or send again.
        process.nextTick(
            callback,
            this.sendError(target ? `${key} at ${target.endpoint}` : key, code, cause),
        );
    }

    /**
     * @param {QueueAdapter} adapter
     * @param {boolean} hasAlternative
     */
    onWriteTimeout({ broker, endpoint }, hasAlternative) {
        if (hasAlternative) {
            // After a partition, TCP can take minutes to try again. New connections are faster.
            broker.checkHealth();
        } else {
            this.#cluster.logger.report(
                'warn',
                'allHung',
                `${endpoint} does not reply, and no other broker works`,
            );
        }
    }

    /** The ticks no longer see this broker. Another cluster may keep its writer open for ever. */
    onLeft(/** @type {QueueAdapter} */ adapter) {
        const leftAt = now();

        if (this.router.pending > 0) {
            after(CONFIG.writeTimeout, () => this.router.failPending(adapter, leftAt));
        }
    }

    /** A closed port shows a crash. If it is open, the same Redis may still have our messages. */
    async onLost(/** @type {QueueAdapter} */ { endpoint, queue }) {
        if (this.#redelivery?.isIdle === false) {
            /** @type {NodeJS.ErrnoException | undefined} */
            const error = await probeTcp(queue.options, 0);

            if (error?.code === 'ECONNREFUSED') {
                this.#redelivery.onBrokerLost(endpoint);
            }
        }
    }

    /**
     * Lets a command of core count for the health of its broker.
     *
     * @param {QueueAdapter} adapter
     * @param {Promise<void>} reply
     */
    track(adapter, reply) {
        const request = this.router.begin(adapter, now());

        this.#keepTicking();
        reply.then(
            () => this.#settle(request, null),
            error => this.#settle(request, error),
        );
        return reply;
    }

    /**
     * Makes the error for a sender, and logs it: rpc sends its replies without an error handler.
     *
     * @param {string} queueName
     * @param {keyof typeof PROBLEMS} code
     * @param {Error} cause
     */
    sendError(queueName, code, cause) {
        const message = `${PROBLEMS[code]} ${queueName}: ${errorText(cause.message)}`;

        this.#cluster.logger.report('error', 'sendFailed', message, code);
        return Object.assign(new Error(message, { cause }), { code });
    }

    #writerFor(/** @type {Request} */ request) {
        const adapter = /** @type {QueueAdapter} */ (request.target);
        const writer = adapter.openWriter();

        if (this.#redelivery) {
            adapter.broker.identify(writer);
        }
        this.#keepTicking();
        return writer;
    }

    /**
     * @param {Request} request
     * @param {Error | null} error
     * @param {number} [length]
     */
    #settle(request, error, length) {
        if (!error) {
            this.router.onReply(request, now(), length);
        } else if (isErrorReply(error)) {
            this.router.onRefused(request, now(), error);
        } else {
            this.router.onClosed(request, error);
        }
    }

    #keepTicking() {
        if (!this.#isTicking) {
            this.#isTicking = true;
            after(CONFIG.tickInterval, () => this.#tick());
        }
    }

    #tick() {
        const { adapters, isDetached } = this.#cluster;

        if (isDetached && adapters.length === 0) {
            this.#redelivery?.close();
        } else if (this.#redelivery && !isDetached) {
            // A queue that is not started has no connection to a new broker.
            adapters.forEach(adapter => adapter.isClosing || adapter.openWriter());
        }
        this.sender.tick(now());
        this.#isTicking = false;
        if (!this.sender.isIdle) {
            this.#keepTicking();
        }
    }
}

exports.RedisTransport = RedisTransport;
