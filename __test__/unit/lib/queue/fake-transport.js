'use strict';

const { settle } = require('./virtual-time.js');

const ENDPOINT = '10.0.0.1:6379';

/** The addon's enums. Their values are numbers there, which lib/ must not depend on. */
const ENUMS = {
    HandlerOutcome: {
        Failed: 'failed',
        Finished: 'finished',
        FinishedAfterDestroy: 'finishedAfterDestroy',
        Undecodable: 'undecodable',
    },
    Tracking: { Eager: 'eager', Lazy: 'lazy', Off: 'off' },
};

/** The methods that complete through `onDone`, with their argument names after the request ID. */
const REQUESTS = {
    awaitReceiver: ['receiver'],
    clear: ['queue'],
    closeReceiver: ['receiver'],
    closeSender: ['sender', 'grace'],
    connect: [],
    flush: ['limit', 'isFinal'],
    publish: ['channel', 'payload', 'fansOut', 'settleTime'],
    queueLength: ['queue'],
    read: ['receiver', 'queue', 'options'],
    shutDown: ['limit'],
    subscribe: ['receiver', 'queue', 'channel'],
};

/** Stands in for `Transport` in binding.d.ts. Requests succeed unless a test calls `stall()`. */
class FakeTransport {
    #notifications = [];
    #events = [];
    #lastId = 0;
    #stalled = new Set();
    #unstarted = new Map();

    /** The calls that lib/ has made so far. Requests are grouped by method. */
    requests = {};
    sent = [];
    outcomes = [];

    /** Set by tests: the rows that `stats()` reports, and whether senders have to wait. */
    counters = [];
    isBusy = false;

    claimReply = jest.fn(() => true);
    close = jest.fn();
    discoveryFinished = jest.fn();
    dispatched = jest.fn();
    endTurn = jest.fn();
    notReadyReason = jest.fn(() => null);
    provideCredentials = jest.fn();
    renewTls = jest.fn();
    setBroker = jest.fn();
    shutDownNow = jest.fn();
    uncaughtException = jest.fn();

    constructor(environment, options) {
        Object.assign(this, { environment, options });
        for (const [method, names] of Object.entries(REQUESTS)) {
            this.requests[method] = [];
            this[method] = (id, ...args) => {
                const named = Object.fromEntries(names.map((name, index) => [name, args[index]]));

                this.requests[method].push({ id, ...named });
                if (!this.#stalled.has(method)) {
                    this.#post('onDone', [id, 0]);
                }
            };
        }
    }

    send(sender, seq, tracking, key, packet, delay, id, answers, callTimeout) {
        const waits = this.isBusy;

        this.sent.push({
            answers,
            callTimeout,
            delay,
            id,
            key,
            packet,
            sender,
            seq,
            tracking,
            waits,
        });
        return waits;
    }

    startNext(batch) {
        return this.#unstarted.get(batch).shift() ?? null;
    }

    handlerFinished(id, outcome, isUrgent) {
        this.outcomes.push({ id, isUrgent, outcome });
    }

    stats(each) {
        this.counters.forEach(row => each(...row));
    }

    /** Like the addon, this delivers a limited number of notifications per call. */
    takeNotifications(sink) {
        this.#notifications.splice(0, 4).forEach(([name, args]) => sink[name](...args));
        return this.#notifications.length > 0;
    }

    takeEvents(limit) {
        return this.#events.splice(0, limit).flat();
    }

    #post(name, args) {
        this.#notifications.push([name, args]);
        queueMicrotask(this.environment.wake);
    }

    // The remaining methods are for tests.

    /** Sends a `TransportSink` notification and waits for lib/ to handle it. */
    emit(name, ...args) {
        this.#post(name, args);
        return settle();
    }

    /** Leaves these requests pending until `finish()` or `reject()`. */
    stall(...methods) {
        methods.forEach(method => this.#stalled.add(method));
    }

    finish(method, result = 0) {
        return this.emit('onDone', this.requests[method].at(-1).id, result);
    }

    reject(method, code) {
        return this.emit('onRequestFailed', this.requests[method].at(-1).id, code, 'refused');
    }

    /** Fails some entries of `sent` as one batch. */
    fail(messages, code = 'ERR_NO_BROKER', cause = 'refused') {
        const [{ key, seq }] = messages;
        const seqs = messages
            .filter(sent => sent.tracking !== 'off' || sent.waits)
            .map(sent => sent.seq);

        return this.emit('onFailed', seqs, seq, messages.length, code, key, cause);
    }

    /** Delivers a batch to the newest reader, and resolves with the message IDs. */
    async deliver(packets, sinceEmptyMs = Infinity) {
        const { receiver } = this.requests.read.at(-1);
        const batch = ++this.#lastId;
        const ids = packets.map(() => ++this.#lastId);

        this.#unstarted.set(batch, [...ids]);
        await this.emit('onMessages', receiver, batch, ENDPOINT, packets, sinceEmptyMs, null);
        return ids;
    }

    deliverReplies(packets) {
        return this.emit('onReplies', this.requests.read.at(-1).receiver, ENDPOINT, packets);
    }

    deliverEvent(payload, { receiver } = this.requests.subscribe.at(-1)) {
        this.#events.push([receiver, payload]);
        return this.emit('onEventsWaiting');
    }
}

module.exports = { ENDPOINT, ENUMS, FakeTransport };
