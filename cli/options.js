// @ts-check
'use strict';

const { readFileSync } = require('node:fs');
const { parseArgs } = require('node:util');

const { didYouMean, readEndpoint, readFlag } = require('../lib/validate.js');

/** @typedef {Record<string, string | undefined>} Variables */

/**
 * @typedef {object} Settings
 * @property {import('./redis.js').Access} access - how to connect to brokers
 * @property {{ host: string, port: number }[]} endpoints - `announce`: the Redis servers
 * @property {boolean} events - `watch`: lines instead of a table
 * @property {{ host: string, port: number }} http - `serve`: the address of the page
 * @property {boolean} json
 * @property {Partial<import('../index.js').RustUDPClusterManagerOptions>} manager - how to listen
 * @property {string} prefix - the prefix of queues in Redis
 */

const HELP = `Usage: npx imqueue-udp-cluster COMMAND [OPTIONS]

  watch     shows the brokers of the fleet, live
  doctor    finds out what is wrong, and says what to do first
  serve     serves a page for your browser, /metrics for Prometheus, /queues.json for KEDA
  announce  announces Redis servers, for tests: announce 127.0.0.1:6379

Options, the same as your services have:
  --port NUMBER           UDP port that brokers announce to (63000)
  --name NAME             only brokers of this name
  --key-file FILE         keys of the fleet (IMQ_FLEET_KEY_FILE)
  --username NAME         ACL user of Redis (REDIS_USERNAME)
  --password-file FILE    file with the password of Redis (or the password in REDIS_PASSWORD)
  --tls                   connect with TLS (IMQ_REDIS_TLS, also the other IMQ_REDIS_TLS_* variables)
  --prefix TEXT           prefix of your queues, if your services set "prefix" (imq)

watch:
  --events                one line for each change, instead of the table
  --json                  the same as JSON

doctor:
  --json                  all findings as JSON

serve:
  --http HOST:PORT        address of the page (127.0.0.1:8080)
`;

const text = /** @type {const} */ ({ type: 'string' });
const flag = /** @type {const} */ ({ type: 'boolean' });

const COMMON = {
    help: { ...flag, short: 'h' },
    'key-file': text,
    name: text,
    'password-file': text,
    port: text,
    prefix: text,
    tls: flag,
    username: text,
};

/** The options that only one command has. */
const COMMANDS = {
    announce: {},
    doctor: { json: flag },
    serve: { http: text },
    watch: { events: flag, json: flag },
};

/** Something on the command line, or in a variable, is wrong. The message names it. */
class UsageError extends Error {}

/**
 * @param {string[]} args
 * @param {Variables} env
 * @returns {{ command: string, settings: Settings } | undefined} `undefined` if help is asked for
 * @throws {UsageError}
 */
function readCommandLine([command, ...args], env) {
    if (command === undefined || ['help', '--help', '-h'].includes(command)) {
        return undefined;
    }
    if (!Object.hasOwn(COMMANDS, command)) {
        const names = Object.keys(COMMANDS);
        const meant = didYouMean(command, names);
        const hint = meant ? `Did you mean "${meant}"?` : `Commands: ${names.join(', ')}`;
        throw new UsageError(`Unknown command "${command}". ${hint}`);
    }
    const options = { ...COMMON, ...COMMANDS[/** @type {'watch'} */ (command)] };
    const { positionals, values } = parse(args, options, command === 'announce');

    if (values.help) {
        return undefined;
    }
    const endpoints = command === 'announce' ? readEndpoints(positionals) : [];
    return { command, settings: { ...readSettings(values, env), endpoints } };
}

function readEndpoints(/** @type {string[]} */ texts) {
    if (texts.length === 0) {
        throw new UsageError('Name a Redis to announce, for example: announce 127.0.0.1:6379');
    }
    return texts.map(written => {
        const endpoint = readEndpoint(written);
        if (!endpoint) {
            throw new UsageError(`A Redis must be HOST:PORT, got "${written}"`);
        }
        return endpoint;
    });
}

/** @returns {{ positionals: string[], values: Record<string, any> }} */
function parse(
    /** @type {string[]} */ args,
    /** @type {any} */ options,
    /** @type {boolean} */ allowPositionals,
) {
    try {
        return parseArgs({ allowPositionals, args, options });
    } catch (/** @type {any} */ error) {
        throw new UsageError(error.message);
    }
}

/** @returns {Omit<Settings, 'endpoints'>} */
function readSettings(/** @type {Record<string, any>} */ values, /** @type {Variables} */ env) {
    const { http = '127.0.0.1:8080', port = '63000', prefix = 'imq' } = values;
    const page = readEndpoint(http);

    if (!page) {
        throw new UsageError(`--http must be HOST:PORT, got "${http}"`);
    }
    if (!/^\d+$/.test(port) || Number(port) < 1 || Number(port) > 65_535) {
        throw new UsageError(`--port must be a number from 1 to 65535, got "${port}"`);
    }
    return {
        access: {
            username: values.username ?? (env.REDIS_USERNAME || undefined),
            password: readPassword(values['password-file'], env),
            tls: readTls(values.tls, env),
        },
        events: Boolean(values.events),
        http: page,
        json: Boolean(values.json),
        manager: { port: Number(port), name: values.name, keyFile: values['key-file'] },
        prefix,
    };
}

function readPassword(/** @type {string | undefined} */ file, /** @type {Variables} */ env) {
    const password = file === undefined ? env.REDIS_PASSWORD : read(file, '--password-file').trim();
    return password || undefined;
}

/**
 * Reads the variables for TLS of `@imqueue/core` 3.5 and newer.
 *
 * @returns {object | undefined} `undefined` to connect without TLS
 */
function readTls(/** @type {boolean | undefined} */ isAsked, /** @type {Variables} */ env) {
    const file = (/** @type {string} */ name) => env[name] && read(env[name], name);
    const isOn = readFlag(env.IMQ_REDIS_TLS, false);

    if (isOn === undefined) {
        throw new UsageError(`IMQ_REDIS_TLS must be 1 or 0, got "${env.IMQ_REDIS_TLS}"`);
    }
    if (!isAsked && env.IMQ_REDIS_TLS && !isOn) {
        return undefined;
    }
    const files = {
        ca: file('IMQ_REDIS_TLS_CA_FILE'),
        cert: file('IMQ_REDIS_TLS_CERT_FILE'),
        key: file('IMQ_REDIS_TLS_KEY_FILE'),
    };
    if (!isAsked && !isOn && !Object.values(files).some(Boolean)) {
        return undefined;
    }
    return {
        ...files,
        passphrase: env.IMQ_REDIS_TLS_KEY_PASSPHRASE,
        rejectUnauthorized: readFlag(env.IMQ_REDIS_TLS_REJECT_UNAUTHORIZED, true) ?? true,
        ...(env.IMQ_REDIS_TLS_SERVERNAME && { servername: env.IMQ_REDIS_TLS_SERVERNAME }),
    };
}

function read(/** @type {string} */ file, /** @type {string} */ label) {
    try {
        return readFileSync(file, 'utf8');
    } catch (/** @type {any} */ error) {
        throw new UsageError(`${label}: cannot read ${file} (${error.code})`);
    }
}

module.exports = { HELP, UsageError, readCommandLine };
