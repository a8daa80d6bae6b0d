'use strict';

const { randomBytes } = require('node:crypto');
const { writeFileSync } = require('node:fs');
const { constants, setPriority } = require('node:os');
const { join } = require('node:path');

const { withTimeout } = require('../../../../lib/util/time.js');
const { CommandProcess } = require('../../../../harness/command-process.js');
const { Cluster } = require('../cluster.js');
const { PROCESSES_PER_SERVICE, SERVICES } = require('./layout.js');

/** Hosts are never reused, so there must be enough for every member in every phase. */
const HOSTS = 26;
/**
 * How long a process may take to answer a command or exit. It's generous because starting hundreds
 * of pods concurrently takes a while.
 */
const COMMAND_TIMEOUT_MS = 90_000;
/** The Redis settings recommended in docs/production.md. */
const PRODUCTION_CONFIG = [
    ['--appendonly', 'yes'],
    ['--maxmemory', '512mb'],
    ['--maxmemory-policy', 'noeviction'],
    ['--tcp-keepalive', '15'],
].flat();

/** A cluster whose Node.js members have the role `pods`, `gateway` or `script`. See process.js. */
class Fleet extends Cluster {
    /** The traffic settings, or `undefined` while traffic is stopped. */
    #traffic;

    constructor({ idleClients, pods }) {
        super(HOSTS);
        this.idleClients = idleClients;
        this.podsPerProcess = Math.ceil(pods / (SERVICES.length * PROCESSES_PER_SERVICE));
        this.redisConfig.push(...PRODUCTION_CONFIG);
        this.env.NODE_COMPILE_CACHE = join(this.env.TMPDIR, 'compile-cache');
        this.env.IMQ_FLEET_KEY_FILE = join(this.env.TMPDIR, 'keys');
        writeFileSync(this.env.IMQ_FLEET_KEY_FILE, randomBytes(32).toString('hex'), {
            mode: 0o600,
        });
    }

    /** Everything that has been recorded in this phase so far. */
    get ledger() {
        for (const member of this.#nodeMembers) {
            for (const { records } of member.process.events.splice(0)) {
                records.forEach(record => super.ledger.add(member, record));
            }
        }
        return super.ledger;
    }

    /** Resets the ledger. Warnings logged between two phases count toward the later one. */
    beginPhase() {
        const known = super.ledger.warnings.length;
        const lateWarnings = this.ledger.warnings.slice(known);

        super.ledger.reset(lateWarnings);
        super.ledger.subscriptions = this.living('pods').flatMap(({ channels }) => channels);
    }

    processesOf(service) {
        return this.living('pods').filter(member => member.service === service);
    }

    /** Starts a broker, or a process that has no pods yet, on a new host. */
    addMember(role) {
        return this.add({ host: this.members.length + 1, role });
    }

    /** Starts a process's pods. If traffic is already running, they join in. */
    async startPods(member, service, count = this.podsPerProcess) {
        Object.assign(member, { channels: [], count, service });
        member.channels = await member.process.call('startPods', {
            count,
            idleClients: this.idleClients,
            service,
        });
        await this.#joinTraffic(member);
        return member;
    }

    async addPods(service, count) {
        return this.startPods(await this.addMember('pods'), service, count);
    }

    /** Starts the `gateway` or a `script`, with a client for each of these services. */
    async addSender(role, services) {
        const member = await this.addMember(role);

        await member.process.call('startSender', services);
        return member;
    }

    /** Shuts a process down gracefully, as a deploy does. */
    async retire(member) {
        await member.process.call('prepareToExit');
        await this.terminate(member);
    }

    /** Sends SIGTERM. Anything but a clean exit counts as a warning. */
    async terminate(member) {
        member.isStopped = true;
        const code = await withTimeout(COMMAND_TIMEOUT_MS, member.process.end());

        if (code !== 0) {
            const text = `the exit code after SIGTERM was ${code}`;

            this.ledger.add(member, { event: 'warning', pod: member.name, text });
        }
        await member.process.kill();
    }

    /** Simulates a power failure, so peers don't even receive a TCP reset. */
    async powerOff(...members) {
        await Promise.all(members.map(member => this.cut(member)));
        members.forEach(member => Object.assign(member, { isStopped: true, isDead: true }));
        await Promise.all(members.map(member => member.process.kill()));
    }

    /** @param {{ takesNoJobs?: string }} [settings] - names a service to send only calls to */
    async startTraffic(settings = {}) {
        this.#traffic = settings;
        await Promise.all(this.living('gateway', 'pods').map(member => this.#joinTraffic(member)));
    }

    async stopTraffic() {
        this.#traffic = undefined;
        await this.#callAll('stopTraffic');
    }

    /** The number of messages that any process could still resend. */
    async countOutboxes() {
        return (await this.#callAll('countOutbox')).reduce((sum, count) => sum + count, 0);
    }

    /** Raises Redis's priority. A real broker wouldn't share its CPU with hundreds of threads. */
    async startRedis(broker) {
        await super.startRedis(broker);
        setPriority(broker.process.pid, constants.priority.PRIORITY_HIGH);
    }

    startNode(member) {
        const { name, role } = member;

        member.process = new CommandProcess(
            require.resolve('./process.js'),
            { name, role },
            { callTimeout: COMMAND_TIMEOUT_MS, env: this.env, name, within: this.within(member) },
        );
    }

    async close() {
        await Promise.all(this.#nodeMembers.map(member => member.process.kill()));
        await super.close();
    }

    get #nodeMembers() {
        return this.members.filter(({ role }) => role !== 'broker');
    }

    #callAll(command) {
        return Promise.all(
            this.living('gateway', 'pods').map(member => member.process.call(command)),
        );
    }

    async #joinTraffic({ process, role, service }) {
        if (this.#traffic && (role === 'gateway' || SERVICES.includes(service))) {
            await process.call('startTraffic', { ...this.#traffic, service });
        }
    }
}

exports.Fleet = Fleet;
