'use strict';

let clusterOptions;
let core;
let create;
let wrapCreate;

beforeEach(() => {
    jest.replaceProperty(process, 'env', {});
    jest.isolateModules(() => {
        ({ wrapCreate } = require('../../../lib/default-manager/wrap-core.js'));
    });
    clusterOptions = jest.fn(() => ({ clusterManagers: ['shared'] }));
    create = jest.fn((_, options) => options);
    core = { default: { create } };
    wrapCreate(core, clusterOptions, 'register');
});
afterEach(() => jest.restoreAllMocks());

const optionsAfter = options => core.default.create('Work', options);

it('gives one shared manager to every queue that uses the default address', () => {
    expect(clusterOptions).not.toHaveBeenCalled();
    for (const options of [undefined, { prefix: 'app' }, { host: 'localhost', port: '6379' }]) {
        expect(optionsAfter(options)).toEqual({ ...options, clusterManagers: ['shared'] });
    }
    expect(clusterOptions).toHaveBeenCalledTimes(1);
});

it.each([
    ['host', { host: 'cache' }],
    ['port', { port: 6380 }],
    ['cluster', { cluster: [] }],
    ['clusterManagers', { clusterManagers: ['own'] }],
])('leaves a queue alone if it has its own %s option', (_, options) => {
    process.env.REDIS_PASSWORD = 'secret';

    expect(optionsAfter(options)).toBe(options);
});

it.each([
    [
        "takes a queue's credentials from the environment",
        {},
        { password: 'secret', username: 'app' },
    ],
    [
        "keeps a queue's own username, but takes the password from the environment",
        { username: 'own' },
        { password: 'secret', username: 'own' },
    ],
    [
        "ignores the environment's credentials if a queue has its own password",
        { password: 'own' },
        { password: 'own' },
    ],
])('%s', (_, options, expected) => {
    Object.assign(process.env, { REDIS_PASSWORD: 'secret', REDIS_USERNAME: 'app' });

    expect(optionsAfter(options)).toEqual({ ...expected, clusterManagers: ['shared'] });
});

it('passes any other arguments to core', () => {
    core.default.create('Work', {}, 'mode');

    expect(create).toHaveBeenCalledWith('Work', expect.anything(), 'mode');
    expect(create.mock.contexts).toEqual([core.default]);
});

it.each([
    ['warns that IMQ_CONCURRENCY is ignored for a queue with its own host', { host: 'cache' }, 1],
    [
        "leaves the IMQ_CONCURRENCY warning to a queue's own manager",
        { clusterManagers: ['own'] },
        0,
    ],
])('%s', (_, options, count) => {
    const logger = { warn: jest.fn() };

    process.env.IMQ_CONCURRENCY = '8';
    optionsAfter({ ...options, logger });

    expect(logger.warn).toHaveBeenCalledTimes(count);
});

it('wraps each copy of core only once', () => {
    const wrapper = core.default.create;

    wrapCreate({ default: core }, clusterOptions, 'register');
    expect(core.default.create).toBe(wrapper);
});

it("throws ERR_REGISTER if core doesn't export IMQ.create()", () => {
    expect(() => wrapCreate({}, clusterOptions, 'register')).toThrow(
        expect.objectContaining({ code: 'ERR_REGISTER' }),
    );
});

it('ignores REDIS_USERNAME without REDIS_PASSWORD', () => {
    process.env.REDIS_USERNAME = 'app';

    expect(optionsAfter({})).toEqual({ clusterManagers: ['shared'] });
});
