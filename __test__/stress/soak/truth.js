'use strict';

/** Events are judged this much later. By then, everything that matters for them is known. */
const SETTLED_MS = 1500;

/** All managers have to know a new broker within this time. */
const JOIN_MS = 1000;

/** Managers have to remove a broker within this time after `down`, or after its deadline. */
const PROMPT_MS = 100;

/**
 * This process may read an announcement later than a manager does. So a removal may seem to be
 * early, by this time and the slack. The limit is less than a second, which is the effect of one
 * lost heartbeat.
 */
const EARLY_MS = 150;
const MAX_EARLY_MS = 700;

/** How many faults are kept. */
const FAULTS = 200;

/** How many runs of an endpoint are remembered. */
const RUNS = 8;

/**
 * Knows the real state of the fleet: from all announcements, and from what the test did to brokers.
 * Finds each difference in what the managers report.
 *
 * A *run* is a broker from its start to its end: one guid at one endpoint.
 */
class Truth {
    #early;
    #interval;
    #onFault;
    #slack;
    #members = new Map();
    /** The runs at each endpoint, the latest last. */
    #runs = new Map();
    #waiting = [];

    /** The first faults, as lines. */
    faults = [];
    faultCount = 0;
    /** The delays of all changes, in ms. */
    delays = { join: [], leave: [], evict: [], restart: [], gap: [] };
    checked = 0;

    /**
     * @param {object} settings
     * @param {number} settings.interval - between two announcements, in ms
     * @param {number} settings.slack - by how many ms a busy machine may delay everything
     * @param {(line: string) => void} [settings.onFault] - gets each fault as soon as it is found
     */
    constructor({ interval, slack, onFault = () => {} }) {
        this.#interval = interval;
        this.#slack = slack;
        this.#early = Math.min(EARLY_MS + slack, MAX_EARLY_MS);
        this.#onFault = onFault;
    }

    /**
     * A manager listens from now on. It replaces an earlier one with the same name.
     *
     * @param {string} name
     * @param {object} how
     * @param {number} how.at - since when
     * @param {number} how.correction - its `aliveTimeoutCorrection`
     * @param {string} [how.only] - the one announcement name that it accepts
     */
    addMember(name, { at, correction, only }) {
        this.#members.set(name, { name, since: at, correction, only, view: new Map() });
    }

    /** An announcement was heard. */
    heard({ name, id, kind, endpoint, at }) {
        let run = this.#find(endpoint, id);
        if (run?.deadAt !== undefined && at > run.deadAt + PROMPT_MS) {
            this.#fault(`${endpoint} ${id} says ${kind} after its end`);
        }
        if (kind === 'down') {
            if (run) {
                // It is sent several times.
                run.downAt ??= at;
            }
            return;
        }
        if (!run) {
            run = { id, name, firstUp: at, lastUp: at };
            this.#remember(endpoint, run);
        }
        if (run.downAt !== undefined) {
            this.#fault(`${endpoint} ${id} says up after its down`);
        }
        this.#noteGap(endpoint, run, at);
        run.lastUp = at;
    }

