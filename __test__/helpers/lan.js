'use strict';

const { execFileSync } = require('node:child_process');
const { existsSync, readdirSync } = require('node:fs');

const { startFixture } = require('./start-fixture.js');
const { noNamespaces, skipIf } = require('./skip-if.js');

const NAMESPACES = '/run/netns';
const NAMESPACE = /^imq-(\d+)-/;

let lans = 0;

/**
 * Hosts on a bridge: 10.77.0.1, 10.77.0.2 and so on. Each of them is a network namespace. This is
 * network 0. `plug` makes more networks: in network 1, the hosts have the addresses 10.77.1.1 and
 * so on.
 *
 * Nothing leaves these networks. No host has a default route. Needs root on Linux.
 */
class Lan {
    #namespaces = [];
    #networks = new Set();
    #prefix;
    #programs = new Set();
    #switch;

    /** @param {number} hosts - how many there are on the bridge */
    constructor(hosts) {
        removeLeftovers();
        this.#prefix = `imq-${process.pid}-${lans}`;
        lans += 1;
        try {
            this.#switch = this.#addNamespace('br');
            for (let number = 1; number <= hosts; number += 1) {
                this.addHost(number);
                this.plug(number, 0);
            }
        } catch (error) {
            this.#removeNamespaces();
            throw error;
        }
    }

    /** Adds a host that is on no network yet. */
    addHost(number) {
        const host = this.#addNamespace(`h${number}`);
        ip('-n', host, 'link', 'set', 'lo', 'up');
    }

    /** Puts a host on a network, through an interface with the network's number: `eth1`. */
    plug(number, network) {
        const host = this.#host(number);
        const device = `eth${network}`;
        const port = `v${number}-${network}`;
        const bridge = this.#bridge(network);

        ip(
            '-n',
            this.#switch,
            'link',
            'add',
            port,
            'type',
            'veth',
            'peer',
            'name',
            device,
            'netns',
            host,
        );
        ip('-n', this.#switch, 'link', 'set', port, 'master', bridge, 'up');
        // A host keeps its hardware address when it restarts, since others remember it.
        const hardware = `02:00:00:00:${hex(network)}:${hex(number)}`;
        ip('-n', host, 'link', 'set', device, 'address', hardware);
        ip('-n', host, 'addr', 'add', `10.77.${network}.${number}/24`, 'brd', '+', 'dev', device);
        ip('-n', host, 'link', 'set', device, 'up');
    }

    /** Restarts a host whose processes have ended. Other hosts do not notice that. */
    reboot(number) {
        const host = this.#host(number);

        ip('netns', 'del', host);
        ip('netns', 'add', host);
        ip('-n', host, 'link', 'set', 'lo', 'up');
    }

    /** Removes a host's interface to a network. */
    unplug(number, network) {
        ip('-n', this.#switch, 'link', 'del', `v${number}-${network}`);
    }

    /** Changes the last part of a host's address in a network. */
    readdress(number, network, last) {
        const [host, device] = [this.#host(number), `eth${network}`];

        ip('-n', host, 'addr', 'flush', 'dev', device);
        ip('-n', host, 'addr', 'add', `10.77.${network}.${last}/24`, 'brd', '+', 'dev', device);
    }

    /** Gives a host an IPv6 address in network 0: fd77::1 and so on. */
    addIpv6(number, { removesIpv4 }) {
        const host = this.#host(number);

        if (removesIpv4) {
            ip('-n', host, '-4', 'addr', 'flush', 'dev', 'eth0');
        }
        // With duplicate address detection, the address could not be used for a second.
        ip('-n', host, 'addr', 'add', `fd77::${number}/64`, 'dev', 'eth0', 'nodad');
    }

    /** Sets a host's interface to a network `up` or `down`. */
    setLink(number, network, state) {
        ip('-n', this.#host(number), 'link', 'set', `eth${network}`, state);
    }

    /** The start of a command line that runs a command on a host. */
    within(number) {
        return ['ip', 'netns', 'exec', this.#host(number)];
    }

    /**
     * Starts a script of `fixtures/` on a host.
     *
     * @param {number} host - its number, from 1
     * @param {string} script - file name
     * @param {object} [options] - what the script gets as its only argument
     * @param {object} [how] - as `startFixture` takes it
     * @returns {CommandProcess}
     */
    run(host, script, options, how) {
        const program = startFixture(script, options, { ...how, within: this.within(host) });
        this.#programs.add(program);
        return program;
    }

    /**
     * Starts a listener on each of these hosts, and resolves with the programs once all of them
     * listen.
     */
    async listen(hosts, options, { script = 'listen-process.js', ...how } = {}) {
        const programs = hosts.map(host => this.run(host, script, options, how));
        await Promise.all(
            programs.map(program => program.waitForEvent(({ event }) => event === 'listening')),
        );
        return programs;
    }

    /** Ends all processes, and removes the networks. */
    async close() {
        try {
            await Promise.all([...this.#programs].map(program => program.kill()));
        } finally {
            this.#removeNamespaces();
        }
    }

    #bridge(network) {
        const bridge = `br${network}`;
        if (!this.#networks.has(network)) {
            ip('-n', this.#switch, 'link', 'add', bridge, 'type', 'bridge');
            ip('-n', this.#switch, 'link', 'set', bridge, 'up');
            this.#networks.add(network);
        }
        return bridge;
    }

    #host(number) {
        return `${this.#prefix}-h${number}`;
    }

    #addNamespace(suffix) {
        const name = `${this.#prefix}-${suffix}`;

        ip('netns', 'add', name);
        this.#namespaces.push(name);
        return name;
    }

    #removeNamespaces() {
        this.#namespaces.splice(0).forEach(name => ip('netns', 'del', name));
    }
}

/** Like `describe`, for tests with a {@link Lan}. Skips them if this process cannot make one. */
function describeHosts(title, body) {
    skipIf(noNamespaces('network'), describe)(title, body);
}

/** Removes the namespaces of test runs that were killed. */
function removeLeftovers() {
    const names = existsSync(NAMESPACES) ? readdirSync(NAMESPACES) : [];
    const owned = names.map(name => [name, NAMESPACE.exec(name)?.[1]]);
    owned
        .filter(([, pid]) => pid && !existsSync(`/proc/${pid}`))
        .forEach(([name]) => ip('netns', 'del', name));
}

const hex = number => number.toString(16).padStart(2, '0');

function ip(...args) {
    return execFileSync('ip', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
}

module.exports = { Lan, describeHosts };
