'use strict';

const { execFile } = require('node:child_process');
const { rmSync } = require('node:fs');
const { promisify } = require('node:util');

const { makeTmpdir } = require('../../../harness/own-tmpdir.js');
const { withTimeout } = require('../../../lib/util/time.js');
const { RedisProcess, modulePath } = require('../../support/broker.js');
const { Lan } = require('../../support/lan.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { Ledger } = require('./ledger.js');

const EXIT_TIMEOUT_MS = 10_000;

/** Builds an nft chain that drops all packets in one direction, or just those for one peer. */
const CHAINS = {
    in: peer => dropChain('input', 'iifname eth0', peer && `ip saddr ${peer.address}`),
    out: peer => dropChain('output', 'oifname eth0', peer && `ip daddr ${peer.address}`),
};

/**
 * A set of brokers, services and clients, each on its own host. Every member has a `name`, `role`,
 * `host` and `process`, and its activity is recorded in the ledger. Each schedule extends this
 * with a `startNode(member)` method that starts its own program.
 */
class Cluster {
    #lan;
    #ledger = new Ledger();
    #processes = [];
    /** Passed to announcers, services and clients. rpc clients write files to `TMPDIR`. */
    env = { TMPDIR: makeTmpdir('chaos') };
    /** Includes members that have stopped. */
    members = [];
    redisConfig = ['--protected-mode', 'no'];

    constructor(hosts) {
        this.#lan = new Lan(hosts);
    }

    get ledger() {
        return this.#ledger;
    }

    living(...roles) {
        return this.members.filter(({ isStopped, role }) => !isStopped && roles.includes(role));
    }

    /** Starts a member. Every role but `broker` is a Node.js process. */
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
    }

    /** Starts an imq-announcer subcommand on a broker's host. */
    announcer(broker, ...args) {
        return this.spawn(broker, [modulePath('imq-announcer'), ...args]);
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
            this.#ledger.violate(`${member.name} ${outcome} after ${signal}`);
        }
        await member.process.kill();
    }

    async close() {
        this.members.forEach(member => (member.isStopped = true));
        await Promise.all(this.#processes.map(child => child.close()));
        await this.#lan.close();
        rmSync(this.env.TMPDIR, { force: true, recursive: true });
    }

    /** Starts a program on a member's host, and records its output. */
    spawn(member, line) {
        const child = new LoggedProcess(line, { env: this.env, within: this.within(member) });

        this.#processes.push(child);
        return child.on('line', text => {
            const event = text.startsWith('{"event"') ? JSON.parse(text) : { event: 'log', text };

            if (event.event === 'outbox') {
                member.outbox = event;
            } else {
                this.#ledger.add(member, event);
            }
        });
    }
}

function dropChain(hook, ...matches) {
    return `chain ${hook} { type filter hook ${hook} priority 0; ${matches.join(' ')} drop; };`;
}

exports.Cluster = Cluster;