    /** The test has started, stopped or killed a broker. The announcements must fit to that. */
    done(what, { endpoint, id, at }) {
        if (what === 'crash') {
            const run = this.#find(endpoint, id);
            if (run) {
                run.deadAt = at;
            }
            return;
        }
        this.#later(at, () => {
            const run = this.#find(endpoint, id);
            if (what === 'join' ? !run : run?.downAt === undefined) {
                this.#fault(`${what} of ${endpoint} ${id} was never heard`);
            }
        });
    }

    /** A manager emitted an event. */
    emitted(name, { event, endpoint, id, type, at }) {
        const member = this.#members.get(name);
        this.#later(at, () => this.#judge(member, { event, endpoint, id, type, at }));
    }

    /** The `servers` of a manager were read: endpoints and guids. */
    seen(name, { at, servers }) {
        const member = this.#members.get(name);
        this.#later(at, () => this.#compare(member, at, new Map(servers)));
    }

    /** Adds a fault that another part of the test has found. */
    complain(line) {
        this.#fault(line);
    }

    /** Judges what is old enough by now. */
    settle(now) {
        const due = this.#waiting.findIndex(({ at }) => at > now - SETTLED_MS);
        const ready = this.#waiting.splice(0, due < 0 ? this.#waiting.length : due);
        ready.forEach(({ judge }) => judge());
    }

    #later(at, judge) {
        const place = this.#waiting.findLastIndex(other => other.at <= at);
        this.#waiting.splice(place + 1, 0, { at, judge });
    }

    #judge(member, { event, endpoint, id, type, at }) {
        const run = this.#find(endpoint, id);
        const who = `${member.name}: ${event} of ${endpoint} ${id}`;
        const known = member.view.get(endpoint);

        if (!run) {
            return this.#fault(`${who}, which was never announced`);
        }
        if (member.only !== undefined && member.only !== run.name) {
            return this.#fault(`${who}, although it is called ${run.name}`);
        }
        if (event === 'remove') {
            member.view.delete(endpoint);
            if (known !== id) {
                this.#fault(`${who}, which it knew as ${known}`);
            }
            return type === 'down'
                ? this.#judgeLeave(who, run, at)
                : this.#judgeEviction(who, member, run, at);
        }
        member.view.set(endpoint, id);
        if ((event === 'add') !== (known === undefined)) {
            this.#fault(`${who}, which it knew as ${known}`);
        }
        const since = Math.max(run.firstUp, member.since);
        this.#time(event === 'add' ? 'join' : 'restart', who, at - since, JOIN_MS);
    }

    #judgeLeave(who, run, at) {
        if (run.downAt === undefined) {
            return this.#fault(`${who}, which never said down`);
        }
        this.#time('leave', who, at - run.downAt, PROMPT_MS);
    }

    #judgeEviction(who, member, run, at) {
        const late = at - this.#deadline(member, run);
        if (run.downAt !== undefined) {
            return this.#fault(`${who} as silent, which said down`);
        }
        if (late < -this.#early) {
            return this.#fault(`${who}, ${Math.round(-late)} ms before its deadline`);
        }
        this.#time('evict', who, late, PROMPT_MS);
    }

    /** Checks at each endpoint that the manager has a guid that is allowed at this moment. */
    #compare(member, at, servers) {
        this.checked += 1;
        for (const [endpoint, runs] of this.#runs) {
            const past = runs.filter(run => run.firstUp <= at + this.#early);
            const allowed = this.#allowed(member, past, at);
            const has = servers.get(endpoint);

            servers.delete(endpoint);
            if (!allowed.has(has)) {
                const wanted = [...allowed].join(' or ');
                this.#fault(`${member.name}: has ${has} at ${endpoint} and not ${wanted}`);
            }
        }
        for (const [endpoint, id] of servers) {
            this.#fault(`${member.name}: has ${id} at ${endpoint}, which was never announced`);
        }
    }

    /** The guids that a manager may have at an endpoint; `undefined` is none. */
    #allowed(member, runs, at) {
        const run = runs.at(-1);
        if (!run || (member.only !== undefined && member.only !== run.name)) {
            return new Set([undefined]);
        }
        const goneAt = run.downAt ?? this.#deadline(member, run);
        if (at > goneAt + PROMPT_MS + this.#slack) {
            return new Set([undefined]);
        }
        if (at > goneAt - this.#early) {
            return new Set([undefined, run.id]);
        }
        if (at > Math.max(run.firstUp, member.since) + JOIN_MS + this.#slack) {
            return new Set([run.id]);
        }
        return new Set([undefined, run.id, runs.at(-2)?.id]);
    }

    #deadline(member, run) {
        return run.lastUp + this.#interval + member.correction + 1;
    }

    #noteGap(endpoint, run, at) {
        if (at > run.lastUp) {
            const more = at - run.lastUp - this.#interval;
            this.#time('gap', `${endpoint} ${run.id}: pause between announcements`, more, JOIN_MS);
        }
    }

    #time(what, who, delay, limit) {
        this.delays[what].push(delay);
        if (delay > limit + this.#slack) {
            this.#fault(`${who}: ${Math.round(delay)} ms late`);
        }
    }

    #find(endpoint, id) {
        return this.#runs.get(endpoint)?.find(run => run.id === id);
    }

    #remember(endpoint, run) {
        const runs = this.#runs.get(endpoint) ?? [];
        runs.push(run);
        this.#runs.set(endpoint, runs.slice(-RUNS));
    }

    #fault(line) {
        this.faultCount += 1;
        if (this.faults.length < FAULTS) {
            this.faults.push(line);
            this.#onFault(line);
        }
    }
}

module.exports = { JOIN_MS, PROMPT_MS, SETTLED_MS, Truth };
