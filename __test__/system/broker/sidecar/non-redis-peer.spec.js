'use strict';

const { connect } = require('node:net');

const { sleep } = require('../../../../harness/wait.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { createFixture } = require('./fixture.js');

describe('a sidecar connected to something other than Redis', () => {
    const fixture = createFixture();

    const serve = async answer => fixture.keep(await startFakeTcpServer(answer));

    it("logs that the server isn't Redis", async () => {
        const web = await serve(socket => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n'));
        const sidecar = await fixture.sidecar(web.address);
        await sidecar.logged(/it cannot be reached: the reply did not come from a Redis/);
    });

    it('stops reading an endless reply', async () => {
        const flood = await serve(function more(socket) {
            if (socket.writable) {
                socket.write(`+${'x'.repeat(65_536)}`, () => more(socket));
            }
        });
        const sidecar = await fixture.sidecar(flood.address);
        await sidecar.logged(/the reply did not come from a Redis/);
    });

    it('backs off before reconnecting', async () => {
        for (const answer of [
            socket => socket.end(),
            // Imitates a Redis that replies once and then runs out of connections.
            socket => socket.once('data', () => socket.end('$0\r\n\r\n')),
        ]) {
            const closing = await serve(answer);
            const sidecar = await fixture.sidecar(closing.address);
            await sidecar.logged(/not announced/);
            await sleep(1500);
            expect(closing.sockets.length).toBeLessThan(15);
            expect(sidecar.lines.length).toBeLessThan(6);
        }
    });

    it('also backs off if the server replies but keeps closing the connection', async () => {
        const fickle = await serve(socket => {
            socket.setEncoding('utf8').on('data', command => {
                socket.write(command.includes('PING') ? '+PONG\r\n' : '-NOPERM\r\n');
                if (command.includes('\nGET\r')) {
                    socket.end();
                }
            });
        });
        await fixture.sidecar(fickle.address);
        await fixture.recorder.up();
        await sleep(1000);
        expect(fickle.sockets.length).toBeGreaterThan(5);
        expect(fickle.sockets.length).toBeLessThan(80);
    });

    it('detects a crash through a proxy', async () => {
        const redis = await fixture.redis();
        const proxy = await serve(socket => {
            const behind = connect(redis.port, '127.0.0.1');
            behind
                .on('error', () => socket.destroy())
                .pipe(socket)
                .pipe(behind);
            behind.once('close', () => socket.destroy());
        });
        await fixture.sidecar(proxy.address);
        const up = await fixture.recorder.up({ address: proxy.address });
        const killed = redis.signal('SIGKILL');
        const down = await fixture.recorder.down({ id: up.id });
        expect(down.at - killed).toBeLessThan(250);
    });

    it('only opens one connection to an unresponsive server', async () => {
        const mute = await serve(() => {});
        const sidecar = await fixture.sidecar(mute.address);
        await sidecar.logged(/not announced: it has not replied for 5s/);
        expect(mute.sockets.length).toBe(1);
    });
});
