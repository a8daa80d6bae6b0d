// @ts-check
'use strict';

const { CONFIG } = require('../config.js');
const { Router } = require('../router.js');
const { Backlog } = require('./backlog.js');

/** @import { Listener, Message, Target, Transport } from '../types.js' */

/**
 * @typedef {object} Store - our messages in one Redis process
 * @property {Map<string, Backlog>} backlogs
 * @property {number} connectedAt - when we last had a connection to it
 * @property {Target['health']} health
 * @property {unknown} runId
 */

/**
 * At-least-once delivery around a router. It keeps each message until a consumer has taken it, and
 * sends it again if its broker is lost. This is "upstream backup" (Hwang et al., ICDE 2005).
 *
 *     send ──▶ router ── written ──▶ backlog of its broker ── taken ──▶ done
 *               ▲   │ outcome unknown       │ broker lost
 *     next tick │   ▼                       │
 *               └─ #lost ◀──────────────────┘
 */
class Redelivery {
    #listener;
    #outbox;
    #targets;
    #transport;
    /** By endpoint. @type {Map<string, Store>} */
    #stores = new Map();
    /** @type {Set<Message>} */
    #lost = new Set();
    #retryAt = -Infinity;
    /** The outbox's count at the last `#prune`. */
    #forgotten = 0;

    /**
     * @param {import('./outbox.js').Outbox} outbox
     * @param {readonly Target[]} targets - this and the rest: as for `Router`
     * @param {Transport} transport
     * @param {Listener} listener
     * @param {number} [firstTurn]
     */
    constructor(outbox, targets, transport, listener, firstTurn) {
        this.#listener = listener;
        this.#outbox = outbox;
        this.#targets = targets;
        this.#transport = transport;
        this.router = new Router(targets, transport, this, firstTurn);
    }

    get isIdle() {
        return this.router.isIdle && this.#stores.size + this.#lost.size === 0;
    }

    /** @type {Router['send']} */
    send(message, now) {
        this.#outbox.add(message);
        this.router.send(message, now);
    }

