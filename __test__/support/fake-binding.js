'use strict';

/**
 * Stands in for the addon. Tests script its notifications and check how it was called.
 *
 * `reports`, `adds` and `logs` queue notifications, and `wake()` delivers them the way the network
 * thread does.
 */
function createFakeBinding() {
    const binding = { environments: [], listeners: [], announcers: [], startError: undefined };

    binding.Environment = class Environment {
        calls = [];

        constructor(wake) {
            this.wake = wake;
            binding.environments.push(this);
        }

        refer() {
            this.calls.push('refer');
        }

        unrefer() {
            this.calls.push('unrefer');
        }

        close() {
            this.calls.push('close');
        }

        /** Whether this would keep the process alive. */
        get isReferenced() {
            const calls = this.calls.filter(call => /refer/.test(call));
            return calls.at(-1) === 'refer' && !this.calls.includes('close');
        }
    };

    binding.Listener = class Listener {
        bound = '0.0.0.0';
        closed = false;
        counters = { datagrams: 0 };
        #changes = [];
        #logs = [];

        constructor(environment, options) {
            if (binding.startError) {
                throw binding.startError;
            }
            Object.assign(this, { environment, options });
            binding.listeners.push(this);
        }

        reports(kind, server, detail) {
            this.#changes.push([kind, server, detail]);
            return this;
        }

        adds(...servers) {
            servers.forEach(server => this.reports('add', server));
            return this;
        }

        logs(level, code, message) {
            this.#logs.push([level, code, message]);
            return this;
        }

        wake() {
            this.environment.wake();
            return this;
        }

        takeNotifications(onChange, onLog) {
            this.#logs.splice(0).forEach(record => onLog(...record));
            if (this.#changes.length > 0) {
                const [kind, { id, name, host, port, timeout, transport }, detail] =
                    this.#changes.shift();
                onChange(kind, id, name, host, port, timeout, transport ?? null, detail ?? null);
            }
            return this.#changes.length > 0;
        }

        servers(each) {
            each('id-1', 'imq-broker', '10.0.0.1', 6379, null, 1700000000000, '10.0.0.1:5000');
        }

        stats(each) {
            Object.entries(this.counters).forEach(([name, value]) => each(name, value));
        }

        whyNoBrokers() {
            return null;
        }

        rejectedFrom() {
            return '10.0.0.9:5000';
        }

        address() {
            return this.bound;
        }

        close() {
            this.closed = true;
            this.bound = null;
        }
    };

    binding.Announcer = class Announcer {
        calls = [];
        #logs = [];

        constructor(environment, options) {
            if (binding.startError) {
                throw binding.startError;
            }
            Object.assign(this, { environment, options });
            binding.announcers.push(this);
        }

        logs(level, code, message) {
            this.#logs.push([level, code, message]);
            return this;
        }

        wake() {
            this.environment.wake();
            return this;
        }

        takeNotifications(onLog) {
            this.#logs.splice(0).forEach(record => onLog(...record));
        }

        stop() {
            this.calls.push('stop');
        }

        close() {
            this.calls.push('close');
        }
    };

    return binding;
}

module.exports = { createFakeBinding };
