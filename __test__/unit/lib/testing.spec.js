'use strict';

// Checks what `startFleet()` does with its processes and announcers, which are faked here.
// redis/testing.spec.js runs the real ones.

const { EventEmitter } = require('node:events');
const { existsSync } = require('node:fs');
const { dirname } = require('node:path');
const { PassThrough } = require('node:stream');

/** Everything that the fleet has done to its processes and announcers, in order. */
const steps = [];
const announcers = [];
const processes = [];
const manager = { destroy: jest.fn(), init() {}, servers: [] };

class FakeProcess extends EventEmitter {
    isRunning = true;
    pid = 123;
    stderr = new PassThrough();
    stdout = new PassThrough();

    constructor(command, args) {
        super();
        Object.assign(this, { args, name: command.replace('-server', '') });
        processes.push(this);
        if (args.includes('--invalid')) {
            this.stderr.write('bad directive\n');
            this.kill('SIGABRT');
        } else {
            this.stdout.write('Ready to accept connections\nannounced\n');
            manager.servers.push({ id: 'id', port: Number(this.option('--port')) });
        }
    }

    option(name) {
        return this.args[this.args.lastIndexOf(name) + 1];
    }

    kill(signal) {
        if (this.isRunning) {
            this.isRunning = false;
            steps.push(`${signal === 'SIGTERM' ? 'stop' : 'kill'} ${this.name}`);
            setImmediate(() => this.emit('close'));
        }
    }
}

class FakeAnnouncer {
    id = 'id';

    constructor(options) {
        announcers.push(options);
    }

    start() {}
    stop = () => steps.push('announce down');
    abort = () => steps.push('stop heartbeats');
}

jest.mock('../../../index.js', () => ({
    Announcer: FakeAnnouncer,
    RustUDPClusterManager: jest.fn(() => manager),
}));
jest.mock('node:child_process', () => ({
    // The only Node.js process is the reaper, which cleans up after a crash.
    spawn: (command, args) =>
        command === process.execPath
            ? { stdin: new PassThrough(), unref() {} }
            : new FakeProcess(command, args),
    spawnSync: () => ({ status: 0 }),
}));

const { startFleet } = require('../../../lib/testing/index.js');

let fleet;

afterEach(async () => {
    await fleet?.stop();
    [steps, announcers, processes].forEach(list => list.splice(0));
    manager.destroy.mockClear();
});

it('keeps Redis and its heartbeats on the loopback interface', async () => {
    fleet = await startFleet({ brokers: 1, keyFile: '/keys', name: ['blue', 'green'] });

    expect(processes[0].option('--bind')).toBe('127.0.0.1');
    expect(announcers).toMatchObject([
        {
            destinations: [`127.255.255.255:${fleet.port}`],
            keyFile: '/keys',
            name: 'blue',
            port: fleet.brokers[0].port,
        },
    ]);
});

it("add() appends a broker's arguments to the fleet's, and can skip the announcer", async () => {
    fleet = await startFleet({ args: ['--maxmemory', '1mb', '--hz', '5'], brokers: 0 });
    await fleet.add({ announce: false, args: ['--hz', '50'] });

    expect(['--maxmemory', '--hz'].map(name => processes[0].option(name))).toEqual(['1mb', '50']);
    expect(announcers).toEqual([]);
});

it.each([
    ['stop() announces "down" before stopping Redis', 'stop', {}, ['announce down', 'stop redis']],
    ['kill() stops heartbeats before killing Redis', 'kill', {}, ['stop heartbeats', 'kill redis']],
    ['leave() announces "down", but leaves Redis running', 'leave', {}, ['announce down']],
    ['silence() stops heartbeats, but leaves Redis running', 'silence', {}, ['stop heartbeats']],
    [
        'stop() stops Redis before its sidecar',
        'stop',
        { sidecar: 'sidecar' },
        ['stop redis', 'stop sidecar'],
    ],
    [
        'kill() kills its sidecar before Redis',
        'kill',
        { sidecar: 'sidecar' },
        ['kill sidecar', 'kill redis'],
    ],
])("a broker's %s", async (_, method, options, expected) => {
    fleet = await startFleet({ brokers: 1, ...options });
    await fleet.brokers[0][method]();

    expect(steps).toEqual(expected);
});

