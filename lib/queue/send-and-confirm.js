'use strict';

const validate = require('../util/validate.js');
const { Waiter } = require('../transport/confirmations.js');
const { isReplyQueue } = require('./packet.js');
const { bypassesTransport } = require('./placeholder.js');

const BYPASSES_TRANSPORT =
    'the job cannot be confirmed, so it was not sent. Either destroy() was called on its queue, ' +
    "or core delivers that queue's messages. The queue must only use RustUDPClusterManager, " +
    'without "discoveryOnly" or core\'s "cluster" option';

const checkDelay = validate.primitive('number', 'a finite number of milliseconds', Number.isFinite);

/**
 * Implements `manager.sendAndConfirm()`, which is documented in index.d.ts.
 *
 * @type {import('../../index.js').RustUDPClusterManager['sendAndConfirm']}
 */
function sendAndConfirm(queue, to, job, delay) {
    checkArguments(queue, to, delay);
    const waiter = new Waiter();

    // An `await` or a closure in this function could keep `job` in memory while the call waits.
    try {
        waiter.watch(queue.send(to, job, delay, waiter.onError));
    } catch (error) {
        waiter.onError(error);
    }
    return waiter.promise;
}

/**
 * `queue` is `any` because JavaScript callers can pass anything.
 *
 * @type {(queue: any, to: string, delay: unknown) => void}
 */
function checkArguments(queue, to, delay) {
    validate.methods(queue, 'the queue', ['send']);
    if (typeof to !== 'string' || to === '') {
        throw new TypeError(validate.mismatch('the destination', "a queue's name", to));
    }
    // Calls and replies have delivery rules of their own.
    if (isReplyQueue(to) || isReplyQueue(queue.name)) {
        const label = isReplyQueue(to) ? 'the destination' : 'the queue';

        throw new TypeError(`${label} must not be an rpc reply queue (NAME-NUMBER:client)`);
    }
    checkDelay(delay ?? 0, 'the delay');
    // Check this in advance, because core's `send()` may never settle while its Redis is down.
    if (bypassesTransport(queue)) {
        throw new TypeError(BYPASSES_TRANSPORT);
    }
}

exports.sendAndConfirm = sendAndConfirm;
