'use strict';

// The ACL users that we ship or document, straight from their files.

const { existsSync, mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { SERVERS } = require('../../../scripts/other-servers.js');
const { readSource } = require('../../support/repository.js');
const { skipIf } = require('../../support/skip-if.js');

function file(name, content) {
    const path = join(mkdtempSync(join(tmpdir(), 'imqueue-access-')), name);

    writeFileSync(path, content, { mode: 0o700 });
    return path;
}

const DOCS = readSource('docs/acl.md');
const DOCS_USERS = DOCS.match(/^user .*/gm).join('\n');
const [, COMMANDS, OLD_COMMANDS, PATTERN, OLD_PATTERN] =
    /On Redis 6\.2, replace `(.+?)` with `(.+?)`, and `(.+?)` with `(.+?)`/.exec(DOCS) ?? [];
const OLD_DOCS_USERS = DOCS_USERS.replace(COMMANDS, OLD_COMMANDS).replaceAll(PATTERN, OLD_PATTERN);
const FILE_USERS = readSource('deploy/users.acl');

/** The docs recommend adding an admin user, and the tests need one to inspect Redis. */
const ADMIN = 'user admin on >secret ~* &* +@all';
const SERVICE = { username: 'imqueue', password: 'PASSWORD' };
const ANNOUNCER = { IMQ_ANNOUNCER_USER: 'announcer', IMQ_ANNOUNCER_PASSWORD: 'ANNOUNCER_PASSWORD' };

const inConfig = users => ['--include', file('redis.conf', `${users}\n${ADMIN}\n`)];
const inAclFile = users => ['--aclfile', file('users.acl', `${users}\n${ADMIN}\n`)];

function start(fleet, options) {
    Object.assign(fleet.env, ANNOUNCER);
    return fleet.broker({ setup: ['AUTH', 'admin', 'secret'], ...options });
}

/** Each set of users, with the servers that it's meant for. The default is the installed Redis. */
const SETUPS = [
    { config: inAclFile(FILE_USERS), name: 'in users.acl' },
    ...[{ spec: 'the installed Redis' }, ...SERVERS].map(({ program, spec }) => ({
        config: inConfig(spec.includes('6.2') ? OLD_DOCS_USERS : DOCS_USERS),
        name: `in docs/acl.md, on ${spec},`,
        server: program,
    })),
];

const describeWithServers = skipIf(
    !SERVERS.every(({ program }) => existsSync(program)) && 'run scripts/other-servers.js',
    describe,
);

module.exports = {
    DOCS_USERS,
    FILE_USERS,
    SERVICE,
    SETUPS,
    describeWithServers,
    file,
    inAclFile,
    inConfig,
    start,
};
