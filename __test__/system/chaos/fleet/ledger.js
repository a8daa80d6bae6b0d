'use strict';

const { monotonicNow } = require('../../../../harness/wait.js');

/** What the processes have recorded during one phase. See record.js. */
class Ledger {
    #entries = new Map();
    #subscriptions;
    warnings = [];

    /** @param {string[]} subscriptions - the channel of each subscription in the fleet */
    constructor(subscriptions = []) {
        this.#subscriptions = subscriptions;
    }

    /** Records from different processes arrive in any order, so any of them can create an entry. */
    add(member, { type, ...record }) {
        if (type === 'warning') {
            this.warnings.push(record);
            return;
        }
        const { id } = record;
        const entry = this.#entries.get(id) ?? { answered: [], failed: [], id, started: [] };

        if (type === 'sent') {
            Object.assign(entry, record, { sender: member });
        } else {
            entry[type].push({ ...record, member });
        }
        this.#entries.set(id, entry);
    }

    warn(pod, text) {
        this.warnings.push({ at: monotonicNow(), pod, text });
    }

    /**
     * Returns the messages of these kinds, except those whose sender died and can't resend them.
     */
    messages(...kinds) {
        return [...this.#entries.values()].filter(
            ({ kind, sender }) => kinds.includes(kind) && !sender.isDead,
        );
    }

    /**
     * Whether the message arrived intact everywhere it should and, if it's a call, was answered.
     */
    isDelivered({ answered, kind, size, started, to }) {
        if (kind === 'event') {
            const subscribers = this.#subscriptions.filter(channel => channel === to).length;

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
}

exports.Ledger = Ledger;
