'use strict';

const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { waitForEvent } = require('../../../harness/wait.js');
const { createLogger } = require('../../support/fake-package.js');
const { ROOT } = require('../../support/repository.js');
const { onLinux } = require('../../support/skip-if.js');
const { Sender, announceToHost, freePort } = require('../../support/udp.js');

const itOnLinux = onLinux('only Linux lists threads in /proc', it);

/**
 * A dependency tree can contain two versions of the package, each with its own addon, network
 * thread and socket.
 */
describe('two copies of the package in one process', () => {
    let folder;
    let copies;
    let port;
    let sender;
    let managers;

    beforeAll(() => {
        folder = fs.mkdtempSync(join(tmpdir(), 'imqueue-udp-copies-'));
        copies = ['first', 'second'].map(copy);
    });

    afterAll(() => fs.rmSync(folder, { recursive: true, force: true }));

    beforeEach(async () => {
        port = await freePort();
        sender = new Sender(port);
        managers = copies.map(({ RustUDPClusterManager }) => {
            return new RustUDPClusterManager({ port, logger: createLogger() });
        });
        await Promise.all(managers.map(manager => waitForEvent(manager, 'listening')));
    });

    afterEach(async () => {
        sender.close();
        await Promise.all(managers.map(manager => manager.destroy()));
    });

    function copy(name) {
        const target = join(folder, name);
        const files = fs
            .readdirSync(ROOT)
            .filter(file => /^(index|binding)\.js$|\.node$/.test(file));
        [...files, 'lib', 'package.json'].forEach(file => {
            fs.cpSync(join(ROOT, file), join(target, file), { recursive: true });
        });
        return require(join(target, 'index.js'));
    }

    const added = (manager, id) => waitForEvent(manager, 'add', server => server.id === id);

    itOnLinux('each run their own network thread', () => {
        const threads = fs
            .readdirSync('/proc/self/task')
            .map(id => fs.readFileSync(`/proc/self/task/${id}/comm`, 'utf8').trim());
        expect(threads.filter(name => name === 'imq-udp')).toHaveLength(2);
    });

    it('both receive a broadcast', async () => {
        const additions = managers.map(manager => added(manager, 'id-1'));
        await announceToHost(port, 'id-1');
        await Promise.all(additions);
    });

    it('both receive a unicast, although the kernel only delivers it to one', async () => {
        const additions = managers.map(manager => added(manager, 'id-1'));
        await sender.up({ id: 'id-1' });
        await Promise.all(additions);
    });
});

/** Jest reloads modules for each test file, but they all share one instance of the addon. */
describe('the package loaded twice', () => {
    function load() {
        let api;
        jest.isolateModules(() => {
            api = require('../../../index.js');
        });
        return api;
    }

    it('discovers brokers in both copies, and keeps working when one is destroyed', async () => {
        const port = await freePort();
        const sender = new Sender(port);
        const copies = [load(), load()];
        expect(copies[0].RustUDPClusterManager).not.toBe(copies[1].RustUDPClusterManager);

        const [first, second] = copies.map(({ RustUDPClusterManager }) => {
            return new RustUDPClusterManager({ port, logger: createLogger() });
        });
        const added = [waitForEvent(first, 'add'), waitForEvent(second, 'add')];
        await Promise.all([waitForEvent(first, 'listening'), waitForEvent(second, 'listening')]);
        await sender.up();
        await Promise.all(added);

        await first.destroy();
        const removed = waitForEvent(second, 'remove');
        await sender.down();
        await removed;

        await second.destroy();
        sender.close();
    });
});
