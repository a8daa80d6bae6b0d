'use strict';

const { execFile } = require('node:child_process');
const { rmSync } = require('node:fs');
const { connect } = require('node:net');
const { join } = require('node:path');
const { createInterface } = require('node:readline');
const { promisify } = require('node:util');

const { makeTmpdir } = require('../../../harness/own-tmpdir.js');
const { withTimeout } = require('../../../lib/util/time.js');
const { monotonicNow } = require('../../../harness/wait.js');
const { RedisProcess, modulePath } = require('../../support/broker.js');
const { Lan } = require('../../support/lan.js');
const { LoggedProcess } = require('../../support/logged-process.js');

const CLOCK_OFFSET = Date.now() - monotonicNow();
const CONCURRENCY = 20;
const START_TIMEOUT_MS = 60_000;
const EXIT_TIMEOUT_MS = 10_000;

/**
 * Matches a MONITOR line that writes to a queue, or to a lease during a drain. Captures the
 * timestamp, client address, command and queue.
 */
const WRITE =
    /^\+(\S+) \[0 ([^:\]]+)\S* "(lpush|rpush|zadd|del)" "imq:(Calculator|[^"]+:client)(?::delayed|:worker:[^"]+)?"/i;

/** Builds an nft chain that drops all packets in one direction, or just those for one peer. */
const CHAINS = {
    in: peer => dropChain('input', 'iifname eth0', peer && `ip saddr ${peer.address}`),
    out: peer => dropChain('output', 'oifname eth0', peer && `ip daddr ${peer.address}`),
};

/**
 * A set of brokers, services and clients, each on its own host. Every member has a `name`, `role`,
 * `host` and `process`, and its activity is recorded in the history.
 */
class Cluster {
    #lan;
    #processes = [];
    #settings;
    /** Passed to announcers, services and clients. rpc clients write files to `TMPDIR`. */
    env = { TMPDIR: makeTmpdir('chaos') };
    /** Includes members that have stopped. */
    members = [];
    redisConfig = ['--protected-mode', 'no'];

    constructor(hosts, settings, history) {
        this.#lan = new Lan(hosts);
        this.#settings = settings;
        this.history = history;
    }

    living(...roles) {
        return this.members.filter(({ isStopped, role }) => !isStopped && roles.includes(role));
    }

    /** Starts a member. `role` is `broker`, `client`, `service` or `stock` (a stock service). */
    async add({ host, role }) {
        const name = `${role}${this.members.length + 1}`;
        const member = { address: `10.77.0.${host}`, host, name, role };

        this.members.push(member);
        if (role === 'broker') {
            await this.startRedis(member);
            await this.announcer(member, 'broadcast').waitForLog('announced at');
        } else {
            await this.startNode(member);
        }
        return member;
    }

    async startRedis(broker) {
        const [config, within] = [this.redisConfig, this.within(broker)];

        broker.process = new RedisProcess({ config, module: null, port: 6379, within });
        this.#processes.push(broker.process);
        await broker.process.waitForLog('Ready to accept connections');
        this.monitor(broker);
    }

    /** Tracks which calls pass through a broker. Network faults don't affect its Unix socket. */
    monitor(broker) {
        const input = connect(join(broker.process.dir, 'redis.sock'));

        input.write('MONITOR\r\n');
        createInterface({ input })
            .on('error', () => {})
            .on('line', line => WRITE.test(line) && this.#recordWrite(broker, line));
    }

    /** Starts an imq-announcer subcommand on a broker's host. */
    announcer(broker, ...args) {
        return this.#start(broker, [modulePath('imq-announcer'), ...args]);
    }

    /** The command prefix that runs a program on a member's host. */
    within({ host }) {
        return this.#lan.within(host);
    }

    /** Runs a command on a member's host, and resolves with its stdout. */
    async exec(member, ...line) {
        const [command, ...args] = [...this.within(member), ...line];

        return (await promisify(execFile)(command, args)).stdout;
    }

    /** Drops all packets on a member's host, or just those to and from `peer`. */
    async cut(member, { directions = ['in', 'out'], peer } = {}) {
        const chains = directions.map(direction => CHAINS[direction](peer)).join(' ');

        await this.exec(member, 'nft', `table ip cut { ${chains} }`);
    }

    async heal(member) {
        await this.exec(member, 'nft', 'delete table ip cut');
    }

    /** Stops a member with a signal. Except with SIGKILL, an unclean exit is a violation. */
    async stop(member, signal) {
        member.isStopped = true;
        member.process.signal(signal);
        const status = await withTimeout(EXIT_TIMEOUT_MS, member.process.exited);

        if (signal !== 'SIGKILL' && status?.code !== 0) {
            const outcome = status ? `exited with ${status.signal ?? status.code}` : 'did not exit';
            this.history.violate(`${member.name} ${outcome} after ${signal}`);
        }
        await member.process.kill();
    }

    async close() {
        this.members.forEach(member => (member.isStopped = true));
        await Promise.all(this.#processes.map(child => child.close()));
        await this.#lan.close();
        rmSync(this.env.TMPDIR, { force: true, recursive: true });
    }

    #recordWrite({ name }, line) {
        const [, timestamp, address, command, queue] = WRITE.exec(line);
        const write = {
            at: 1000 * timestamp - CLOCK_OFFSET,
            command: command.toLowerCase(),
            event: queue === 'Calculator' ? 'request' : 'reply',
            writer: this.members.findLast(member => member.address === address)?.name ?? address,
        };

        line.match(/client\d+#\d+/g)?.forEach(call => this.history.add(name, { ...write, call }));
        if (write.command === 'del' && !line.includes(':worker:')) {
            this.history.add(name, { ...write, event: 'deleted' });
        }
    }

    async startNode(member) {
        const { host, name, role } = member;
        const concurrency = role === 'service' && host % 2 === 0 ? CONCURRENCY : undefined;
        const settings = JSON.stringify({ ...this.#settings, concurrency, name, role });
        const line = [process.execPath, require.resolve('./process.js'), settings];

        Object.assign(member, { concurrency, process: this.#start(member, line) });
        member.process.exited.then(({ code, signal }) => {
            if (!member.isStopped && role !== 'stock') {
                this.history.violate(`${name} crashed with ${signal ?? code}`);
            }
        });
        await member.process.waitForLog('"event":"ready"', START_TIMEOUT_MS);
    }

    #start(member, line) {
        const child = new LoggedProcess(line, { env: this.env, within: this.within(member) });

        this.#processes.push(child);
        return child.on('line', text => {
            const event = text.startsWith('{"event"') ? JSON.parse(text) : { event: 'log', text };

            if (event.event === 'outbox') {
                member.outbox = event;
            } else {
                this.history.add(member.name, event);
            }
        });
    }
}

function dropChain(hook, ...matches) {
    return `chain ${hook} { type filter hook ${hook} priority 0; ${matches.join(' ')} drop; };`;
}

exports.Cluster = Cluster;
