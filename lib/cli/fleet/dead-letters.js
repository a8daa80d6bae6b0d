'use strict';

// Reads and requeues dead letters. They're stored as unmodified packets in a list, with the newest
// on the left.

const { decode } = require('../../queue/packet.js');
const { distinct } = require('./broker.js');
const { Connection, LUA_CALL } = require('./connection.js');
const { DEAD_SUFFIX } = require('./keys.js');
const { Observer } = require('./observer.js');
const { error } = require('./problems.js');

/**
 * How deeply a dead letter can be nested before we show it as undecodable. `JSON.parse` takes any
 * depth, but `JSON.stringify` runs out of stack after a few thousand levels.
 */
const MAX_DEPTH = 1000;

/** One round trip handles at most this many dead letters, and stops once it has this many bytes. */
const [PAGE_LETTERS, PAGE_BYTES] = [100, 1_000_000];

/** Returns a page of dead letters, starting at the negative index in ARGV[1]. */
const READ = `${LUA_CALL}
local page, room = {}, ${PAGE_BYTES}
for index = ARGV[1], math.min(ARGV[1] + ${PAGE_LETTERS}, 0) - 1 do
  local letter = room > 0 and call('LRANGE', KEYS[1], index, index)[1]
  if not letter then
    break
  end
  page[#page + 1], room = letter, room - #letter
end
return page`;

/**
 * Requeues up to ARGV[1] dead letters: the one in ARGV[2], or the oldest by default. Returns how
 * many it found.
 */
const REQUEUE = `${LUA_CALL}
local dead, queue, missing = unpack(KEYS)
local moved, room = 0, ${PAGE_BYTES}
while moved < tonumber(ARGV[1]) and room > 0 do
  local letter = ARGV[2] or call('LINDEX', dead, -1)
  if not letter or not call('LPOS', dead, letter, 'RANK', -1) then
    break
  end
  -- This no-op write lets the rest of the script run even if Redis is full.
  call('LREM', missing, 0, '')
  -- Push before removing, since the push can fail and Redis doesn't roll back.
  call('LPUSH', queue, letter)
  moved, room = moved + call('LREM', dead, -1, letter), room - #letter
end
return moved`;

/** One queue's dead letters on one broker. Any that arrive after `length` was read are ignored. */
class DeadLetterList {
    #connection;
    #keys;

    /**
     * @param {Connection} connection
     * @param {string} key - the queue's key
     * @param {number} length
     */
    constructor(connection, key, length) {
        this.#connection = connection;
        this.#keys = [key + DEAD_SUFFIX, key, `${key}${DEAD_SUFFIX}:missing`];
        this.length = length;
    }

    /**
     * Yields the dead letters, newest first. We index from the right, so pushing a new one doesn't
     * shift the rest. Each can be megabytes in size, so without scripts, we read one at a time.
     *
     * @returns {AsyncGenerator<Buffer>}
     */
    async *read() {
        const [connection, [key]] = [this.#connection, this.#keys];
        let allowsScripts = true;

        for (let index = -this.length; index < 0;) {
            /** @type {Buffer[] | undefined} */
            const page = allowsScripts
                ? await connection
                      .buffers('EVAL', READ, 1, key, index)
                      .catch(fault => (fault.isReply ? undefined : Promise.reject(fault)))
                : undefined;

            allowsScripts = page !== undefined;
            yield* page ?? (await connection.buffers('LRANGE', key, index, index));
            index += page?.length || 1;
        }
    }

    /** Requeues all dead letters, or just those with this ID. Yields the number moved per step. */
    async *requeue(/** @type {string | undefined} */ id) {
        if (id === undefined) {
            for (let rest = this.length, moved = 1; rest > 0 && moved > 0; rest -= moved) {
                moved = await this.#move(Math.min(rest, PAGE_LETTERS));
                yield moved;
            }
            return;
        }
        const matches = [];

        // Find them all first, since removing one can shift an identical copy.
        for await (const letter of this.read()) {
            if (idOf(letter) === id) {
                matches.push(letter);
            }
        }
        for (const letter of matches) {
            yield await this.#move(1, letter);
        }
    }

    /** @returns {Promise<number>} */
    #move(/** @type {number} */ count, /** @type {Buffer[]} */ ...letter) {
        return this.#connection.execute('EVAL', REQUEUE, 3, ...this.#keys, count, ...letter);
    }
}

/** @returns {Omit<import('./types.js').DeadLetter, 'queue' | 'broker'>} */
function describe(/** @type {Buffer} */ packet) {
    try {
        const { from, id, message } = decode(packet.toString());

        checkDepth([from, id, message]);
        return { bytes: packet.length, id, from, message };
    } catch (cause) {
        return { bytes: packet.length, error: String(cause), base64: packet.toString('base64') };
    }
}

/** Goes level by level, since recursion would overflow the stack too. */
function checkDepth(/** @type {any[]} */ values) {
    for (let depth = 0, level = values; level.length > 0; depth++) {
        if (depth > MAX_DEPTH) {
            throw new RangeError(`the packet is nested more than ${MAX_DEPTH} levels deep`);
        }
        level = level.flatMap(value =>
            value && typeof value === 'object' ? Object.values(value) : [],
        );
    }
}

function idOf(/** @type {Buffer} */ packet) {
    try {
        return decode(packet.toString()).id;
    } catch {
        return undefined;
    }
}

/**
 * Visits the dead letters of `settings.queue` (or every queue), one broker at a time.
 *
 * @param {import('../options.js').Settings} settings
 * @param {(list: DeadLetterList, place: { queue: string, broker: string }) => Promise<void>} visit
 * @returns the number of brokers `asked`, the `total` number of dead letters and any `problems`.
 *     `unknown` explains why the result may be incomplete
 */
async function visitDeadLetters(settings, visit) {
    const observer = new Observer({ ...settings, isEager: true }).on('log', console.error);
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
            // Another host may have taken over this address, so don't send it the password.
            if (removed) {
                throw new Error(`is no longer ${removed === 'unlisted' ? 'listed' : 'announced'}`);
            }
            connection = await Connection.open(endpoint, access);
            const { execute } = connection;
            const lengths = await Promise.all(keys.map(key => execute('LLEN', key + DEAD_SUFFIX)));

            for (const [at, key] of keys.entries()) {
                const length = lengths[at];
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
