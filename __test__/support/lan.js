'use strict';

const { execFileSync } = require('node:child_process');
const { existsSync, readdirSync } = require('node:fs');

const { startFixture } = require('./start-fixture.js');
const { noNamespaces, skipIf } = require('./skip-if.js');

const NAMESPACES = '/run/netns';
const NAMESPACE = /^imq-(\d+)-/;

let lans = 0;

/**
 * A virtual LAN, where each host is a network namespace. Hosts start on network 0, as 10.77.0.1,
 * 10.77.0.2 and so on. `plug` can add them to other networks, where network N is 10.77.N.0/24.
 *
 * No host has a default route, so traffic can't leak out. Requires root on Linux.
 */
class Lan {
    #namespaces = [];
    #networks = new Set();
    #prefix;
    #programs = new Set();
    #switch;

    /** @param {number} hosts - the number of hosts to create on network 0 */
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

    /** Adds a host without connecting it to a network. */
    addHost(number) {
        const host = this.#addNamespace(`h${number}`);
        ip('-n', host, 'link', 'set', 'lo', 'up');
    }

    /** Connects a host to a network, creating it if needed. Network N uses the interface `ethN`. */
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
        // Keep the MAC address stable across reboots, since other hosts cache it.
        const mac = `02:00:00:00:${hex(network)}:${hex(number)}`;
        ip('-n', host, 'link', 'set', device, 'address', mac);
        ip('-n', host, 'addr', 'add', `10.77.${network}.${number}/24`, 'brd', '+', 'dev', device);
        ip('-n', host, 'link', 'set', device, 'up');
    }

    /** Resets a host's network stack without notifying its peers. Stop its processes first. */
    reboot(number) {
        const host = this.#host(number);

        ip('netns', 'del', host);
        ip('netns', 'add', host);
        ip('-n', host, 'link', 'set', 'lo', 'up');
    }

    /** Disconnects a host from a network by deleting its interface. */
    unplug(number, network) {
        ip('-n', this.#switch, 'link', 'del', `v${number}-${network}`);
    }

    /** Changes the last octet of a host's address on a network. */
    readdress(number, network, last) {
        const [host, device] = [this.#host(number), `eth${network}`];

        ip('-n', host, 'addr', 'flush', 'dev', device);
        ip('-n', host, 'addr', 'add', `10.77.${network}.${last}/24`, 'brd', '+', 'dev', device);
    }

    /** Gives host N the IPv6 address fd77::N on network 0. */
    addIpv6(number, { removesIpv4 }) {
        const host = this.#host(number);

        if (removesIpv4) {
            ip('-n', host, '-4', 'addr', 'flush', 'dev', 'eth0');
        }
        // Skip duplicate address detection, which would make the address unusable for a second.
        ip('-n', host, 'addr', 'add', `fd77::${number}/64`, 'dev', 'eth0', 'nodad');
    }

    /** Brings a host's interface on a network `up` or `down`. */
    setLink(number, network, state) {
        ip('-n', this.#host(number), 'link', 'set', `eth${network}`, state);
    }

    /** Returns the command prefix that runs a program on a host. */
    within(number) {
        return ['ip', 'netns', 'exec', this.#host(number)];
    }

    /**
     * Starts a script from `fixtures/` on a host.
     *
     * @param {number} host - the host's number, starting at 1
     * @param {string} script - the file name
     * @param {object} [options] - passed to the script as its only argument
     * @param {object} [spawnOptions] - process options for `startFixture`
     * @returns {CommandProcess}
     */
    run(host, script, options, spawnOptions) {
        const program = startFixture(script, options, {
            ...spawnOptions,
            within: this.within(host),
        });
        this.#programs.add(program);
        return program;
    }

    /**
     * Starts a listener on each host, and resolves with the processes once they're all listening.
     */
    async listen(hosts, options, { script = 'listen-process.js', ...spawnOptions } = {}) {
        const programs = hosts.map(host => this.run(host, script, options, spawnOptions));
        await Promise.all(
            programs.map(program => program.waitForEvent(({ event }) => event === 'listening')),
        );
        return programs;
    }

    /** Kills the scripts started with `run`, and removes the namespaces. */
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

/** Like `describe`, but skips the tests if this process can't create a {@link Lan}. */
function describeHosts(title, body) {
    skipIf(noNamespaces('network'), describe)(title, body);
}

/** Removes namespaces left behind by killed test runs. */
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
