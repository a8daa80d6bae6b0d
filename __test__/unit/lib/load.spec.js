'use strict';

const { version } = require('../../../package.json');

jest.mock('../../../binding.js', () => ({}));

let binding;
let loadBinding;

beforeEach(() => {
    binding = require('../../../binding.js');
    jest.isolateModules(() => {
        ({ loadBinding } = require('../../../lib/native/load.js'));
    });
});

it('rejects a binary from another version on every attempt, until the version matches', () => {
    binding.VERSION = '0.0.0-other';
    expect(loadBinding).toThrow('found a native binary of version 0.0.0-other');
    expect(loadBinding).toThrow(expect.objectContaining({ code: 'ERR_NATIVE_BINDING' }));

    binding.VERSION = version;
    expect(loadBinding()).toBe(binding);
});

it('leaves process.report as it was', () => {
    const { report } = process;

    binding.VERSION = version;
    loadBinding();
    expect(process.report).toBe(report);
});
