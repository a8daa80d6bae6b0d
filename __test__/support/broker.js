'use strict';

const { execFileSync } = require('node:child_process');
const { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { Redis } = require('ioredis');

const { findServer } = require('../../lib/testing/find-server.js');
const { freePort } = require('./ports.js');
const { monotonicNow, waitFor } = require('../../harness/wait.js');
const { LoggedProcess } = require('./logged-process.js');

const DIST = join(__dirname, '../..', 'dist');

/** Prefer tmpfs, because saving to a slow disk can stall Redis long enough to announce `down`. */
const DIRECTORY = existsSync('/dev/shm') ? '/dev/shm' : tmpdir();

const SOCKET = 'redis.sock';
const READY = 'Ready to accept connections';

/** Redis 7 and later disable both commands by default. */
const ENABLE_COMMANDS = ['--enable-debug-command', 'yes', '--enable-module-command', 'yes'];

/** By default, a primary waits 5 seconds for more replicas before it starts a sync. */
const QUICK_SYNC = ['--repl-diskless-sync-delay', '0'];

/** A Redis server with its own data directory. Loads the promoter module by default. */
class RedisProcess extends LoggedProcess {
    #clients = [];

    /**
     * Resolves once Redis is ready, or immediately if `wait` is false.
     *
     * @param {object} [options]
     * @param {boolean} [options.allowed] - enables the DEBUG and MODULE commands
     * @param {string[]} [options.args] - module arguments
     * @param {string[]} [options.config] - extra server arguments
     * @param {string} [options.dir] - an earlier server's data directory to reuse
     * @param {Record<string, string>} [options.env] - added to the environment
     * @param {string | null} [options.module] - a file in dist/, or `null` for no module
     * @param {number} [options.port] - defaults to a free port
     * @param {string} [options.server] - the server executable
     * @param {boolean} [options.wait]
     * @param {string[]} [options.within] - a command prefix, such as `ip netns exec NAME`
     */
    static async start({ wait = true, ...options } = {}) {
        const broker = new RedisProcess({
            ...options,
            port: options.port ?? (await freePort()),
        });
        if (wait) {
            await broker.waitForLog(READY);
        }
        return broker;
    }

    constructor({
        allowed = false,
        args = [],
        config = [],
        dir = mkdtempSync(join(DIRECTORY, 'imqueue-broker-')),
        env = {},
        module = 'promoter.so',
        port,
        server = findServer(),
        within = [],
    }) {
        const line = [
            ...[server, '--port', String(port), '--save', ''],
            ...['--dir', dir, '--unixsocket', join(dir, SOCKET)],
            ...QUICK_SYNC,
            ...(allowed && majorVersion(server) >= 7 ? ENABLE_COMMANDS : []),
            ...config,
            ...(module ? ['--loadmodule', modulePath(module), ...args] : []),
        ];
        super(line, { env, within });
        this.dir = dir;
        this.port = port;
    }

    /** The loopback `host:port`. Only meaningful if the server has a plaintext port. */
    get address() {
        return `127.0.0.1:${this.port}`;
    }

    /** Waits for Redis to exit, and resolves with the time halfway through its final save. */
    async halfSaved() {
        const { at: begun } = await this.logged('Saving the final RDB snapshot');
        await this.exited;
        // Take the last match, in case there were earlier saves.
        const last = this.lines.findLast(line => line.includes('DB saved on disk'));
        const { at: done } = await this.logged(last);
        return (begun + done) / 2;
    }

    /** Sends a command over the Unix socket, and resolves with the reply. */
    call(...command) {
        return (this.#clients[0] ?? this.#connect()).call(...command);
    }

    /**
     * Unloads a module and waits for its threads to disappear, since Linux lists them briefly after
     * they exit.
     */
    async unload(name) {
        await this.call('MODULE', 'UNLOAD', name);
        await waitFor(() => !this.threads.some(thread => thread.startsWith('imq')));
    }

    /**
     * Sends a command that blocks or stops the server, on a new connection and without waiting for
     * the reply. Resolves with the time it was sent.
     */
    async send(...command) {
        const client = this.#connect();
        await client.ping();
        const at = monotonicNow();
        client.call(...command).catch(() => {});
        return at;
    }

    /** The names of the server's threads. */
    get threads() {
        return Object.keys(this.signalMasks);
    }

    /** Maps each thread's name to the bitmask of signals it blocks. */
    get signalMasks() {
        const tasks = `/proc/${this.pid}/task`;
        return Object.fromEntries(
            readdirSync(tasks).flatMap(id => {
                let status;
                try {
                    status = readFileSync(join(tasks, id, 'status'), 'utf8');
                } catch {
                    // The thread exited after we listed it.
                    return [];
                }
                const field = name => new RegExp(`^${name}:\\s+(.*)`, 'm').exec(status)[1];
                return [[field('Name'), BigInt(`0x${field('SigBlk')}`)]];
            }),
        );
    }

    /** Kills the server if it's still running, and deletes its data directory. */
    async close() {
        this.#clients.forEach(client => client.disconnect());
        await this.kill();
        rmSync(this.dir, { recursive: true, force: true });
    }

    #connect() {
        // Commands must work while Redis is loading, and must never be resent to a restarted
        // server. RESP3's handshake would fail before a test could send AUTH.
        const client = new Redis({
            autoResendUnfulfilledCommands: false,
            disconnectTimeout: 0,
            enableReadyCheck: false,
            maxRetriesPerRequest: null,
            path: join(this.dir, SOCKET),
            protocol: 2,
        });
        this.#clients.push(client.on('error', () => {}));
        return client;
    }
}

function majorVersion(server) {
    const text = execFileSync(server, ['--version'], { encoding: 'utf8' });
    return Number(/v=(\d+)/.exec(text)[1]);
}

/** Returns the path to a file built by `npm run build:broker`. */
function modulePath(name) {
    const path = join(DIST, name);
    if (!existsSync(path)) {
        throw new Error(`dist/${name} is missing: npm run build:broker makes it`);
    }
    return path;
}

/** Returns the arguments that make a server a replica of another one on this host. */
function replicaOf(primary) {
    return ['--replicaof', '127.0.0.1', String(primary.port)];
}

module.exports = { RedisProcess, modulePath, replicaOf };
