'use strict';

const { CONFIG } = require('../../../lib/routing/config.js');
const { Health } = require('../../../lib/routing/health.js');
const { Outbox } = require('../../../lib/routing/redelivery/outbox.js');
const { Redelivery } = require('../../../lib/routing/redelivery/index.js');
const { Router } = require('../../../lib/routing/router.js');

const STEP_MS = 5;

/** A router and its brokers in virtual time. It is the transport of that router. */
class Simulation {
    #tickAt = 0;
    /** `[endpoint, isOpen, reason]` */
    circuitChanges = [];
    /** Each with its `errors`, and how often it was `written` and `consumed`. */
    messages = [];
    now = 0;

    constructor(count, { limit = Infinity, redeliver = false } = {}) {
        this.brokers = Array.from({ length: count }, (_, endpoint) => ({
            commands: [],
            delayed: [],
            endpoint,
            health: new Health((isOpen, { reason }) =>
                this.circuitChanges.push([endpoint, isOpen, reason]),
            ),
            isConnected: true,
            latency: 0,
            /** Oldest first. */
            list: [],
            /** How many messages its consumers take in a step. */
            pops: Infinity,
            runId: 1,
        }));
        this.outbox = new Outbox(limit, () => {});
        this.sender = redeliver
            ? new Redelivery(this.outbox, this.brokers, this, this)
            : new Router(this.brokers, this, this);
    }

    get router() {
        return this.sender.router ?? this.sender;
    }

    send(delayMs) {
        const delay = delayMs
            ? { dueAt: this.now + delayMs, score: this.now + delayMs }
            : undefined;
        const message = {
            consumed: 0,
            delay,
            errors: [],
            key: 'Work',
            packet: String(this.messages.length),
            written: 0,
        };

        this.messages.push(message);
        this.sender.send(message, this.now);
        return message;
    }

    /** Their writes arrive right after our last one. */
    sendAsOthers(broker, count) {
        const execute = () => () => broker.list.push(...Array.from({ length: count }, () => ({})));

        broker.commands.push({ execute, request: { sentAt: this.now } });
    }

    /** Lets time pass. Returns how many messages each broker has confirmed meanwhile. */
    run(ms, eachStep = () => {}) {
        const written = () => this.brokers.map(broker => broker.health.counters.written);
        const before = written();

        for (const end = this.now + ms; this.now < end;) {
            eachStep();
            this.now += STEP_MS;
            this.brokers.filter(broker => !broker.isFrozen).forEach(broker => this.#work(broker));
            if (this.now >= this.#tickAt && !this.sender.isIdle) {
                this.#tickAt = this.now + CONFIG.tickInterval;
                this.sender.tick(this.now);
            }
        }
        return written().map((count, index) => count - before[index]);
    }

    /** Like `run`, with 200 messages a second. */
    load(ms) {
        return this.run(ms, () => this.send());
    }

    /** Closes the connection. The broker has run so many of the pending commands. */
    reset(broker, executed = 0) {
        broker.commands.splice(0).forEach(({ execute, onClosed, request }, index) => {
            if (index < executed) {
                execute();
            }
            this.router.onClosed(request, new Error('closed'));
            onClosed?.();
        });
    }

    restart(broker) {
        this.reset(broker);
        Object.assign(broker, { delayed: [], list: [], runId: broker.runId + 1 });
    }

    write(request, message) {
        const broker = request.target;
        const execute = () => {
            if (broker.isFull) {
                return () => this.router.onRefused(request, this.now, new Error('OOM'));
            }
            const length = (message.delay ? broker.delayed : broker.list).push(message);

            message.written += 1;
            return () => this.router.onReply(request, this.now, message.delay ? undefined : length);
        };

        broker.commands.push({ execute, request });
    }

    poll(request, { packets }, onResult) {
        const execute = () => () => {
            const { delayed, forbidsScripts, list } = request.target;
            const positions = (forbidsScripts ? [] : packets).map(
                packet => 1 + list.findLastIndex(one => one.packet === packet),
            );
            const nextDue = Math.min(...delayed.map(one => one.delay.dueAt));

            this.router.onReply(request, this.now);
            onResult({ length: list.length, nextDue, positions }, this.now);
        };

        request.target.commands.push({
            execute,
            onClosed: () => onResult({}, this.now),
            request,
        });
    }

    onWritten() {}

    onFailed(message, code, cause) {
        message.errors.push(`${code}: ${cause.message}`);
    }

    onWriteTimeout(broker) {
        broker.wasHung = true;
    }

    #work(broker) {
        while (broker.commands[0]?.request.sentAt + broker.latency <= this.now) {
            const reply = broker.commands.shift().execute();

            reply();
        }
        broker.delayed.sort(
            (a, b) => a.delay.dueAt - b.delay.dueAt || (a.packet < b.packet ? -1 : 1),
        );
        while (broker.delayed[0]?.delay.dueAt <= this.now) {
            broker.list.push(broker.delayed.shift());
        }
        broker.list.splice(0, broker.pops).forEach(message => (message.consumed += 1));
    }
}

exports.Simulation = Simulation;
