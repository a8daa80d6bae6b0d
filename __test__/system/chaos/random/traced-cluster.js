'use strict';

const { connect } = require('node:net');
const { join } = require('node:path');
const { createInterface } = require('node:readline');

const { monotonicNow } = require('../../../../harness/wait.js');
const { Cluster } = require('../cluster.js');

const CLOCK_OFFSET = Date.now() - monotonicNow();
const CONCURRENCY = 20;
const START_TIMEOUT_MS = 60_000;

/**
 * Matches a MONITOR line that writes to a queue, or to a lease during a drain. Captures the
 * timestamp, client address, command and queue.
 */
const WRITE =
    /^\+(\S+) \[0 ([^:\]]+)\S* "(lpush|rpush|zadd|del)" "imq:(Calculator|[^"]+:client)(?::delayed|:worker:[^"]+)?"/i;

/**
 * Records every step of every call as it happens, so that the checks know where a lost call was.
 * Its Node.js members have the role `client`, `service` or `stock` (a stock service).
 */
class TracedCluster extends Cluster {
    #settings;

    constructor(hosts, settings) {
        super(hosts);
        this.#settings = settings;
    }

    /** Tracks which calls pass through a broker. Network faults don't affect its Unix socket. */
    async startRedis(broker) {
        await super.startRedis(broker);
        const input = connect(join(broker.process.dir, 'redis.sock'));

        input.write('MONITOR\r\n');
        createInterface({ input })
            .on('error', () => {})
            .on('line', line => WRITE.test(line) && this.#recordWrite(broker, line));
    }

    async startNode(member) {
        const { host, name, role } = member;
        const concurrency = role === 'service' && host % 2 === 0 ? CONCURRENCY : undefined;
        const settings = JSON.stringify({ ...this.#settings, concurrency, name, role });
        const line = [process.execPath, require.resolve('./process.js'), settings];

        Object.assign(member, { concurrency, process: this.spawn(member, line) });
        member.process.exited.then(({ code, signal }) => {
            if (!member.isStopped && role !== 'stock') {
                this.ledger.violate(`${name} crashed with ${signal ?? code}`);
            }
        });
        await member.process.waitForLog('"event":"ready"', START_TIMEOUT_MS);
    }

    #recordWrite(broker, line) {
        const [, timestamp, address, command, queue] = WRITE.exec(line);
        const write = {
            at: 1000 * timestamp - CLOCK_OFFSET,
            command: command.toLowerCase(),
            event: queue === 'Calculator' ? 'request' : 'reply',
            writer: this.members.findLast(member => member.address === address)?.name ?? address,
        };

        line.match(/client\d+#\d+/g)?.forEach(id => this.ledger.add(broker, { ...write, id }));
        if (write.command === 'del' && !line.includes(':worker:')) {
            this.ledger.add(broker, { ...write, event: 'deleted' });
        }
    }
}

exports.TracedCluster = TracedCluster;
