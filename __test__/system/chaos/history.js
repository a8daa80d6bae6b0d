'use strict';

const { monotonicNow } = require('../../../harness/wait.js');

/** How long a fault's effects linger while TCP backs off and connections are replaced. */
const RECOVERY_MS = { cut: 3000, freeze: 1000, slow: 1000 };
/** How much context a report shows on either side of a violation. */
const CONTEXT_MS = 10_000;

/**
 * Records everything that happens in a run. A call's events are `sent`, `request` (stored by a
 * broker), `started`, `finished`, `reply` (stored by a broker), and `answered` or `rejected`.
 */
class History {
    #start = monotonicNow();
    /** Maps each call's name to its events, grouped by kind. */
    calls = new Map();
    events = [];
    faults = [];
    violations = [];

    add(who, details) {
        const event = { at: monotonicNow(), who, ...details };

        this.events.push(event);
        if (event.call) {
            const call = this.calls.get(event.call) ?? newCall(event.call);

            call[event.event].push(event);
            this.calls.set(call.name, call);
        }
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

    /**
     * Returns the latest time at which a message could still have been in its key. Lists are FIFO,
     * so it's gone once a consumer receives a later message. A delayed message stays until its next
     * write.
     */
    leftBy({ at, call, command, event, who }) {
        const isNext = other => other.event === event && other.who === who && other.at > at;

        if (command === 'zadd') {
            return this.calls.get(call)[event].find(isNext)?.at ?? Infinity;
        }
        const client = this.calls.get(call).client;
        const receipts = this.events
            .filter(other => isNext(other) && other.command === 'lpush')
            .map(other => this.calls.get(other.call))
            .filter(other => other[event].length === 1)
            .filter(other => event === 'request' || other.client === client)
            .map(other => other[event === 'request' ? 'started' : 'answered'][0]?.at ?? Infinity);

        return receipts.reduce((a, b) => Math.min(a, b), Infinity);
    }

    /** Formats the faults and events around a violation, one per line. */
    excerpt({ at, call }) {
        const isOwn = event => call && event.call === call.name;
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

function newCall(name) {
    const kinds = ['sent', 'request', 'started', 'finished', 'reply', 'answered', 'rejected'];

    return {
        client: name.split('#')[0],
        name,
        ...Object.fromEntries(kinds.map(kind => [kind, []])),
    };
}

exports.History = History;
