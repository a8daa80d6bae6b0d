'use strict';

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

const { TurnQuota } = require('./turn-quota.js');

const EVENTS_PER_BATCH = 64;

/** Events aren't queued in Redis, so they have no source. */
const NO_SOURCE = { emptyAt: Infinity, endpoint: '' };

/**
 * Passes a transport's events to their subscribers.
 *
 * It runs in an immediate of its own, so that its quota only times event handlers, and not the code
 * that awaits the transport's other notifications.
 */
class EventPump {
    #isScheduled = false;
    #native;
    #quota = new TurnQuota('events');
    #receivers;

    /**
     * @param {import('../../binding.js').Transport} native
     * @param {Map<number, import('../native/types.js').Receiver>} receivers - by ID
     */
    constructor(native, receivers) {
        this.#native = native;
        this.#receivers = receivers;
    }

    /** Delivers the waiting events, over as many turns as it takes. */
    schedule() {
        if (!this.#isScheduled) {
            this.#isScheduled = true;
            setImmediate(this.#run);
        }
    }

    #run = () => {
        this.#isScheduled = false;
        if (this.#quota.run(this.#deliverBatch)) {
            this.schedule();
        }
    };

    /** Returns whether more events may be waiting. */
    #deliverBatch = () => {
        const elements = this.#native.takeEvents(EVENTS_PER_BATCH);

        for (let index = 0; index < elements.length; index += 2) {
            const receiver = this.#receivers.get(/** @type {number} */ (elements[index]));

            receiver?.receive(/** @type {string} */ (elements[index + 1]), NO_SOURCE, 0);
        }
        return elements.length === 2 * EVENTS_PER_BATCH;
    };
}

exports.EventPump = EventPump;
