'use strict';

// A new upstream feature can bypass our transport without failing any other test. These tests need
// no Redis, but this is the suite that runs against the latest upstream, with `IMQ_CORE_DIR`.

const { mkdirSync, mkdtempDisposableSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');

const imqueue = require('../../harness/imqueue.js');
const { MANAGER_CHECKS, readManagerOptions } = require('../../lib/options.js');
const { readSource } = require('../support/repository.js');
const { runScript } = require('../support/run-node.js');
const { REVIEWED } = require('../support/upstream/reviewed.js');

const reviewed = REVIEWED.flatMap(({ names }) => names);

/** Returns the names in a project's @imqueue packages, by package. */
async function readSurfaces(directory) {
    const { code, stderr, stdout } = await runScript(`
        const { readSurfaces } = require('./__test__/support/upstream/surface.js');

        console.log(JSON.stringify(readSurfaces(${JSON.stringify(directory)})));
    `);

    if (code !== 0) {
        throw new Error(`cannot read the packages in ${directory}: ${stderr}`);
    }
    return JSON.parse(stdout);
}

function checkReviewed(surfaces) {
    const lines = Object.entries(surfaces).flatMap(([source, names]) =>
        names.filter(name => !reviewed.includes(name)).map(name => `  ${source}: ${name}`),
    );

    if (lines.length > 0) {
        throw new Error(
            `Nobody has checked what these do with our manager:\n${lines.join('\n')}\n` +
                "Read upstream's changelog, and try each one. If we ignore it in a way that " +
                'changes or loses work, implement it. Then add it to ' +
                '__test__/support/upstream/reviewed.js, and update docs/compatibility.md.',
        );
    }
}

describe('the installed @imqueue packages', () => {
    let surfaces;

    /** The installed and the reviewed options of these types, so that any core checks them all. */
    const optionsOf = (...types) => [
        ...new Set(
            [...Object.values(surfaces).flat(), ...reviewed]
                .map(name => name.split('.'))
                .filter(([type]) => types.includes(type))
                .map(([, option]) => option),
        ),
    ];

    beforeAll(async () => {
        surfaces = await readSurfaces(imqueue.directory);
    });

    it('have no export, method, option or variable that is missing from the reviewed list', () => {
        // If upstream moves or renames its files and types, we could find nothing and pass.
        expect(surfaces).toMatchObject({
            '@imqueue/core': expect.arrayContaining([
                'RedisQueue',
                'RedisQueue.send()',
                'IMQOptions.password',
                'UDPClusterManagerOptions.port',
                '$IMQ_SHUTDOWN_TIMEOUT',
            ]),
            '@imqueue/rpc': expect.arrayContaining([
                'IMQClient.start()',
                'IMQClientOptions.timeout',
                'IMQServiceOptions.multiProcess',
            ]),
        });
        checkReviewed(surfaces);
    });

    it("have no manager option that our manager doesn't accept", () => {
        expect(Object.keys(MANAGER_CHECKS)).toEqual(
            expect.arrayContaining(optionsOf('UDPClusterManagerOptions')),
        );
    });

    it('have no queue option that our manager takes without saying where it belongs', () => {
        const reaction = option => {
            try {
                return readManagerOptions({ [option]: true }).warnings.join();
            } catch (error) {
                return error.message;
            }
        };
        const missingFromQueueOptions = optionsOf(
            'IMQOptions',
            'IMQClientOptions',
            'IMQServiceOptions',
        )
            // Core declares `id` along with `host` and `port`, but only reads it from a server.
            .filter(option => option !== 'id' && !Object.hasOwn(MANAGER_CHECKS, option))
            .filter(option => !reaction(option).includes('it belongs in the options of'));

        expect(missingFromQueueOptions).toEqual([]);
    });
});

describe('a new upstream release', () => {
    it('fails the check, which names each addition and nothing else', async () => {
        using project = mkdtempDisposableSync(join(tmpdir(), 'imqueue-upstream-'));
        const files = {
            'core/package.json': '{ "type": "module" }',
            'core/index.js': `
                export { EventEmitter } from 'node:events';
                export * from './src/queue.js';
                export const newExport = () => process.env.IMQ_NEW_PROPERTY;`,
            'core/src/queue.js': `
                export class RedisQueue {
                    static newStatic() {}
                    get newGetter() { return process.env['IMQ_NEW_STRING']; }
                    newInner() {}
                    newUndeclared() {}
                    secret() {}
                    send() {}
                }`,
            'core/src/queue.d.ts': `
                interface Connection { newInherited: string; password: string }
                export interface IMQOptions extends Partial<Connection> { newOption?: number }
                export type UDPClusterManagerOptions = { newManagerOption?: string[]; port: number };
                export declare class RedisQueue {
                    newField: () => void;
                    newInner(): void;
                    private secret;
                    send(): void;
                }`,
            'rpc/index.js': 'exports.IMQClient = class IMQClient { newCall() {} start() {} };',
            'rpc/node_modules/other/index.js': 'process.env.IMQ_NOT_THEIRS;',
            'job/index.js': '',
            'job/index.d.ts': 'export interface PushOptions { delay: number; newPush: number }',
        };

        for (const [file, text] of Object.entries(files)) {
            const path = join(project.path, 'node_modules/@imqueue', file);

            mkdirSync(dirname(path), { recursive: true });
            writeFileSync(path, text);
        }
        const surfaces = await readSurfaces(project.path);

        expect(() => checkReviewed(surfaces)).toThrow(`with our manager:
  @imqueue/core: $IMQ_NEW_PROPERTY
  @imqueue/core: $IMQ_NEW_STRING
  @imqueue/core: IMQOptions.newInherited
  @imqueue/core: IMQOptions.newOption
  @imqueue/core: RedisQueue.newField()
  @imqueue/core: RedisQueue.newGetter()
  @imqueue/core: RedisQueue.newInner()
  @imqueue/core: RedisQueue.newStatic()
  @imqueue/core: RedisQueue.newUndeclared()
  @imqueue/core: UDPClusterManagerOptions.newManagerOption
  @imqueue/core: newExport
  @imqueue/rpc: IMQClient.newCall()
  @imqueue/job: PushOptions.newPush
Read upstream's changelog`);
    });
});

describe('the reviewed list', () => {
    it('gives each name one verdict', () => {
        expect(reviewed.filter((name, index) => reviewed.indexOf(name) !== index)).toEqual([]);
    });

    it('matches the table in docs/compatibility.md', () => {
        const bare = name => name.replace(/^(\$|\w+\.)/, '');
        const rows = REVIEWED.map(({ label, names, note, verdict }) => {
            const shown = label ?? `\`${[...new Set(names.map(bare))].sort().join('`, `')}\``;

            return `| ${shown} | ${verdict[0].toUpperCase()}${verdict.slice(1)} | ${note} |`;
        });
        const [, table] = /\| Status \| Notes \|\n.*\n([^]*?)\n\n/.exec(
            readSource('docs/compatibility.md'),
        );

        expect(table).toBe(rows.join('\n'));
    });
});
