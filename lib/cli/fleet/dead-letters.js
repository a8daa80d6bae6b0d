// @ts-check
'use strict';

// Reads and moves dead letters. A dead letter is an unchanged packet in a list, with the newest on
// the left.

const { decode } = require('../../queue/packet.js');
const { distinct } = require('./broker.js');
const { Connection, LUA_CALL } = require('./connection.js');
const { DEAD_SUFFIX } = require('./keys.js');
const { Observer } = require('./observer.js');
const { error } = require('./problems.js');

/** Requeues the dead letter ARGV[1], or else the oldest. Returns 0 if that dead letter is gone. */
const REQUEUE = `${LUA_CALL}
local dead, queue, missing = unpack(KEYS)
local letter = ARGV[1] or call('LINDEX', dead, -1)
if not letter or not call('LPOS', dead, letter, 'RANK', -1) then
  return 0
end
-- A full Redis refuses to add data, except in a script that has already run a write command.
call('LREM', missing, 0, '')
-- The push comes first: it may fail, and Redis undoes nothing.
call('LPUSH', queue, letter)
return call('LREM', dead, -1, letter)`;

/**
 * The dead letters of one queue on one broker. Dead letters that arrive after `length` was read are
 * left alone. Each round trip handles one dead letter, because it may be megabytes long.
 */
class DeadLetterList {
    #connection;
    #keys;

    /**
     * @param {Connection} connection
     * @param {string} key - the key of the queue
     * @param {number} length
     */
    constructor(connection, key, length) {
        this.#connection = connection;
        this.#keys = [key + DEAD_SUFFIX, key, `${key}${DEAD_SUFFIX}:missing`];
        this.length = length;
    }

    /**
     * Yields the dead letters, newest first. Positions count from the right, so a push, or the
     * removal of a yielded dead letter, does not shift the rest.
     *
     * @returns {AsyncGenerator<Buffer>}
     */
    async *read() {
        for (let index = -this.length; index < 0; index++) {
            yield* await this.#connection.range(this.#keys[0], index, index);
        }
    }

    /**
     * Requeues all dead letters, or only the dead letters with this id. Yields how many each step
     * has moved.
     */
    async *requeue(/** @type {string | undefined} */ id) {
        if (id === undefined) {
            for (let rest = this.length; rest > 0; rest--) {
                yield await this.#move();
            }
            return;
        }
        for await (const letter of this.read()) {
            if (describe(letter).id === id) {
                yield await this.#move(letter);
            }
        }
    }

    /** @returns {Promise<number>} */
    #move(/** @type {Buffer[]} */ ...letter) {
        return this.#connection.execute('EVAL', REQUEUE, 3, ...this.#keys, ...letter);
    }
}

/** @returns {Omit<import('./types.js').DeadLetter, 'queue' | 'broker'>} */
function describe(/** @type {Buffer} */ packet) {
    try {
        const { from, id, message } = decode(packet.toString());
        return { bytes: packet.length, id, from, message };
    } catch (cause) {
        return { bytes: packet.length, error: String(cause), base64: packet.toString('base64') };
    }
}

/**
 * Visits the dead letters of `settings.queue`, or of all queues, on one broker after the other.
 *
 * @param {import('../options.js').Settings} settings
 * @param {(list: DeadLetterList, place: { queue: string, broker: string }) => Promise<void>} visit
 * @returns the number of brokers that were `asked`, and of their dead letters. `unknown` says why
 *     the result may be incomplete
 */
async function visitDeadLetters(settings, visit) {
    const observer = new Observer({ ...settings, isEager: true }).on('notice', console.error);
    const { access, queue } = settings;
    const { fleet } = observer;

    await observer.discover(settings);
    const unknown = new Set((await observer.count()).unknown);
    const keys = queue === undefined ? fleet.queues : observer.keysOf(queue);
    let [asked, total] = [0, 0];

    for (const { address, endpoint, reading, removed } of distinct([...fleet.brokers.values()])) {
        const staged = [...(reading.found?.staged ?? [])];
        let connection;

        if (staged.some(key => key.endsWith(DEAD_SUFFIX))) {
            unknown.add(`${address} has dead letters staged by a drain`);
        }
        try {
            // A stranger may have the address of a removed broker by now, and must not get the
            // password.
            if (removed) {
                throw new Error(`is no longer ${removed === 'unlisted' ? 'listed' : 'announced'}`);
            }
            connection = await Connection.open(endpoint, access);
            for (const key of keys) {
                const length = await connection.execute('LLEN', key + DEAD_SUFFIX);
                const place = { queue: fleet.nameOf(key), broker: address };

                total += length;
                await visit(new DeadLetterList(connection, key, length), place);
            }
            asked += 1;
        } catch (/** @type {any} */ fault) {
            unknown.add(`${address} ${fault.message}`);
        } finally {
            connection?.close();
        }
    }
    const isFound =
        queue === undefined || total > 0 || keys.some(key => fleet.queues.includes(key));
    const problems = isFound
        ? []
        : [error('unknownQueue', 'No queue has that name. Run `queues` to list them')];

    return { asked, problems, total, unknown: [...unknown] };
}

module.exports = { describe, visitDeadLetters };
