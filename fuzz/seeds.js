'use strict';

// Seeds fuzz/corpus with the test examples, for scripts/fuzz.sh.

const { mkdirSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');

const examples = require('../__test__/support/fixtures/datagrams.json');

const folder = join(__dirname, 'corpus', 'datagram');

mkdirSync(folder, { recursive: true });
examples.forEach(({ hex }, index) => {
    writeFileSync(join(folder, `example-${index}`), Buffer.from(hex, 'hex'));
});

const replies = join(__dirname, 'corpus', 'replies');

mkdirSync(replies, { recursive: true });
writeFileSync(
    join(replies, 'example'),
    `\x03+OK\r\n*3\r\n:-7\r\n*2\r\n$-1\r\n$2\r\nab\r\n$30\r\n${'x'.repeat(30)}\r\n-ERR no\r\n*0\r\n`,
);
