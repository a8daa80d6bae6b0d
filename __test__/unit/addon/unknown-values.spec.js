'use strict';

// lib/ rejects these values first, so we call the addon directly.

const { Announcer, Environment, Listener } = require('../../../binding.js');
const { freePort } = require('../../support/udp.js');

let environment;

beforeEach(() => (environment = new Environment(() => {})));
afterEach(() => environment.close());

it('a listener rejects an unknown signature mode instead of turning signatures off', async () => {
    const options = {
        address: '127.255.255.255',
        correction: null,
        isUnsignedByDefault: false,
        keyFile: null,
        maxBrokers: 1,
        names: [],
        passive: false,
        port: await freePort(),
        relay: false,
        signatures: 'required',
    };

    expect(() => new Listener(environment, options)).toThrow(
        'signatures must be off, warn or require, got "required"',
    );
});

it('an announcer rejects an unknown transport instead of omitting it', () => {
    const options = {
        destinations: ['127.0.0.1:1'],
        host: 'a',
        id: 'a',
        interval: 1,
        name: 'a',
        port: 1,
        transport: 'ssl',
    };

    expect(() => new Announcer(environment, options)).toThrow(
        'transport must be plain or tls, got "ssl"',
    );
});