it("passes the fleet's settings to a sidecar", async () => {
    fleet = await startFleet({
        brokers: 1,
        interval: 2,
        keyFile: '/keys',
        name: 'blue',
        sidecar: 'sidecar',
    });
    const flags = ['--interval', '--key-file', '--name', '--redis', '--to'];

    expect(flags.map(flag => processes[1].option(flag))).toEqual([
        '2',
        '/keys',
        'blue',
        fleet.brokers[0].address,
        `127.255.255.255:${fleet.port}`,
    ]);
});

it('uses the given UDP port and heartbeat interval', async () => {
    fleet = await startFleet({ brokers: 1, interval: 2, port: 63001 });

    expect(announcers).toMatchObject([{ destinations: ['127.255.255.255:63001'], interval: 2 }]);
});

it('starting a running broker has no effect', async () => {
    fleet = await startFleet({ brokers: 1 });
    await fleet.brokers[0].start();

    expect([processes.length, announcers.length]).toEqual([1, 1]);
});

it('a fleet stops at the end of an "await using" block', async () => {
    fleet = await startFleet({ brokers: 1 });
    await fleet[Symbol.asyncDispose]();

    expect(processes[0].isRunning).toBe(false);
});

it('a killed broker restarts on the same port, with a new announcer', async () => {
    fleet = await startFleet({ brokers: 1 });
    await fleet.brokers[0].kill();
    await fleet.brokers[0].start();

    expect(processes[1].args).toEqual(processes[0].args);
    expect(announcers).toHaveLength(2);
});

it('a broker that fails to start is killed and left out of the fleet', async () => {
    fleet = await startFleet({ brokers: 1 });
    jest.spyOn(FakeAnnouncer.prototype, 'start').mockRejectedValueOnce(new Error('no socket'));

    await expect(fleet.add()).rejects.toThrow('no socket');
    expect(processes.map(({ isRunning }) => isRunning)).toEqual([true, false]);
    expect(fleet.brokers).toHaveLength(1);
});

it('stop() kills every broker, destroys the manager and deletes the data', async () => {
    fleet = await startFleet();
    const directory = dirname(processes[0].option('--dir'));

    expect(existsSync(directory)).toBe(true);
    await fleet.stop();
    expect(processes.map(({ isRunning }) => isRunning)).toEqual([false, false]);
    expect(manager.destroy).toHaveBeenCalled();
    expect(existsSync(directory)).toBe(false);
});

it('startFleet() cleans up if a broker fails to start', async () => {
    await expect(startFleet({ args: ['--invalid'], brokers: 1 })).rejects.toThrow('bad directive');

    expect(manager.destroy).toHaveBeenCalled();
    expect(existsSync(dirname(processes[0].option('--dir')))).toBe(false);
});

it.each([
    ['stop', 'start'],
    ['leave', 'announce'],
])('after %s(), %s() gives a broker a new announcer', async (end, resume) => {
    fleet = await startFleet({ brokers: 1 });
    await fleet.brokers[0][end]();
    await fleet.brokers[0][resume]();

    expect(announcers).toMatchObject([{ interval: 0.1 }, { interval: 0.1 }]);
});

it('a broker has only one sidecar, with no name or key file by default', async () => {
    fleet = await startFleet({ brokers: 1, sidecar: 'sidecar' });
    await fleet.brokers[0].announce();

    expect(processes).toHaveLength(2);
    expect(processes[1].option('--redis')).toBe(`127.0.0.1:${fleet.brokers[0].port}`);
    expect(processes[1].args.join(' ')).not.toMatch(/--name|--key-file/);
});

it.each(['start', 'announce'])('%s() launches nothing once the fleet has stopped', async method => {
    fleet = await startFleet({ brokers: 1 });
    await fleet.stop();

    await expect(fleet.brokers[0][method]()).rejects.toThrow('the fleet has been stopped');
    expect([processes.length, announcers.length]).toEqual([1, 1]);
});

it.each([['--hz 5'], [['--hz', 5]]])('startFleet() rejects the arguments %j', async args => {
    await expect(startFleet({ args })).rejects.toThrow('must be an array of strings');
});

it("passes the fleet's logger to queues and announcers", async () => {
    fleet = await startFleet({ brokers: 1, logger: console });

    expect(fleet.options.logger).toBe(console);
    expect(announcers[0].logger).toBe(console);
});
