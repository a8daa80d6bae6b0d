'use strict';

const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { ROOT } = require('../../support/repository.js');
const { eventually, run } = require('./cluster.js');

const CHART = join(ROOT, 'deploy/helm/imqueue-fleet');
const REGISTRY = process.env.IMAGE_REGISTRY ?? 'imqueue';
const MAXMEMORY_MB = 64;
const SMALL = `redis.resources.requests.cpu=20m,redis.maxmemory=${MAXMEMORY_MB}mb,autoscaling.maxReplicas=3,drainTimeout=40`;
/** The documented opt-out for clusters without a StorageClass. */
const NO_PERSISTENCE = 'persistence.enabled=false';

/** Redis buffers a script's writes for the AOF, so filling a broker in one go would OOM-kill it. */
const FILL_BATCH = 250;

/** Adds a batch of 4 KiB messages to a queue that nobody reads. Every tenth one is delayed. */
const FILL = `
    local done = redis.call('LLEN', 'imq:Backlog') + redis.call('ZCARD', 'imq:Backlog:delayed')
    for count = done + 1, math.min(done + ${FILL_BATCH}, tonumber(ARGV[2])) do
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
            for _, packet in ipairs(packets) do table.insert(ids, key .. packet:match('"id":"(.-)"')) end
            collectgarbage()
        end
    end
    table.insert(ids, 'END')
    return ids`;

/** A Helm release of the chart. Methods take values in `--set` syntax. */
class Fleet {
    redisCli = ['redis-cli', '-e'];

    constructor(namespace, name) {
        this.namespace = namespace;
        this.name = name;
    }

    /** Installs three brokers. Unless `defaults` is set, they're small and don't autoscale. */
    async install(values, { defaults, tls } = {}) {
        const all = [!defaults && SMALL, values, tls && (await this.#prepareTls())].filter(Boolean);
        const set = `--set=image.registry=${REGISTRY},${all}`;
        const notes = await this.namespace.helm('install', this.name, CHART, set);

        /** The patch for services that the chart prints in its notes. */
        this.patch = /--patch '([^']+)'/.exec(notes)[1];
        await this.reaches(3);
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

    async upgrade(values) {
        await this.namespace.helm('upgrade', this.name, CHART, '--reuse-values', '--set', values);
        return this.brokers();
    }

    async rollback(revision) {
        await this.namespace.helm('rollback', this.name, revision);
        return this.brokers();
    }

    /** Runs kubectl and waits for the resulting rollout. */
    async kubectl(...args) {
        await this.namespace.kubectl(...args);
        return this.brokers();
    }

    /** Waits for any rollout or drain to finish, then returns the pod names. */
    brokers() {
        return this.namespace.settled(
            `app.kubernetes.io/instance=${this.name},app.kubernetes.io/component=broker`,
        );
    }

    /** Returns the brokers' UIDs. Unlike a name, a UID changes when a StatefulSet replaces a pod. */
    async uids() {
        const { items } = await this.namespace.get('pods', ...(await this.brokers()));
        return items.map(({ metadata }) => metadata.uid);
    }

    reaches(size) {
        return eventually(async () => expect(await this.brokers()).toHaveLength(size));
    }

    async secret() {
        const { data } = await this.namespace.get('secret', `${this.name}-auth`);
        return Object.fromEntries(Object.entries(data).map(([key, value]) => [key, atob(value)]));
    }

    /** Runs a command on every broker, and returns the combined output lines. */
    async redis(command) {
        const query = pod =>
            this.namespace.kubectl('exec', pod, '--', ...this.redisCli, ...command(pod));
        const replies = await Promise.all((await this.brokers()).map(query));
        return replies.flatMap(reply => reply.split('\n')).filter(Boolean);
    }

    /**
     * Returns the message IDs from every broker's backlog. If its connection is reset, `kubectl
     * exec` can succeed with truncated output. That would look like lost messages, so we retry.
     */
    async #listBacklog() {
        const command = [...this.redisCli, 'EVAL', LIST_IDS, 0];
        const listOnce = async pod => {
            const lines = (await this.namespace.kubectl('exec', pod, '--', ...command)).split('\n');

            expect(lines.splice(-2)).toEqual(['END', '']);
            return lines;
        };
        const list = pod => eventually(() => listOnce(pod), 60_000);

        return (await Promise.all((await this.brokers()).map(list))).flat();
    }

    /**
     * Fills each broker to `share` of its memory, runs the operation, and asserts that no message
     * was lost or duplicated.
     */
    async expectBacklogKept(share, operation) {
        const count = Math.ceil((share * MAXMEMORY_MB * 1024) / 4);
        const fill = ['-r', Math.ceil(count / FILL_BATCH), 'EVAL', FILL, 0];

        try {
            await this.redis(pod => [...fill, `${pod}/`, count, Date.now() + 86_400_000]);
            const before = await this.#listBacklog();
            await operation();
            const after = await this.#listBacklog();
            const kept = new Set(after);
            const duplicated = after.length - kept.size;
            const lost = before.filter(id => !kept.has(id)).length;

            expect(before.length).toBeGreaterThanOrEqual(3 * count);
            expect({ duplicated, lost }).toEqual({ duplicated: 0, lost: 0 });
            return { backlog: before.length, lost };
        } finally {
            await this.redis(() => ['DEL', 'imq:Backlog', 'imq:Backlog:delayed']);
        }
    }
}

module.exports = { Fleet, NO_PERSISTENCE, REGISTRY };
