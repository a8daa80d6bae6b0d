'use strict';

const { EventEmitter } = require('node:events');

const { sleep } = require('../../../harness/wait.js');
const { START } = require('./cli.js');

const replyError = message => Object.assign(new Error(message), { name: 'ReplyError' });

/**
 * A broker whose keys live in one database of a real Redis. Anything server-wide comes from the
 * fields below, which a test can change at any time.
 */
class SimulatedBroker {
    /** The lines of CLIENT LIST. */
    clients = [];
    config = {};
    info = {};
    isDown = false;
    /** The password that it requires, if any. A client certificate works too. */
    password;
    /**
     * Overrides, keyed by command or by key. A string is an error reply, and a function returns the
     * reply. `anonymous` and `tlsMismatch` replace the errors for those two kinds of client.
     */
    replies = {};
    usesTls = false;
    /** Every connection attempt so far. */
    connections = [];
    /** Every command so far, as `{ name, args, at }`. */
    received = [];

    constructor(redis, clock, fields) {
        Object.assign(this, { clock, redis }, fields);
    }

    /** Reads or writes keys, bypassing any faults. */
    call(...command) {
        return this.redis.call(...command);
    }

    calls(command) {
        return this.received.filter(({ name }) => name === command);
    }

    async answer(client, name, args) {
        const reply = this.replies[name] ?? this.replies[args[0]] ?? this.#builtIn[name];

        this.received.push({ args, at: this.clock.now, name });
        if (name === 'AUTH') {
            client.password = args.at(-1);
        }
        if (this.password && client.password !== this.password && !client.options.tls?.cert) {
            throw replyError(client.password ? 'WRONGPASS' : (this.replies.anonymous ?? 'NOAUTH'));
        }
        if (typeof reply === 'string') {
            // Like a real reply, this one has to follow any events that are on their way.
            await this.clock.waitFor(Promise.resolve(client.subscriber?.ping()));
            throw replyError(reply);
        }
        return reply ? reply(...args) : this.clock.waitFor(this.#forward(client, name, args));
    }

    #builtIn = {
        AUTH: () => 'OK',
        'CLIENT SETNAME': () => 'OK',
        'CLIENT LIST': () => this.clients.join('\n'),
        'COMMAND INFO': (...names) =>
            names.map(name => (/unknown/.test(this.replies[name]) ? null : [name])),
        'CONFIG GET': name => [
            name,
            {
                'client-output-buffer-limit': 'normal 0 0 0 pubsub 1 1 1',
                'tcp-keepalive': '15',
                ...this.config,
            }[name],
        ],
        INFO: section =>
            Object.entries(this.info)
                .filter(([field]) => field.startsWith('cmdstat') === (section === 'commandstats'))
                .map(pair => pair.join(':'))
                .join('\r\n'),
        TIME: () => [(START + this.clock.now) / 1000],
    };

    async #forward(client, name, args) {
        // Skipping these round trips saves a lot of time.
        if (name === 'PING' && !client.subscriber) {
            return 'PONG';
        }
        if (name.endsWith('SUBSCRIBE')) {
            client.subscriber ??= this.redis
                .duplicate()
                .on('message', (...event) => client.emit('message', ...event))
                .on('pmessage', (...event) => client.emit('pmessage', ...event));
            args = args.map(channel => channel.replace('@0', `@${this.redis.options.db}`));
        }
        const reply = await (client.subscriber ?? this.redis).call(
            ...name.toLowerCase().split(' '),
            ...args,
        );

        // Redis isn't on our clock, so a short TTL has to run out in real time.
        if (args[2] === 'PX' && args[3] < 100) {
            await sleep(args[3] + 3);
        }
        return reply;
    }
}

/** Stands in for an ioredis connection to a simulated broker. */
class SimulatedClient extends EventEmitter {
    #broker;
    #isOpen = false;

    constructor(broker, options) {
        super();
        this.#broker = broker;
        this.options = options;
        this.stream = {
            cork: () => broker.redis.stream?.cork(),
            remoteAddress: broker?.host,
            uncork: () => broker.redis.stream?.uncork(),
        };
        broker?.connections.push(this);
    }

    get status() {
        return this.#isOpen && !this.#broker.isDown ? 'ready' : 'end';
    }

    async connect() {
        if (!this.#broker || this.#broker.isDown) {
            throw new Error('ECONNREFUSED');
        }
        if (Boolean(this.options.tls) !== this.#broker.usesTls) {
            throw new Error(this.#broker.replies.tlsMismatch ?? 'ECONNRESET');
        }
        this.#isOpen = true;
    }

    async call(command, ...args) {
        const hasSubcommand = ['client', 'command', 'config', 'script'].includes(command);
        const name = hasSubcommand ? `${command} ${args.shift()}` : command;

        if (this.status !== 'ready') {
            throw new Error('Connection is closed.');
        }
        return this.#broker.answer(this, name.toUpperCase(), args);
    }

    async callBuffer(...args) {
        return (await this.call(...args)).map(item => Buffer.from(item));
    }

    disconnect() {
        this.#isOpen = false;
        this.subscriber?.disconnect();
        this.emit('disconnect');
    }
}

module.exports = { SimulatedBroker, SimulatedClient };
