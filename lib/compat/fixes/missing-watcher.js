// @ts-check
'use strict';

// Fault:    one process, the watcher, moves the delayed messages of a broker when they are due. If
//           it ends, nobody takes over. A message that falls due without a watcher is never moved.
// Versions: 2.x, which we recognise by the missing `available`.
// Fix:      what 3.x does. Every `watcherCheckDelay`, a queue moves its due messages, and starts an
//           election if there is no watcher.

const { clearInterval, setInterval } = require('node:timers');

const { wrap } = require('../wrap.js');

/** @typedef {import('../adapter.js').QueueAdapter} QueueAdapter */

function apply(/** @type {QueueAdapter} */ adapter) {
    const { queue } = adapter;
    const period = queue.options.watcherCheckDelay;
    /** @type {NodeJS.Timeout | undefined} */
    let timer;
    let isChecking = false;

    const tick = async () => {
        if (!isChecking && adapter.isConnected && !adapter.isClosing) {
            isChecking = true;
            await check(queue).catch(error => adapter.report(error));
            isChecking = false;
        }
    };
    const startTimer = () => {
        timer ??= period > 0 ? setInterval(tick, period).unref() : undefined;
    };

    if (queue.reader) {
        startTimer();
    }
    wrap(queue, 'start', start => () => {
        startTimer();
        return start();
    });
    wrap(queue, 'destroy', destroy => (...args) => {
        clearInterval(timer);
        timer = undefined;
        return destroy(...args);
    });
}

async function check(/** @type {import('../adapter.js').Queue} */ queue) {
    const { key, options, scripts, writer } = queue;

    await writer.eval(scripts.moveDelayed.code, 2, `${key}:delayed`, key, Date.now());
    // A watcher subscribes to this channel, and ignores the message. PUBLISH counts the receivers.
    // Core asks CLIENT LIST instead, whose cost grows with the number of connections.
    if (!queue.watcher && (await writer.publish(`${options.prefix}:delayed:probe`, '')) === 0) {
        await queue.initWatcher();
    }
}

module.exports = { apply, needs: ['initWatcher', 'key', 'scripts', 'start'], onlyCore2: true };
