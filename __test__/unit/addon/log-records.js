'use strict';

const { subscribe, unsubscribe } = require('node:diagnostics_channel');
const { EventEmitter, once } = require('node:events');

const CHANNEL = 'imqueue-udp-cluster:log';

/** Collects this process's log records, so that tests can check codes instead of wording. */
class LogRecords {
    #all = [];
    #emitter = new EventEmitter();
    #receive = record => {
        // The channel is process-wide, so an earlier spec's managers can still log to it. We can
        // tell their records apart because Jest gives each spec its own `Object`.
        if (record instanceof Object) {
            this.#all.push(record);
            this.#emitter.emit(record.code);
        }
    };

    constructor() {
        subscribe(CHANNEL, this.#receive);
    }

    /** Returns the codes logged so far at this level. */
    codes(level) {
        return this.#all.filter(record => record.level === level).map(({ code }) => code);
    }

    /** Resolves the next time this code is logged. */
    next(code) {
        return once(this.#emitter, code);
    }

    close() {
        unsubscribe(CHANNEL, this.#receive);
    }
}

module.exports = { LogRecords };
