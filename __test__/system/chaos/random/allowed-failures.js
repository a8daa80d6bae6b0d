'use strict';

// The cases where docs/guarantees.md allows a call to be lost. Each requires a failure in a member
// that could have been holding the call. With `atLeastOnce`, only the stock service cases apply.

/** How long a busy machine may take to deliver a message or detect a closed connection. */
const IN_FLIGHT_MS = 500;
/** How long a sender may take to redeliver a message through another broker. */
const REDELIVERY_MS = 3000;
/** Core keeps using a broker until its heartbeats lapse, and is slow to rediscover it. */
const STOCK_LAG_MS = 8000;
/** A cut longer than this can make a broker's heartbeats lapse. */
const LAPSE_MS = 5000;

const EXITS = ['kill', 'redeploy'];
const OUTAGES = ['kill', 'freeze', 'cut', 'reset'];
const ALL = [...OUTAGES, 'redeploy', 'slow', 'fill', 'drain'];

const around = at => ({ from: at - IN_FLIGHT_MS, to: at + IN_FLIGHT_MS });

/** Returns the allowed failure that explains a lost call, or `undefined` if there isn't one. */
function findAllowedFailure(ledger, call, { hasStock, atLeastOnce }) {
    const hits = (who, kinds, period) => ledger.hits(who, kinds, period);
    const isHit = (who, kinds, period) => hits(who, kinds, period).length > 0;
    const happened = (period, matches) =>
        ledger.events.some(
            event => event.at >= period.from && event.at <= period.to && matches(event),
        );

    // Only the call's last known location matters: in flight, on a broker, or in a handler.
    const [isStarted, isReplied] = [call.started.length > 0, call.reply.length > 0];
    const runs = isReplied ? [] : call.started;
    const stays = (isStarted ? call.reply : call.request).map(write => {
        const to = leftBy(ledger, write) + IN_FLIGHT_MS;
        return { ...write, from: write.at, to };
    });
    const inLists = stays.filter(({ command }) => command !== 'zadd');
    const lastWrites = isStarted && call.rejected.length === 0 ? call.finished : [call];
    const unconfirmed = stays.length === 0 || call.rejected.length > 0 ? lastWrites : [];

    /** Finds faults on any consumer that may have popped the message. */
    const faultsAfterPop = stay => {
        const consumer = isReplied ? call.sender.name : 'service';
        // SIGTERM can lose a message too, if the broker is unresponsive when it's requeued.
        const exits = isHit(stay.who, [...OUTAGES, 'slow'], stay) ? EXITS : ['kill'];
        // A frozen consumer holds the message in its socket buffer beyond `stay`.
        const isFatal = ({ from, to, who }) => isHit(who, ['kill'], { from, to: around(to).to });
        const freezes = hits(consumer, ['freeze'], stay);

        return [
            // Redis can deliver to a killed consumer before it sees the connection close.
            ...hits(consumer, ['kill'], around(stay.at)).filter(({ to }) => to <= stay.at),
            ...hits(consumer, [...exits, 'cut'], stay),
            ...(atLeastOnce || isReplied ? freezes.filter(isFatal) : freezes),
            ...hits(stay.who, ['reset'], stay),
        ];
    };

    /**
     * Finds faults that stopped the service before it could reply. SIGTERM only counts if a broker
     * fault may have delayed the reply.
     */
    const faultsAfterStart = ({ at: from, who }) => {
        const finishedAt = call.finished.find(event => event.who === who)?.at;

        if (!finishedAt) {
            return hits(who, ['kill'], { from, to: Infinity });
        }
        return isHit('broker', [...OUTAGES, 'slow'], around(finishedAt))
            ? hits(who, EXITS, { from, to: finishedAt + REDELIVERY_MS })
            : hits(who, ['kill'], { from, to: finishedAt + IN_FLIGHT_MS });
    };

    const consumerFaults = [...inLists.flatMap(faultsAfterPop), ...runs.flatMap(faultsAfterStart)];
    const crashes = stays.flatMap(stay => hits(stay.who, ['kill'], stay));

    /** When a write may have been in flight. On a slow link, that lasts until the link heals. */
    const inFlightPeriod = (at, who) => {
        const slow = ['broker', who].flatMap(one => hits(one, ['slow'], around(at)));

        return { ...around(at), to: around(Math.max(at, ...slow.map(({ to }) => to))).to };
    };
    const stockRuns = call.finished.filter(({ who }) => who.startsWith('stock'));

    const allowedFailures = {
        'its broker failed': () =>
            !atLeastOnce &&
            (crashes.length > 0 || inLists.some(one => isHit(one.who, OUTAGES, one))),

        'it was written during an outage': () =>
            !atLeastOnce &&
            unconfirmed.some(({ at, who }) =>
                ['broker', who].some(one => isHit(one, OUTAGES, inFlightPeriod(at, who))),
            ),

        'its consumer died or lost its connection': () => !atLeastOnce && consumerFaults.length > 0,

        'the stock service may have taken it during a fault': () =>
            hasStock &&
            !isStarted &&
            inLists.some(one => isHit(one.who, [...OUTAGES, 'drain'], one)),

        // Core removes a lapsed broker's listeners immediately, but its reader keeps popping until
        // TCP recovers.
        'the stock service may have taken it after a lapse': () =>
            hasStock &&
            !isStarted &&
            inLists.some(({ at, who }) =>
                hits(who, ['cut'], { from: at - STOCK_LAG_MS, to: at }).some(
                    ({ ms }) => ms > LAPSE_MS,
                ),
            ),

        'the stock service replied near a fault': () =>
            stockRuns.some(({ at }) =>
                isReplied
                    ? stays.some(one => isHit(one.who, ALL, one))
                    : isHit('broker', ALL, { ...around(at), from: at - STOCK_LAG_MS }),
            ),

        // After a fault, core 2.x may never write to that broker again.
        'the stock service threw an error': () =>
            !isReplied &&
            stockRuns.some(({ at }) => happened(around(at), ({ event }) => event === 'threw')),

        // Core 2.x's manager deletes the queue when a broker leaves or its heartbeats lapse.
        'the stock service deleted its queue': () =>
            !isStarted &&
            stays.some(one =>
                happened(
                    one,
                    ({ event, who, writer }) =>
                        event === 'deleted' && who === one.who && writer.startsWith('stock'),
                ),
            ),
    };

    return Object.keys(allowedFailures).find(name => allowedFailures[name]());
}

/**
 * Returns the latest time at which a message could still have been in its key. Lists are FIFO,
 * so it's gone once a consumer receives a later message. A delayed message stays until its next
 * write.
 */
function leftBy(ledger, { at, command, event, id, who }) {
    const isNext = other => other.event === event && other.who === who && other.at > at;

    if (command === 'zadd') {
        return ledger.message(id)[event].find(isNext)?.at ?? Infinity;
    }
    const { sender } = ledger.message(id);
    const receipts = ledger.events
        .filter(other => isNext(other) && other.command === 'lpush')
        .map(other => ledger.message(other.id))
        .filter(other => other[event].length === 1)
        .filter(other => event === 'request' || other.sender === sender)
        .map(other => other[event === 'request' ? 'started' : 'answered'][0]?.at ?? Infinity);

    return receipts.reduce((a, b) => Math.min(a, b), Infinity);
}

module.exports = { ALL, OUTAGES, around, findAllowedFailure };
