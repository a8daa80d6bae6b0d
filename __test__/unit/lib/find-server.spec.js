'use strict';

// How the tests and `dev` get a Redis server. No programs are actually run.

const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { delimiter, join } = require('node:path');

const run = jest.fn();
let installed;

jest.mock('node:child_process', () => ({
    execFileSync: run,
    spawnSync: name => ({ status: installed.includes(name) ? 0 : 127 }),
}));

const ensureRedis = require('../../../lib/testing/ensure-redis.js');
const { USER_CACHE, findServer } = require('../../../lib/testing/find-server.js');

const DOWNLOADED = join(USER_CACHE, 'redis', 'bin', 'redis-server');

it.each([
    ['prefers Redis over Valkey', ['valkey-server', 'redis-server'], 'redis-server'],
    ['prefers Valkey over a downloaded Redis', [DOWNLOADED, 'valkey-server'], 'valkey-server'],
    ['falls back to a downloaded Redis', [DOWNLOADED], DOWNLOADED],
])('findServer() %s', (_, programs, expected) => {
    installed = programs;

    expect(findServer()).toBe(expected);
});

describe('ensureRedis', () => {
    let cacheRoot;

    beforeEach(() => {
        cacheRoot = mkdtempSync(join(tmpdir(), 'imqueue-cache-'));
        installed = ['conda'];
        run.mockReset().mockReturnValue('');
        jest.replaceProperty(process, 'env', { PATH: 'system' });
        jest.spyOn(console, 'error').mockImplementation(() => {});
    });

    afterEach(() => {
        jest.restoreAllMocks();
        rmSync(cacheRoot, { recursive: true });
    });

    it('downloads nothing if Redis is installed, and puts its caches last on the PATH', () => {
        installed = ['redis-server'];
        ensureRedis({ cacheRoot });

        expect(run).not.toHaveBeenCalled();
        expect(process.env.PATH.split(delimiter)).toEqual([
            'system',
            join(cacheRoot, 'redis', 'bin'),
            join(USER_CACHE, 'redis', 'bin'),
        ]);
    });

    it.each([
        [
            'downloads Redis and its missing libraries with apt',
            'apt-get',
            /download redis-server redis-tools liblzf1$/,
        ],
        [
            'falls back to conda-forge',
            'conda',
            /--override-channels --channel conda-forge redis-server$/,
        ],
    ])('%s', (_, workingTool, lastArguments) => {
        run.mockImplementation(tool => {
            if (tool !== workingTool) {
                throw new Error('not found');
            }
            installed.push('redis-server');
            return 'Inst adduser (3.1)\nInst liblzf1 (3.6)\nConf liblzf1 (3.6)';
        });
        ensureRedis({ cacheRoot });

        expect(run.mock.lastCall[1].join(' ')).toMatch(lastArguments);
    });

    it('explains how to install Redis if none of the downloads can run', () => {
        expect(() => ensureRedis({ cacheRoot })).toThrow('To install Redis');
    });
});
