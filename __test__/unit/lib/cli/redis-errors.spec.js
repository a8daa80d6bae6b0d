'use strict';

// crates/redis/src/error_kind.rs is tested against the same examples.

const { BrokerError } = require('../../../../lib/cli/fleet/connection.js');
const EXAMPLES = require('../../../support/fixtures/redis-errors.json');

it.each(EXAMPLES)('reports "$reply" as $cli', ({ cli, kind, reply }) => {
    const { code, isUnknownCommand } = new BrokerError(new Error(reply));

    expect([code, isUnknownCommand]).toEqual([cli, kind === 'UnknownCommand']);
});
