'use strict';

const { monotonicNow } = require('../../../harness/wait.js');

/** How long a fault's effects linger while TCP backs off and connections are replaced. */
const RECOVERY_MS = { cut: 3000, freeze: 1000, slow: 1000 };
/** How much context a report shows on either side of a violation. */
const CONTEXT_MS = 10_000;

/** What can happen to a message after it's sent. `request` and `reply` are writes to a broker. */
const STEPS = ['request', 'started', 'finished', 'reply', 'answered', 'rejected'];

/**
 * Records everything that happens in a run, as `{ at, event, who }`. An event with an `id` belongs
 * to a message. A message has the fields of its `sent` event, the member that is its `sender`, and
 * a list of events for each of the `STEPS`.
 */
class Ledger {
    #messages = new Map();
    #start = monotonicNow();
    events = [];
    faults = [];
    /** The channel of each subscription in the cluster. */
    subscriptions = [];
    violations = [];

    /** Events from different processes arrive in any order, so any of them can create a message. */
    add(member, details) {
        const event = { at: monotonicNow(), who: member.name, ...details };

        this.events.push(event);
        if (event.event === 'sent') {
            Object.assign(this.message(event.id), event, { sender: member });
        } else if (event.id) {
            this.message(event.id)[event.event].push(event);
        }
    }

    /** Forgets every message, and all events but these. */
    reset(events) {
        this.#messages.clear();
        this.events = events;
    }

    get warnings() {
        return this.events.filter(({ event }) => event === 'warning');
    }

    message(id) {
        if (!this.#messages.has(id)) {
            this.#messages.set(id, Object.fromEntries(STEPS.map(step => [step, []])));
        }
        return this.#messages.get(id);
    }

    /** Returns the messages of these kinds, unless their sender's host died and can't resend them. */
    messages(...kinds) {
        return [...this.#messages.values()].filter(
            ({ kind, sender }) => kinds.includes(kind) && !sender.isDead,
        );
    }

    /**
     * Whether the message arrived intact everywhere it should and, if it's a call, was answered.
     */
    isDelivered({ answered, kind, size, started, to }) {
        if (kind === 'event') {
            const subscribers = this.subscriptions.filter(channel => channel === to).length;

            return new Set(started.map(({ pod }) => pod)).size === subscribers;
        }
        const hasRun = started.some(run => run.size === size);

        // A process that dies may not have reported the run, but its reply proves it.
        return kind === 'call'
            ? answered.some(({ isCorrect }) => isCorrect) && (hasRun || started.length === 0)
            : hasRun;
    }

    isRepeated({ kind, started }) {
        return (
            started.length > (kind === 'event' ? new Set(started.map(({ pod }) => pod)).size : 1)
        );
    }

    /** Records a fault that lasts for the duration of `action`. */
    async during({ member, ...details }, action) {
        const fault = { ...details, from: monotonicNow(), to: Infinity, who: member.name };

        this.faults.push(fault);
        await action();
        fault.to = monotonicNow();
    }

    violate(text, call) {
        this.violations.push({ at: monotonicNow(), call, text });
    }

    /** Finds the faults of these kinds that affected `who`, a name or a role, during a period. */
    hits(who, kinds, { from, to }) {
        return this.faults.filter(
            fault =>
                [fault.who, fault.who.replace(/\d+/, '')].includes(who) &&
                kinds.includes(fault.kind) &&
                fault.from <= to &&
                fault.to + (RECOVERY_MS[fault.kind] ?? 0) >= from,
        );
    }

    /** Formats the faults and events around a violation, one per line. */
    excerpt({ at, call }) {
        const isOwn = event => call && event.id === call.id;
        const own = this.events.filter(isOwn).map(event => event.at);
        const times = call ? own : [at];
        const [from, to] = [Math.min(...times) - CONTEXT_MS, Math.max(...times) + CONTEXT_MS];
        const isLog = event => !call && event.event === 'log' && event.at > from && event.at < to;

        return this.format(
            this.faults.filter(fault => fault.from < to && fault.to > from),
            this.events.filter(event => isOwn(event) || isLog(event)).slice(-30),
        );
    }

    format(faults = this.faults, events = this.events) {
        const time = at => ((at - this.#start) / 1000).toFixed(3);
        const describe = ({ directions = [], from, kind, to, who }) => ({
            at: from,
            event: [kind.toUpperCase(), ...directions, 'until', time(to)].join(' '),
            who,
        });

        return [...faults.map(describe), ...events]
            .sort((a, b) => a.at - b.at)
            .map(({ at, event, who, ...rest }) => {
                const details = Object.entries(rest).map(([key, value]) => `${key}=${value}`);
                return [time(at).padStart(9), who.padEnd(9), event, ...details].join(' ');
            })
            .join('\n');
    }
}

exports.Ledger = Ledger;