    /** @type {Listener['onWritten']} */
    onWritten(message, request, now, length) {
        message.losses = 0;
        this.#loseIfRestarted(request.target);
        if (message.isKept) {
            this.#backlogOf(request.target, message, now).add(message, {
                length,
                now,
                sentAt: request.sentAt,
            });
        }
        this.#listener.onWritten(message, request, now, length);
    }

    /** @type {Listener['onFailed']} */
    onFailed(message, code, cause, target) {
        const { isKept, losses = 0 } = message;

        if (isKept && code === 'ERR_OUTCOME_UNKNOWN' && losses < CONFIG.maxLosses) {
            this.#lose(message, /** @type {Target} */ (target));
        } else if (isKept && code === 'ERR_NO_BROKER' && losses > 0) {
            // No broker has taken a redelivery. It waits.
            this.#lost.add(message);
            this.#retryAt = this.router.previousTick + CONFIG.retryAfter;
        } else {
            this.#outbox.delete(message);
            // After a loss, an earlier write may have arrived.
            this.#listener.onFailed(
                message,
                losses > 0 ? 'ERR_OUTCOME_UNKNOWN' : code,
                cause,
                target,
            );
        }
    }

    /** Our messages on this broker, if there are any, are sent again. */
    onBrokerLost(/** @type {string} */ endpoint) {
        const store = this.#stores.get(endpoint);

        this.#stores.delete(endpoint);
        store?.backlogs.forEach(({ messages }) =>
            messages.forEach(one => one.isKept && this.#lose(one, store)),
        );
    }

    /** @type {Router['tick']} */
    tick(now) {
        const connected = this.#targets.filter(target => target.isConnected);

        this.#prune();
        for (const target of connected) {
            if (this.#isSilent(target) && this.router.balancer.hasAlternative(target, now)) {
                this.onBrokerLost(target.endpoint);
                this.router.failPending(target, Infinity);
            }
            this.#poll(target, now);
        }
        this.#loseDisconnected(connected, now);
        if (connected.length > 0 && now >= this.#retryAt) {
            this.#resend(now);
        }
        this.router.tick(now);
    }

    /** The sender has ended. */
    close() {
        for (const { backlogs } of this.#stores.values()) {
            backlogs.forEach(({ messages }) => messages.forEach(one => this.#outbox.delete(one)));
        }
        this.#stores.clear();
        this.#lost.forEach(message => this.#failLost(message, 'the queue is destroyed'));
    }

    /** A broker that is only slow still replies to something. */
    #isSilent(/** @type {Target} */ { health }) {
        const since = Math.max(health.waitingSince, health.lastReplyAt);

        return this.router.previousTick - since > CONFIG.redeliverAfter;
    }

    /** @type {(connected: Target[], now: number) => void} */
    #loseDisconnected(connected, now) {
        const endpoints = new Set(connected.map(target => target.endpoint));

        for (const [endpoint, store] of this.#stores) {
            // While no broker is connected, the fault may be ours. That time does not count.
            if (endpoints.has(endpoint) || endpoints.size === 0) {
                store.connectedAt = now;
            } else if (this.router.previousTick - store.connectedAt > CONFIG.reconnectWithin) {
                this.onBrokerLost(endpoint);
            }
        }
    }

    /**
     * Polls the queues of a broker that have waited longest.
     * @type {(target: Target, now: number) => void}
     */
    #poll(target, now) {
        const store = this.#stores.get(target.endpoint);
        const due = [...(store?.backlogs.values() ?? [])]
            .filter(backlog => backlog.pollAt <= now)
            .sort((a, b) => a.pollAt - b.pollAt);

        for (const backlog of due.slice(0, CONFIG.pollBatch)) {
            const [poll, onResult] = backlog.poll(now);

            this.#transport.poll(this.router.begin(target, now), poll, (result, at) => {
                // Without a reply, we do not know which Redis process this is.
                if (result.length !== undefined) {
                    this.#loseIfRestarted(target);
                }
                if (this.#stores.get(target.endpoint) === store) {
                    onResult(result, at);
                }
            });
        }
    }

    #resend(/** @type {number} */ now) {
        for (const message of [...this.#lost].slice(0, CONFIG.redeliverBatch)) {
            this.#lost.delete(message);
            message.refusedBy = undefined;
            this.router.send(message, now);
        }
    }

    /** Lets go of empty backlogs, and of the messages that a full outbox has forgotten. */
    #prune() {
        const hasForgotten = this.#forgotten < this.#outbox.forgotten;

        this.#forgotten = this.#outbox.forgotten;
        for (const [endpoint, { backlogs }] of this.#stores) {
            if (hasForgotten) {
                backlogs.forEach(backlog => backlog.prune());
            }
            backlogs.forEach((backlog, key) => backlog.isEmpty && backlogs.delete(key));
            if (backlogs.size === 0) {
                this.#stores.delete(endpoint);
            }
        }
        if (hasForgotten) {
            this.#lost.forEach(one => one.isKept || this.#failLost(one, 'the outbox is full'));
        }
    }

    /** @type {(message: Message, lostBy: Store | Target) => void} */
    #lose(message, { health }) {
        health.counters.redelivered += 1;
        this.#outbox.redelivered += 1;
        message.losses = (message.losses ?? 0) + 1;
        this.#lost.add(message);
    }

    /** @type {(message: Message, reason: string) => void} */
    #failLost(message, reason) {
        this.#lost.delete(message);
        this.#outbox.delete(message);
        this.#listener.onFailed(
            message,
            'ERR_OUTCOME_UNKNOWN',
            new Error(`its broker is lost, and ${reason}`),
        );
    }

    #loseIfRestarted(/** @type {Target} */ { endpoint, runId }) {
        if (this.#stores.get(endpoint)?.runId !== runId) {
            this.onBrokerLost(endpoint);
        }
    }

    /** @type {(target: Target, message: Message, now: number) => Backlog} */
    #backlogOf({ endpoint, health, runId }, message, now) {
        const { delay, key } = message;
        const store = this.#stores.get(endpoint) ?? {
            backlogs: new Map(),
            connectedAt: now,
            health,
            runId,
        };
        let name = delay ? `${key}:delayed` : key;

        // Rarely, a delayed message needs a further backlog.
        while (store.backlogs.get(name)?.canOrder(message, now) === false) {
            name += ' (overflow)';
        }
        const backlog =
            store.backlogs.get(name) ?? new Backlog(key, now, taken => this.#outbox.delete(taken));

        store.backlogs.set(name, backlog);
        this.#stores.set(endpoint, store);
        return backlog;
    }
}

exports.Redelivery = Redelivery;
