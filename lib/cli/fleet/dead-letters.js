'use strict';

// Reads, requeues and discards dead letters. They're stored as unmodified packets in a list, with
// the newest on the left. A reason must never keep its dead letter from being removed, so the
// scripts don't declare that key, and ignore its errors.

const { decode } = require('../../queue/packet.js');
const { distinct } = require('./broker.js');
const { Connection, LUA_CALL } = require('./connection.js');
const { DEAD_SUFFIX, REASONS_SUFFIX } = require('./keys.js');
const { Observer } = require('./observer.js');
const { error } = require('./problems.js');
const { ifRejected, readReasons } = require('./reasons.js');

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
 * Removes up to ARGV[2] dead letters: the one in ARGV[3], or the oldest by default. They go to the
 * queue in KEYS[3], if there is one. ARGV[1] has their reasons. Returns how many it found.
 */
const REMOVE = `${LUA_CALL}
local dead, missing, queue = unpack(KEYS)
local moved, room = 0, ${PAGE_BYTES}
while moved < tonumber(ARGV[2]) and room > 0 do
  local letter = ARGV[3] or call('LINDEX', dead, -1)
  if not letter or not call('LPOS', dead, letter, 'RANK', -1) then
    break
  end
  if queue then
    -- This no-op write lets the rest of the script run even if Redis is full.
    call('LREM', missing, 0, '')
    -- Push before removing, since the push can fail and Redis doesn't roll back.
    call('LPUSH', queue, letter)
  end
  moved, room = moved + call('LREM', dead, -1, letter), room - #letter
  redis.pcall('HDEL', ARGV[1], redis.sha1hex(letter))
end
return moved`;

/**
 * Deletes the oldest ARGV[2] dead letters, and returns how many it found. It takes a single step, so
 * that another consumer of the list can't bring newer ones into range. If any are left, a service
 * has just added them, and its sweep deletes the others' reasons from ARGV[1].
 */
const DISCARD_OLDEST = `${LUA_CALL}
local length = call('LLEN', KEYS[1])
local count = math.min(length, ARGV[2])
call('LTRIM', KEYS[1], 0, -count - 1)
if count == length and redis.pcall('TYPE', ARGV[1]).ok == 'hash' then
  redis.pcall('UNLINK', ARGV[1])
end
return count`;

/** One queue's dead letters on one broker. Any that arrive after `length` was read are ignored. */
class DeadLetterList {
    #connection;
    #key;

    /**
     * @param {Connection} connection
     * @param {string} key - the queue's key
     * @param {number} length
     */
    constructor(connection, key, length) {
        this.#connection = connection;
        this.#key = key;
        this.length = length;
    }

    async hasReasons() {
        const count = () => this.#connection.execute('HLEN', this.#key + REASONS_SUFFIX);

        return this.length > 0 && (await count().catch(ifRejected(0))) > 0;
    }

    /** Yields the dead letters with their reasons, newest first. */
    async *read() {
        for await (const page of this.#pages()) {
            const reasons = await readReasons(this.#connection, this.#key, page);

            yield* page.map((packet, at) => ({ packet, reason: reasons[at] }));
        }
    }

    /** Requeues all dead letters, or just those with this ID. Yields the number moved per step. */
    async *requeue(/** @type {string | undefined} */ id) {
        if (id !== undefined) {
            yield* this.#removeById(id, [this.#key]);
            return;
        }
        for (let rest = this.length, moved = 1; rest > 0 && moved > 0; rest -= moved) {
            moved = await this.#remove([this.#key], Math.min(rest, PAGE_LETTERS));
            yield moved;
        }
    }

    /** Like `requeue`, but deletes them. @returns {AsyncGenerator<number>} */
    async *discard(/** @type {string | undefined} */ id) {
        const [dead, reasons] = [this.#key + DEAD_SUFFIX, this.#key + REASONS_SUFFIX];

        if (id !== undefined) {
            yield* this.#removeById(id, []);
        } else {
            yield await this.#connection.execute(
                'EVAL',
                DISCARD_OLDEST,
                1,
                dead,
                reasons,
                this.length,
            );
        }
    }

    /**
     * We index from the right, so pushing a new dead letter doesn't shift the rest. Each can be
     * megabytes in size, so without scripts, we read one at a time.
     *
     * @returns {AsyncGenerator<Buffer[]>}
     */
    async *#pages() {
        const [{ buffers }, key] = [this.#connection, this.#key + DEAD_SUFFIX];
        let allowsScripts = true;

        for (let index = -this.length; index < 0;) {
            /** @type {Buffer[] | undefined} */
            let page = allowsScripts
                ? await buffers('EVAL', READ, 1, key, index).catch(ifRejected(undefined))
                : undefined;

            allowsScripts = page !== undefined;
            page ??= /** @type {Buffer[]} */ (await buffers('LRANGE', key, index, index));
            if (page.length > 0) {
                yield page;
            }
            index += page.length || 1;
        }
    }

    async *#removeById(/** @type {string} */ id, /** @type {string[]} */ destination) {
        const matches = [];

        // Find them all first, since removing one can shift an identical copy.
        for await (const page of this.#pages()) {
            matches.push(...page.filter(letter => idOf(letter) === id));
        }
        for (const letter of matches) {
            yield await this.#remove(destination, 1, letter);
        }
    }

    /**
     * @param {string[]} destination - the queue's key, or nothing to delete them
     * @param {number} count
     * @param {Buffer[]} letter
     * @returns {Promise<number>}
     */
    #remove(destination, count, ...letter) {
        const dead = this.#key + DEAD_SUFFIX;
        const keys = [dead, `${dead}:missing`, ...destination];
        const args = [this.#key + REASONS_SUFFIX, count, ...letter];

        return this.#connection.execute('EVAL', REMOVE, keys.length, ...keys, ...args);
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
 * @param {{ isExact?: boolean }} [options] - `isExact` never takes `Mail` for `imq-job:Mail`
 * @returns the number of brokers `asked`, the `total` number of dead letters and any `problems`.
 *     `unknown` explains why the result may be incomplete
 */
async function visitDeadLetters(settings, visit, { isExact = false } = {}) {
    const observer = new Observer({ ...settings, isEager: true }).on('log', console.error);
    const { access, queue } = settings;
    const { fleet } = observer;

    await observer.discover(settings);
    const unknown = new Set((await observer.count()).unknown);
    const keysOf = (/** @type {string} */ name) =>
        isExact ? [fleet.keyOf(name)] : observer.keysOf(name);
    const keys = queue === undefined ? fleet.queues : keysOf(queue);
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
    const similar = !isFound && observer.keysOf(queue).find(key => fleet.queues.includes(key));
    const hint = similar ? `Did you mean ${similar}?` : 'Run `queues` to list them';
    const problems = isFound ? [] : [error('unknownQueue', `No queue has that name. ${hint}`)];

    return { asked, problems, total, unknown: [...unknown] };
}

module.exports = { describe, visitDeadLetters };
