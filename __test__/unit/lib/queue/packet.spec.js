'use strict';

const zlib = require('node:zlib');

const { version } = require('../../../../package.json');

const decompressZstd = jest.fn();

jest.mock('../../../../binding.js', () => ({ VERSION: version, decompressZstd }));

const { checkSize, decode, encode, isReplyQueue } = require('../../../../lib/queue/packet.js');

const ENVELOPE = { id: 'id', message: 'é€😀'.repeat(100), from: 'Work' };
const TEXT = JSON.stringify(ENVELOPE);
const BYTES = Buffer.byteLength(TEXT);
const TOO_LARGE = expect.objectContaining({ code: 'ERR_MESSAGE_TOO_LARGE', name: 'RangeError' });

const gzip = content => zlib.gzipSync(content).toString('latin1');

describe('encode', () => {
    it.each([
        ['by default', {}],
        ['if compressAbove is 0', { compressAbove: 0 }],
        ['if the packet is no larger than compressAbove', { compressAbove: TEXT.length }],
    ])('writes plain JSON %s', (_, options) => {
        expect(encode(ENVELOPE, options)).toBe(TEXT);
    });

    it('writes gzip with useGzip, which overrides compressAbove', () => {
        expect(encode(ENVELOPE, { compressAbove: 1, useGzip: true })).toBe(gzip(TEXT));
    });

    it('writes zstd above compressAbove', () => {
        const frame = zlib.zstdCompressSync(TEXT).toString('base64');

        expect(encode(ENVELOPE, { compressAbove: TEXT.length - 1 })).toBe(`Z${frame}`);
    });

    it('rejects oversized JSON even if it would fit once compressed', () => {
        expect(() => encode(ENVELOPE, { useGzip: true }, BYTES - 1)).toThrow(TOO_LARGE);
    });

    it('rejects a packet that compression pushes over the limit', () => {
        expect(() => encode({}, { useGzip: true }, 10)).toThrow(TOO_LARGE);
    });
});

describe('checkSize', () => {
    it.each([
        ['a', 1],
        ['é', 2],
        ['€', 3],
        ['😀', 4],
    ])('counts %s as %d bytes', (character, bytes) => {
        const text = character.repeat(10);

        expect(checkSize(text, 10 * bytes)).toBe(text);
        expect(() => checkSize(text, 10 * bytes - 1)).toThrow(TOO_LARGE);
    });
});

describe('decode', () => {
    it('reads plain JSON', () => {
        expect(decode(TEXT)).toEqual(ENVELOPE);
    });

    it('expands gzip up to the limit and no further', () => {
        expect(decode(gzip(TEXT), BYTES)).toEqual(ENVELOPE);
        expect(() => decode(gzip(TEXT), BYTES - 1)).toThrow(/maxMessageBytes/);
    });

    it('passes a zstd frame and the limit to the addon', () => {
        decompressZstd.mockReturnValue(TEXT);

        expect(decode('ZAQID', 5000)).toEqual(ENVELOPE);
        expect(decompressZstd).toHaveBeenCalledWith(Buffer.from([1, 2, 3]), 5000);
    });

    it.each([
        ['the empty stand-in for an oversized packet', '', /maxMessageBytes/],
        ['broken JSON', '{', /JSON/],
        ['null', 'null', TypeError],
        ['a number', '1', TypeError],
        ['truncated gzip', gzip(TEXT).slice(0, 20), /unexpected end/],
        ['gzip with invalid UTF-8', gzip(Buffer.from('{"id":"\xff"}', 'latin1')), TypeError],
    ])('rejects %s', (_, packet, error) => {
        expect(() => decode(packet)).toThrow(error);
    });
});

it('isReplyQueue matches only the names that rpc clients use', () => {
    const replyQueues = ['Caller-1:client', 'imq:Caller-abc-42:client'];
    const others = ['Work', 'Work:client', 'Work-:client', 'Work1:client', 'Work-1:clients'];

    expect([...replyQueues, ...others].filter(isReplyQueue)).toEqual(replyQueues);
});

it('recognizes a reply queue only by the end of its name', () => {
    const names = [
        'A-12:client',
        'A-1:clients',
        'A-:client',
        'A1:client',
        'A-1:Client',
        'A-1:client\n',
    ];

    expect(names.filter(isReplyQueue)).toEqual(['A-12:client']);
});

it("decode() keeps a malformed packet's control characters out of its error", () => {
    expect(() => decode('\x1b[2J\u202e\n')).toThrow(/^[^\p{Cc}\u202e]+$/u);
});
