'use strict';

const validate = require('../util/validate.js');
const { Waiter } = require('../native/confirmations.js');
const { isReplyQueue } = require('./packet.js');
const { sendsThroughCore } = require('./placeholder.js');

const SENDS_THROUGH_CORE =
    'the job cannot be confirmed, so it was not sent. Its queue must only use ' +
    'RustUDPClusterManager, without "discoveryOnly" or core\'s "cluster" option';
const BYPASSED =
    'the job cannot be confirmed, though it may still arrive. A stub or wrapper on send() must ' +
    'pass on all four arguments, including the same error handler, and return the result. The ' +
    'queue must use RustUDPClusterManager, without core\'s "cluster" option';

const checkDelay = validate.primitive('number', 'a finite number of milliseconds', Number.isFinite);

/**
 * Implements `manager.sendAndConfirm()`, which is documented in index.d.ts.
 *
 * @type {import('../../index.js').RustUDPClusterManager['sendAndConfirm']}
 */
function sendAndConfirm(queue, to, job, delay) {
    return new Promise((resolve, reject) => {
        checkArguments(queue, to, delay);
        const waiter = new Waiter(reject, id =>
            id ? resolve(id) : reject(new TypeError(BYPASSED)),
        );

        Promise.resolve(queue.send(to, job, delay, reject)).then(id => waiter.onSent(id), reject);
    });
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
    if (sendsThroughCore(queue)) {
        throw new TypeError(SENDS_THROUGH_CORE);
    }
}

exports.sendAndConfirm = sendAndConfirm;
