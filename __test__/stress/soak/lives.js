'use strict';

const { once } = require('node:events');

const { now } = require('../../../demo/support/clock.js');

/** How a run may end, and how likely each way is. */
const ENDS = { leave: 3, crash: 3, restart: 2, relapse: 2 };

/** A crash of a host is noticed within this time. */
const ANSWER_MS = 2000;

/**
 * Starts and ends one broker again and again. A run may end with `down` (`leave`) or with a crash
 * (`crash`). After a `restart` (with `down`) or a `relapse` (a crash), the broker is soon back.
 *
 * `random` alone decides what happens, and when.
 */
class Lives {
    #broker;
    #deaths;
    #random;
    #signal;
    #times;
    #truth;
    counts = { join: 0, leave: 0, crash: 0, restart: 0, relapse: 0, lost: 0 };

    /**
     * @param {object} broker - a `RealBroker` or a `StandIn`
     * @param {object} world
     * @param {import('./random.js').Random} world.random
     * @param {AbortSignal} world.signal - ends `live`, whether the broker is up or not
     * @param {object} world.times - in ms, least and most: `{ up, away, pause }`
     * @param {import('./truth.js').Truth} world.truth
     * @param {object[]} world.deaths - gets a `{ endpoint, at }` for each crash
     */
    constructor(broker, { random, signal, times, truth, deaths }) {
        this.#broker = broker;
        this.#random = random;
        this.#signal = signal;
        this.#times = times;
        this.#truth = truth;
        this.#deaths = deaths;
    }

    /** Resolves when `signal` has ended it. A broker that is up then does not announce `down`. */
    async live() {
        await this.#sleep(this.#random.between(0, this.#times.away[1]));
        while (!this.#signal.aborted) {
            const up = this.#random.between(...this.#times.up);
            const end = this.#random.choose(ENDS);
            const away = this.#random.between(
                ...this.#times[end === 'leave' || end === 'crash' ? 'away' : 'pause'],
            );
            await this.#run(up, end);
            await this.#sleep(away);
        }
    }

    async #run(up, end) {
        const run = { endpoint: this.#broker.endpoint };
        const over = new AbortController();

        // A crash of its host before that does not count for this run.
        await this.#broker.ready();
        const lost = this.#lost(run, over.signal);

        try {
            run.id = await this.#broker.join();
            this.#done('join', run);
            const fate = await Promise.race([this.#sleep(up), lost]);
            if (fate !== 'lost' && !this.#signal.aborted) {
                await this.#end(end, run);
            }
        } catch (error) {
            // An error is expected if its host has just crashed.
            if ((await Promise.race([lost, this.#sleep(ANSWER_MS)])) !== 'lost') {
                this.#truth.complain(`${this.#broker.endpoint}: ${error.message}`);
            }
        } finally {
            over.abort();
        }
    }

    /** Resolves with `lost` when the broker's host crashes during the run. */
    #lost(run, signal) {
        const { host } = this.#broker;
        if (!host) {
            return new Promise(() => {});
        }
        return once(host, 'lost', { signal }).then(
            ([at]) => {
                this.counts.lost += 1;
                this.#truth.done('crash', { ...run, at });
                return 'lost';
            },
            () => {},
        );
    }

    async #end(end, run) {
        this.counts[end] += 1;
        if (end === 'leave' || end === 'restart') {
            await this.#broker.leave();
            this.#done('leave', run);
            await this.#broker.stop();
        } else {
            const death = { endpoint: run.endpoint, at: now() };
            this.#deaths.push(death);
            await this.#broker.crash();
            this.#done('crash', run);
        }
    }

    #done(what, run) {
        this.counts.join += what === 'join';
        this.#truth.done(what, { ...run, at: now() });
    }

    /** Resolves early, without an error, when `signal` is aborted. */
    async #sleep(duration) {
        if (this.#signal.aborted) {
            return undefined;
        }
        return new Promise(resolve => {
            const wake = () => {
                clearTimeout(timer);
                this.#signal.removeEventListener('abort', wake);
                resolve();
            };
            const timer = setTimeout(wake, duration);
            this.#signal.addEventListener('abort', wake);
        });
    }
}

exports.Lives = Lives;
