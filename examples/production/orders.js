'use strict';

// An rpc service with a slow method, and its client. Use your own instead.

const { setTimeout: sleep } = require('node:timers/promises');
const { IMQClient, IMQService, expose } = require('@imqueue/rpc');

class Orders extends IMQService {
    /**
     * @param {string} id - the same in a second run of a call, so that you can detect that run
     * @returns {Promise<string>}
     */
    async place(id) {
        console.log(`placing ${id}`);
        await sleep(1500); // Stands for your database, which has a unique index on the id.
        return `placed ${id}`;
    }
}

// What TypeScript makes of `@expose()`. Only rpc 1.x reads the metadata.
const { prototype } = Orders;
Reflect.defineMetadata?.('design:paramtypes', [String], prototype, 'place');
Reflect.defineMetadata?.('design:returntype', Promise, prototype, 'place');
expose()(prototype, 'place', Object.getOwnPropertyDescriptor(prototype, 'place'));

class OrdersClient extends IMQClient {
    place(id) {
        return this.remoteCall(id, 'place');
    }
}

module.exports = { Orders, OrdersClient };
