'use strict';

const { errorDetails, errorJson, errorText } = require('../../../lib/util/error-text.js');

const UNKNOWN = 'unknown error (cannot convert it to a string)';

const anError = (message, fields) => Object.assign(new Error(message), fields);

function revokedProxy() {
    const { proxy, revoke } = Proxy.revocable({}, {});

    revoke();
    return proxy;
}

class Request {
    header = 'Authorization: Bearer secret';
}

it.each([
    ['undefined', () => undefined, 'undefined'],
    ['null', () => null, 'null'],
    ['a string', () => 'no\nroom', 'no room'],
    ['a BigInt', () => 1n, '1n'],
    ['a symbol', () => Symbol('full'), 'Symbol(full)'],
    [
        'a plain object',
        () => ({ config: { key: 'secret' }, status: 503 }),
        '{ config: [Object], status: 503 }',
    ],
    [
        'an object without a prototype',
        () => Object.assign(Object.create(null), { status: 503 }),
        '[Object: null prototype] { status: 503 }',
    ],
    [
        'a class instance',
        () =>
            new (class Failure {
                status = 503;
            })(),
        'Failure { status: 503 }',
    ],
    [
        "an error whose message isn't text",
        () => anError('a', { apiKey: 'secret', message: { text: 'no' } }),
        'Error',
    ],
    ['a wrapped error', () => ({ error: { message: 'no' } }), '{ error: [Object] }; caused by no'],
    [
        'headers as a cause',
        () => anError('a', { cause: { token: 'secret' } }),
        'Error: a; caused by [Object]',
    ],
    ['a revoked proxy', revokedProxy, UNKNOWN],
    [
        'a getter that throws',
        () => ({
            get message() {
                throw new Error('no');
            },
        }),
        UNKNOWN,
    ],
    [
        'an rpc error',
        () => ({ args: 'secret', code: 'NO_USER', message: 'not found' }),
        'not found (NO_USER)',
    ],
    [
        'an error with attachments',
        () => anError('503', { request: new Request(), token: 'secret' }),
        'Error: 503',
    ],
    ['an error with a code', () => anError('EPIPE', { code: 'EPIPE' }), 'Error: EPIPE'],
    [
        'a cause that is not an error',
        () => anError('a', { cause: new Request() }),
        'Error: a; caused by [Request]',
    ],
    [
        'a cause that cannot be read',
        () => anError('a', { cause: revokedProxy() }),
        `Error: a; caused by ${UNKNOWN}`,
    ],
    [
        'a refused connection',
        () =>
            new TypeError('fetch failed', {
                cause: new AggregateError([anError('::1'), { value: 'secret' }]),
            }),
        'TypeError: fetch failed; caused by AggregateError; caused by Error: ::1',
    ],
])('describes %s', (_, create, text) => {
    expect(errorText(create())).toBe(text);
    expect(errorDetails(create())).not.toMatch(/\n|secret/);
});

it('shows the stack of an error and of its cause, with their current messages', () => {
    const connect = () => new Error('refused');
    const query = () => new Error('failed', { cause: connect() });
    const error = query();

    error.message = 'job 7: failed';
    expect(errorDetails(error)).toMatch(
        /^Error: job 7: failed at query \(.*; caused by Error: refused at connect \(/,
    );
});

it('stops at a cause that it has already shown', () => {
    const error = anError('a');

    error.cause = anError('b', { cause: error });
    expect(errorText(error)).toBe('Error: a; caused by Error: b');
});

it('keeps the stack of a huge error, and limits an endless chain of causes', () => {
    const endless = () => ({
        get cause() {
            return endless();
        },
        message: 'x'.repeat(1e6),
        stack: 'at app.js:1\n'.repeat(1e4),
    });
    const text = errorDetails(endless());

    expect(text).toContain('x at app.js:1');
    expect(text.length).toBeLessThan(21_000);
});

describe("a dead letter's error", () => {
    const stored = error => JSON.parse(errorJson(error));

    it('has its name, code, message, stack and causes, but no other property', () => {
        const cause = anError('refused', { request: new Request() });
        const json = errorJson(anError('mail\nis down', { cause, code: 503, token: 'secret' }));

        expect(JSON.parse(json)).toEqual({
            code: '503',
            message: 'mail is down',
            name: 'Error',
            stack: expect.stringMatching(/^at .*; caused by Error: refused at /),
        });
        expect(json).not.toContain('secret');
    });

    it.each([
        ['null', () => null, 'null'],
        ['a string', () => 'no room', 'no room'],
        ['a nested object', () => ({ config: { key: 'secret' } }), '{ config: [Object] }'],
        ['a revoked proxy', revokedProxy, UNKNOWN],
        ['half of a surrogate pair', () => 'a\ud83d', 'a\ufffd'],
    ])('only has a message for %s', (_, create, message) => {
        expect(stored(create())).toEqual({ message });
    });

    it('is bounded, and shows no more of a message than the log', () => {
        const huge = 'x'.repeat(10_000_000);
        const fields = { code: huge, name: huge, stack: `at ${huge}` };
        const error = anError(huge, { ...fields, cause: anError(huge, fields) });

        expect(errorJson(error).length).toBeLessThan(5500);
        expect(errorText(error)).toContain(
            `${stored(error).name}: ${stored(error).message} `.trim(),
        );
    });
});
