'use strict';

// Writes the commands that advice suggests, so that they reach the same fleet from a POSIX shell.

const { resolve } = require('node:path');

/** @typedef {import('../../options.js').Settings & { passwordFile?: string }} Settings */

const PROGRAM = 'npx --no imqueue-udp-cluster';
const DEFAULTS = { port: 63_000, prefix: 'imq' };

/** The user in deploy/users.acl and the Helm chart that can't read or move dead letters. */
const READ_ONLY_USER = 'dashboard';

/** Characters that a page or a terminal wouldn't show, or that wouldn't survive being copied. */
const INVISIBLE = /(?! )[\p{C}\p{Z}]/u;

/** Quotes one word for the shell. */
function quote(/** @type {string} */ word) {
    if (/^[\w%+,./:@-]+$/.test(word)) {
        return word;
    }
    if (!INVISIBLE.test(word)) {
        return `'${word.replaceAll("'", "'\\''")}'`;
    }
    const escape = (/** @type {string} */ character) =>
        [...Buffer.from(character)].map(byte => `\\${byte.toString(8).padStart(3, '0')}`).join('');

    return `$'${word.replace(/[^ -~]|['\\!]/gu, escape)}'`;
}

/** Leaves out the flags that have no value. */
function flags(/** @type {Record<string, string | number | boolean | undefined>} */ values) {
    return Object.entries(values).flatMap(([name, value]) =>
        value ? [`--${name}`, ...(value === true ? [] : [quote(String(value))])] : [],
    );
}

/** The flags that choose which heartbeats to send or accept. */
function heartbeatFlags(/** @type {Settings} */ { keyFile, list, listens, name, port }) {
    return flags({
        // A command that has a list only listens if it's given a port.
        port: (port !== DEFAULTS.port || Boolean(list && listens)) && port,
        name,
        'key-file': keyFile && resolve(keyFile),
    });
}

/** @returns {string} a command that doesn't connect to Redis, such as `announce HOST:PORT` */
function localCommand(/** @type {string[]} */ words, /** @type {Settings} */ settings) {
    return [PROGRAM, ...words.map(quote), ...heartbeatFlags(settings)].join(' ');
}

/**
 * Works out how another command can connect as this one did, without showing a password.
 *
 * @param {Settings} settings
 * @returns {{ start: string, options: string[], needs?: string }} `start` comes before the verb,
 *     and `needs` says what the shell's environment must hold
 */
function connection(settings) {
    const { access, list, listens, passwordFile, prefix } = settings;
    const entries = list?.entries ?? [];
    const logins = new Set(entries.map(({ credentials }) => JSON.stringify(credentials)));
    const inUrls = entries.find(({ credentials }) => credentials)?.credentials;
    const needsList = inUrls && (logins.size > 1 || list?.origin === 'REDIS_CLUSTER');
    const { password, username } = (!needsList && inUrls) || access;
    const isReadOnly = username === READ_ONLY_USER;
    const file = isReadOnly || (inUrls && !needsList) ? undefined : passwordFile;
    const options = [
        ...flags({ brokers: !needsList && entries.map(({ shown }) => shown).join() }),
        ...(listens ? heartbeatFlags(settings) : []),
        ...flags({
            prefix: prefix !== DEFAULTS.prefix && prefix,
            username: !isReadOnly && username,
            'password-file': file && resolve(file),
            tls: access.tls?.isOn,
        }),
    ];

    if (needsList) {
        // Without the list, the command would listen for heartbeats and could find another fleet.
        const start = `REDIS_CLUSTER="\${REDIS_CLUSTER:?}" ${PROGRAM}`;

        return { needs: "the brokers' URLs in REDIS_CLUSTER", options, start };
    }
    if (isReadOnly) {
        return {
            needs: "an operator's REDIS_USERNAME and REDIS_PASSWORD",
            options,
            start: PROGRAM,
        };
    }
    return { needs: password && !file ? 'REDIS_PASSWORD' : undefined, options, start: PROGRAM };
}

/**
 * @param {string} queue - its name, as `queues` shows it
 * @param {Settings} settings
 * @returns {{ commands: string[], needs?: string }} the commands that list, requeue and discard
 *     its dead letters
 */
function deadLetterCommands(queue, settings) {
    const { needs, options, start } = connection(settings);
    const name = quote(queue || `${settings.prefix}:`);
    const commands = [['dead-letters'], ['requeue'], ['discard', '--all']].map(([verb, ...own]) =>
        (queue.startsWith('-')
            ? [start, verb, ...own, ...options, '--', name]
            : [start, verb, name, ...own, ...options]
        ).join(' '),
    );

    // No argument can hold a NUL, and a shell would cut the name short there.
    return queue.includes('\0') ? { commands: [] } : { commands, needs };
}

module.exports = { deadLetterCommands, localCommand };
