'use strict';

const { RunningCli } = require('../../helpers/cli.js');
const { startFakeTcpServer } = require('../../helpers/fake-tcp-server.js');
const { Sender, freePort } = require('../../helpers/udp.js');

/** What a server may answer that is no Redis, or a hostile one, and what `watch` shows then. */
const ANSWERS = [
    ['an array of any length', '*4294967296\r\n', /up: this is no Redis$/],
    ['a number to everything', ':1\r\n', /up: this is no Redis$/],
    [
        'an error that repeats the password',
        "-ERR unknown command 'AUTH', with args beginning with: 'secret'\r\n",
        /up: AUTH failed$/,
    ],
    ['what a terminal obeys', '-NOPERM \x1b[2J\n\r\n', /up: this Redis user lacks a permission$/],
];

describe('a broker that answers nonsense', () => {
    let command;
    let port;
    let sender;
    let server;

    beforeEach(async () => {
        port = await freePort();
        sender = new Sender(port);
        const env = { REDIS_PASSWORD: 'secret' };
        command = new RunningCli(['watch', '--events', '--port', String(port)], { env });
    });

    afterEach(async () => {
        sender.close();
        await command.close();
        await server.close();
    });

    it.each(ANSWERS)(
        'should not end the command, and not get text into its output: %s',
        async (_, answer, shown) => {
            server = await startFakeTcpServer(answer);

            const broker = { host: '127.0.0.1', interval: 60, port: server.port };
            const timer = setInterval(() => sender.up(broker), 100);
            try {
                await command.logged(shown);
            } finally {
                clearInterval(timer);
            }
            const text = command.lines.join('');
            expect(text).not.toMatch(/secret|\p{Cc}/u);
            expect(await command.end()).toBe(0);
        },
    );
});
