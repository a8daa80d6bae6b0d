'use strict';

// User code that runs within a wakeup can cause the next one, which Node.js may run without
// returning to the event loop. The fake transport always does, since it wakes us in a microtask.

const { startQueue } = require('./setup.js');

function awaitErrorHandler({ native, queue }) {
    return new Promise(onError => {
        queue.send('Other', {}, 0, onError);
        native.fail([native.sent.at(-1)]);
    });
}

it.each([
    ['publish()', ({ queue }) => queue.publish({})],
    ['queueLength()', ({ queue }) => queue.queueLength()],
    ['flush()', ({ manager }) => manager.flush()],
    ['an error handler', awaitErrorHandler],
])('a loop that awaits %s yields to the event loop', async (_, call) => {
    const context = await startQueue();
    const order = [];

    setImmediate(() => order.push('other work'));
    for (const number of [1, 2]) {
        await call(context);
        order.push(number);
    }
    expect(order).toEqual([1, 'other work', 2]);
});
