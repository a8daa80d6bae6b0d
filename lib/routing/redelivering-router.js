// @ts-check
'use strict';

const { Backlog } = require('./backlog.js');
const { CONFIG } = require('./config.js');
const { Router } = require('./router.js');

/** @import { Message, Request, Target, Transport } from './types.js' */

/**
 * @typedef {object} Store - our messages in one Redis process
 * @property {Map<string, Backlog>} backlogs
 * @property {number} connectedAt - when we last had a connection to it
 * @property {Target['health']} health
 * @property {unknown} runId
 */

/**
 * A router with at-least-once delivery. It keeps each message until a consumer has taken it, and
 * writes it again if its broker is lost. This is "upstream backup" (Hwang et al., ICDE 2005).
 *
 * A message of the outbox is in one of three places:
 *
 *     send ──▶ pending request ── confirmed ──▶ backlog of its broker ── taken ──▶ done
 *                ▲       │ outcome unknown          │ broker lost
 *      next tick │       ▼                          │
 *                └── `#orphans` ◀───────────────────┘
 */
class RedeliveringRouter extends Router {
    /** They wait to be written again. @type {Set<Message>} */
    #orphans = new Set();
    #outbox;
    #retryAt = -Infinity;
    /** By endpoint. @type {Map<string, Store>} */
    #stores = new Map();

    /**
     * @param {readonly Target[]} targets
     * @param {Transport} transport
     * @param {import('./outbox.js').Outbox} outbox
     * @param {number} [firstTurn]
     */
    constructor(targets, transport, outbox, firstTurn) {
        super(targets, transport, firstTurn);
        this.#outbox = outbox;
    }

    get isIdle() {
        return super.isIdle && this.#stores.size + this.#orphans.size === 0;
    }

    /** @type {Router['send']} */
    send(message, now) {
        this.#outbox.add(message, this);
        super.send(message, now);
    }

    /** @type {Router['onReply']} */
    onReply(request, now, length) {
        const { message, sentAt, target } = request;

        super.onReply(request, now, length);
        // Another id means that Redis has restarted.
        if (target.runId && this.#stores.get(target.endpoint)?.runId !== target.runId) {
            this.orphanAllOn(target.endpoint);
        }
        if (message && this.#outbox.has(message)) {
            this.#backlogOf(target, message, now).add(message, { length, now, sentAt });
        }
    }

    /** Our messages on this broker, if there are any, count as lost. */
    orphanAllOn(/** @type {string} */ endpoint) {
        const store = this.#stores.get(endpoint);

        this.#stores.delete(endpoint);
        store?.backlogs.forEach(backlog => {
            backlog.messages.forEach(message => this.#orphan(message, store));
            // A poll may still be on its way.
            backlog.keepOnly(() => false);
        });
    }

    /** @type {Router['tick']} */
    tick(now) {
        const connected = this.targets.filter(target => target.isConnected);

        for (const target of connected) {
            if (this.#isSilent(target) && this.hasAlternative(target, now)) {
                this.orphanAllOn(target.endpoint);
                this.stopWaitingFor(target, Infinity);
            } else {
                this.#poll(target, now);
            }
        }
        if (connected.length > 0) {
            for (const [endpoint, { connectedAt }] of this.#stores) {
                if (this.readUntil - connectedAt > CONFIG.reconnectWithin) {
                    this.orphanAllOn(endpoint);
                }
            }
            this.#redeliver(now);
        }
        super.tick(now);
    }

    /** The outbox was full. */
    dropForgotten() {
        const isKept = (/** @type {Message} */ message) => this.#outbox.has(message);

        this.#stores.forEach(({ backlogs }) => backlogs.forEach(one => one.keepOnly(isKept)));
        [...this.#orphans]
            .filter(one => !isKept(one))
            .forEach(one => this.#giveUp(one, 'the outbox is full'));
    }

    /** The sender has ended. */
    close() {
        for (const { backlogs } of this.#stores.values()) {
            backlogs.forEach(({ messages }) => messages.forEach(one => this.#outbox.delete(one)));
        }
        this.#stores.clear();
        this.#orphans.forEach(message => this.#giveUp(message, 'the queue is destroyed'));
    }

    /**
     * There was no other broker for this message. It waits for the reply, or for one.
     *
     * @protected
     * @param {Request} request
     */
    onTimeout(request) {
        if (!this.#outbox.has(request.message)) {
            super.onTimeout(request);
        }
    }

    /**
     * @protected
     * @param {Request} request
     * @param {Error} cause
     */
    onUnknownOutcome(request, cause) {
        const { message, target } = request;

        if (!message) {
            return;
        }
        message.unknownOutcomes = (message.unknownOutcomes ?? 0) + 1;
        if (this.#outbox.has(message) && message.unknownOutcomes < CONFIG.maxUnknownOutcomes) {
            request.message = undefined;
            this.#orphan(message, target);
        } else {
            this.#outbox.delete(message);
            super.onUnknownOutcome(request, cause);
        }
    }

    /**
     * @protected
     * @param {Message} message
     * @param {Error} cause
     */
    onNoBroker(message, cause) {
        if (message.isRedelivery && this.#outbox.has(message)) {
            this.#orphans.add(message);
            this.#retryAt = this.readUntil + CONFIG.retryAfter;
        } else {
            this.#outbox.delete(message);
            super.onNoBroker(message, cause);
        }
    }

    /** A broker that is only slow still replies to something. */
    #isSilent(/** @type {Target} */ { health }) {
        const since = Math.max(health.waitingSince, health.lastReplyAt);

        return this.readUntil - since > CONFIG.redeliverAfter;
    }

    /**
     * Asks a broker which of our messages were taken, for the backlogs that have waited longest.
     *
     * @param {Target} target
     * @param {number} now
     */
    #poll(target, now) {
        const store = this.#stores.get(target.endpoint);

        if (!store) {
            return;
        }
        const { backlogs } = store;

        store.connectedAt = now;
        backlogs.forEach((backlog, name) => backlog.isEmpty && backlogs.delete(name));
        if (backlogs.size === 0) {
            this.#stores.delete(target.endpoint);
        }
        [...backlogs.values()]
            .filter(backlog => backlog.pollAt <= now)
            .toSorted((a, b) => a.pollAt - b.pollAt)
            .slice(0, CONFIG.pollBatch)
            .forEach(backlog => this.transport.poll(this.begin(target, now), ...backlog.poll(now)));
    }

    #redeliver(/** @type {number} */ now) {
        if (now < this.#retryAt) {
            return;
        }
        for (const message of [...this.#orphans].slice(0, CONFIG.redeliverBatch)) {
            this.#orphans.delete(message);
            message.refusedBy = undefined;
            super.send(message, now);
        }
    }

    /**
     * @param {Message} message
     * @param {Store | Target} lostBy
     */
    #orphan(message, { health }) {
        health.counters.redelivered += 1;
        this.#outbox.redelivered += 1;
        message.isRedelivery = true;
        this.#orphans.add(message);
    }

    /**
     * @param {Message} orphan
     * @param {string} reason
     */
    #giveUp(orphan, reason) {
        this.#orphans.delete(orphan);
        this.#outbox.delete(orphan);
        this.transport.fail(
            orphan,
            'ERR_OUTCOME_UNKNOWN',
            new Error(`its broker is lost, and ${reason}`),
        );
    }

    /**
     * @param {Target} target
     * @param {Message} message
     * @param {number} now
     */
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

exports.RedeliveringRouter = RedeliveringRouter;
