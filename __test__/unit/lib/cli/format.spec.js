'use strict';

const {
    brokerStatus,
    list,
    plural,
    printable,
    printableJson,
} = require('../../../../lib/cli/format.js');

it('pluralizes counts and truncates long lists', () => {
    expect([0, 1, 2].map(count => plural(count, 'key'))).toEqual(['0 keys', '1 key', '2 keys']);
    expect([list([...'abc']), list([...'abcde'])]).toEqual(['a, b, c', 'a, b, c and 2 more']);
});

it.each([
    ['up', 'up', undefined],
    ['up, out of memory', 'up', { code: 'memoryFull', message: 'is out of memory' }],
    ['up, says it is busy', 'up', { message: 'says it is busy' }],
    ['lost: connection refused', 'lost', { code: 'refused', message: 'is refusing connections' }],
])('describes a broker as "%s"', (expected, state, fault) => {
    expect(brokerStatus({ fault, state })).toBe(expected);
});

it('replaces control characters in text, and escapes them in JSON', () => {
    const text = 'Cp\x1b\x9b\u2028\u2029\u202e😀';

    expect(printable(text)).toBe(`Cp${'\uFFFD'.repeat(5)}😀`);
    expect(printableJson([text])).toBe('["Cp\\u001b\\u009b\\u2028\\u2029\\u202e😀"]');
});
