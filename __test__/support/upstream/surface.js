'use strict';

// Finds what an installed @imqueue package offers its users. Core 3.x is an ES module, which Jest
// can't `require`, so tests call this in a child process.

const { existsSync, globSync, readFileSync, realpathSync } = require('node:fs');
const { createRequire } = require('node:module');
const { join } = require('node:path');

const { TYPESCRIPT_5 } = require('../typescript.js');

const ts = require(TYPESCRIPT_5);

/** Every class has these, whatever it declares. */
const BUILT_IN_MEMBERS = new Set(['constructor', 'length', 'name', 'prototype']);

/**
 * Lists a package's exports as `name`, its methods and accessors as `Class.name()`, its options as
 * `SomeOptions.name`, and each word in its code that starts with `IMQ_` as `$IMQ_NAME`.
 *
 * @param {string} directory - the project that has the package in its `node_modules`
 * @param {string} name - such as `@imqueue/core`
 * @returns {string[]}
 */
function readSurface(directory, name) {
    // This throws if it's missing, where `require` could find a parent directory's copy.
    const root = realpathSync(join(directory, 'node_modules', name));
    const files = pattern =>
        globSync(pattern, { cwd: root, exclude: ['node_modules/**'] }).map(file =>
            join(root, file),
        );
    const code = files('**/*.{js,mjs,cjs}')
        .map(file => readFileSync(file, 'utf8'))
        .join('\n');
    const exported = createRequire(join(directory, 'package.json'))(name);
    // Leave out what comes from elsewhere: core exports ioredis, and rpc exports all of core.
    const functions = Object.values(exported).filter(
        value => typeof value === 'function' && code.includes(String(value)),
    );
    const { hidden, names: declared } = readDeclarations(files('**/*.d.{ts,mts,cts}'));
    const variables = code.match(/\bIMQ_[A-Z\d_]*[A-Z\d]\b/g) ?? [];
    const names = new Set([
        ...Object.keys(exported).filter(key => key !== '__esModule'),
        ...functions.flatMap(loadedMethods),
        ...declared,
        ...variables.map(variable => `$${variable}`),
    ]);

    return [...names.difference(hidden)].sort();
}

/** Finds a class's methods in the running code, since the declarations can omit some. */
function loadedMethods(value) {
    return [value, value.prototype ?? {}]
        .flatMap(owner => Object.entries(Object.getOwnPropertyDescriptors(owner)))
        .filter(([key]) => !BUILT_IN_MEMBERS.has(key))
        .filter(([, member]) => typeof (member.get ?? member.value) === 'function')
        .map(([key]) => `${value.name}.${key}()`);
}

/** Finds the options and methods in `.d.ts` files. Private methods are returned as `hidden`. */
function readDeclarations(files) {
    const program = ts.createProgram(files, {
        lib: ['lib.es5.d.ts'],
        moduleResolution: ts.ModuleResolutionKind.Bundler,
        types: [],
    });
    const checker = program.getTypeChecker();
    // rpc's options extend core's, which are listed under core.
    const isOwn = ({ declarations = [] }) =>
        declarations.some(node => files.includes(node.getSourceFile().fileName));
    const isMethod = member =>
        ts.isMethodDeclaration(member) ||
        ts.isAccessor(member) ||
        (member.type !== undefined && ts.isFunctionTypeNode(member.type));
    const hidden = new Set();
    const names = [];

    for (const node of files.flatMap(file => program.getSourceFile(file).statements)) {
        const owner = node.name?.text;

        if (ts.isClassDeclaration(node)) {
            for (const member of node.members.filter(({ name }) => name)) {
                const name = `${owner}.${member.name.text}()`;

                if (ts.getCombinedModifierFlags(member) & ts.ModifierFlags.Private) {
                    hidden.add(name);
                } else if (isMethod(member)) {
                    names.push(name);
                }
            }
        } else if (owner?.endsWith('Options') && !ts.isFunctionDeclaration(node)) {
            const options = checker.getTypeAtLocation(node.name).getProperties();

            names.push(...options.filter(isOwn).map(option => `${owner}.${option.name}`));
        }
    }
    return { hidden, names };
}

/** Lists the names in a project's core, rpc and job, by package. Only job may be missing. */
function readSurfaces(directory) {
    const hasJob = existsSync(join(directory, 'node_modules/@imqueue/job'));
    const names = ['@imqueue/core', '@imqueue/rpc', ...(hasJob ? ['@imqueue/job'] : [])];

    return Object.fromEntries(names.map(name => [name, readSurface(directory, name)]));
}

exports.readSurfaces = readSurfaces;
