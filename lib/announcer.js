// @ts-check
'use strict';

const { ThrottledLogger } = require('./logger.js');
const { readAnnouncerOptions } = require('./options.js');
const { endpointOf } = require('./server.js');

/** Announces one Redis. Its public side is documented in index.d.ts. */
class Announcer {
    #bridge;
    #logger;
    /** @type {import('../binding.js').Announcer | undefined} */
    #native;
    #referenced = true;
    #settings;
    /** @type {ReturnType<typeof deferred> | undefined} */
    #started;
    /** True until the first announcement is sent, or fails. */
    #starting = false;
    /** @type {ReturnType<typeof deferred> | undefined} */
    #stopped;
    /** Whether `start` was called after the last `stop`. */
    #wanted = false;

    /**
     * @param {import('./native/bridge.js').NativeBridge} bridge
     * @param {import('../index.js').AnnouncerOptions} options
     */
    constructor(bridge, options) {
        const { logger, settings, warnings } = readAnnouncerOptions(options);

        this.#bridge = bridge;
        this.#logger = new ThrottledLogger(logger, `Announcer ${endpointOf(settings)}`);
        this.#settings = settings;
        warnings.forEach(warning => this.#logger.write('warn', 'option', warning));
    }

    get host() {
        return this.#settings.host;
    }

    get id() {
        return this.#settings.id;
    }

    get name() {
        return this.#settings.name;
    }

    get port() {
        return this.#settings.port;
    }

    async start() {
        this.#wanted = true;
        if (this.#stopped) {
            await this.#stopped.promise;
        }
        if (this.#wanted && !this.#native) {
            this.#launch();
        }
        await this.#started?.promise;
        return this;
    }

    async stop() {
        this.#wanted = false;
        if (this.#native && !this.#stopped) {
            this.#stopped = deferred();
            this.#native.stop();
            this.#updateRef();
        }
        await this.#stopped?.promise;
    }

    abort() {
        this.#wanted = false;
        if (this.#native) {
            this.#close();
        }
    }

    async [Symbol.asyncDispose]() {
        await this.stop();
    }

    ref() {
        this.#referenced = true;
        this.#updateRef();
        return this;
    }

    unref() {
        this.#referenced = false;
        this.#updateRef();
        return this;
    }

    /** One call fetches all events, so there are never more. */
    fetchEvents() {
        this.#native?.takeEvents((level, code, message) => {
            this.#logger.write(level, code, message);
            if (code === 'stopped') {
                this.#close();
            } else if (code !== 'keys') {
                // The first announcement is sent, or has failed. Both end `start`.
                this.#starting = false;
                this.#started?.resolve();
                this.#updateRef();
            }
        });
        return false;
    }

    #launch() {
        const options = { ...this.#settings, destinations: [...this.#settings.destinations] };

        this.#native = this.#bridge.add(
            this,
            (binding, native) => new binding.Announcer(native, options),
        );
        this.#started = deferred();
        this.#starting = true;
        this.#updateRef();
    }

    /** `start` and `stop` keep the process alive until they resolve, also after `unref`. */
    #updateRef() {
        if (this.#referenced || this.#starting || this.#stopped) {
            this.#bridge.ref(this);
        } else {
            this.#bridge.unref(this);
        }
    }

    #close() {
        this.#native?.close();
        this.#native = undefined;
        this.#bridge.remove(this);
        this.#starting = false;
        this.#started?.resolve();
        this.#stopped?.resolve();
        this.#stopped = undefined;
    }
}

/** A promise, and the function that resolves it. */
function deferred() {
    let resolve = () => {};
    /** @type {Promise<void>} */
    const promise = new Promise(settle => {
        resolve = settle;
    });
    return { promise, resolve };
}

exports.Announcer = Announcer;
