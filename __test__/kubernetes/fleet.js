'use strict';

const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { ROOT } = require('../helpers/run-node.js');
const { run } = require('./cluster.js');

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');
const REGISTRY = process.env.IMAGE_REGISTRY ?? 'imqueue';
const MAXMEMORY_MB = 64;
const SMALL = `image.registry=${REGISTRY},redis.cpu=100m,redis.maxmemory=${MAXMEMORY_MB}mb,persistence.size=1Gi`;

/** Adds messages of 4 KiB that nobody reads, a tenth of them delayed. */
const FILL = `
    for count = 1, tonumber(ARGV[2]) do
        local packet = '{"id":"' .. ARGV[1] .. count .. '","from":"test","message":"' .. ('x'):rep(4000) .. '"}'
        if count % 10 == 0 then redis.call('ZADD', 'imq:Backlog:delayed', ARGV[3], packet)
        else redis.call('LPUSH', 'imq:Backlog', packet) end
    end`;

const LIST_IDS = `
    local ids = {}
    for command, key in pairs({ LRANGE = 'imq:Backlog', ZRANGE = 'imq:Backlog:delayed' }) do
        for start = 0, math.huge, 100 do
            local packets = redis.call(command, key, start, start + 99)
            if #packets == 0 then break end
            for _, packet in ipairs(packets) do table.insert(ids, key .. cjson.decode(packet).id) end
            collectgarbage()
        end
    end
    return ids`;

/** A release of the chart. Values are written as for `--set`. */
class Fleet {
    redisCli = ['redis-cli', '-e'];

    constructor(namespace, name) {
        this.namespace = namespace;
        this.name = name;
        this.selector = `app.kubernetes.io/instance=${name},app.kubernetes.io/component in (broker,broker-aof)`;
    }

    async install(values, { tls } = {}) {
        const all = [SMALL, values, tls && (await this.#prepareTls())].filter(Boolean).join();
        const notes = await this.namespace.helm('install', this.name, CHART, '--set', all);

        /** What the notes say to add to a service. */
        this.patch = /--patch '([^']+)'/.exec(notes)[1];
        return this.brokers();
    }

    async #prepareTls() {
        const directory = mkdtempSync(join(tmpdir(), 'imqueue-tls-'));
        const [certificate, key] = ['tls.crt', 'tls.key'].map(file => join(directory, file));

        await run('openssl', [
            ...'req -x509 -newkey rsa:2048 -nodes -subj /CN=brokers'.split(' '),
            ...'-addext subjectAltName=DNS:brokers -addext basicConstraints=CA:FALSE'.split(' '),
            ...['-out', certificate, '-keyout', key],
        ]);
        const files = [`--from-file=${directory}`, `--from-file=ca.crt=${certificate}`];
        await this.namespace.kubectl('create', 'secret', 'generic', 'tls', ...files);
        rmSync(directory, { recursive: true });
        this.redisCli.push('--tls', '--insecure');
        return 'tls.enabled=true,tls.existingSecret=tls,tls.serverName=brokers';
    }

    startUpgrade(values, ...flags) {
        return this.namespace.helm(
            'upgrade',
            this.name,
            CHART,
            '--reuse-values',
            '--set',
            values,
            ...flags,
        );
    }

    async upgrade(values) {
        await this.startUpgrade(values);
        return this.brokers();
    }

    /** Runs kubectl on the brokers' resources. */
    async kubectl(...args) {
        await this.namespace.kubectl(...args, '--selector', this.selector);
        return this.brokers();
    }

    /** The names of the pods, once no rollout and no drain is under way. */
    brokers() {
        return this.namespace.settled(this.selector);
    }

    doctor() {
        return this.namespace.helm('test', this.name, '--logs');
    }

    async secret() {
        const { data } = await this.namespace.get('secret', `${this.name}-auth`);
        return { keys: atob(data.keys), password: atob(data.password) };
    }

    /** Runs a command on each broker. Returns the lines of all replies. */
    async redis(command) {
        const query = pod =>
            this.namespace.kubectl('exec', pod, '--', ...this.redisCli, ...command(pod));
        const replies = await Promise.all((await this.brokers()).map(query));
        return replies.flatMap(reply => reply.split('\n')).filter(Boolean);
    }

    /** Fills each broker, runs the operation, and expects each message exactly once afterwards. */
    async expectBacklogKept(share, operation) {
        const count = Math.ceil((share * MAXMEMORY_MB * 1024) / 4);
        const list = () => this.redis(() => ['EVAL', LIST_IDS, 0]);

        try {
            await this.redis(pod => ['EVAL', FILL, 0, `${pod}/`, count, Date.now() + 86_400_000]);
            const before = await list();
            await operation();
            const after = await list();
            const kept = new Set(after);

            expect(before.length).toBeGreaterThanOrEqual(2 * count);
            expect({
                duplicated: after.length - kept.size,
                lost: before.filter(id => !kept.has(id)).length,
            }).toEqual({ duplicated: 0, lost: 0 });
            return before.length;
        } finally {
            await this.redis(() => ['DEL', 'imq:Backlog', 'imq:Backlog:delayed']);
        }
    }
}

module.exports = { Fleet, REGISTRY };
