// An rpc service with one slow method, and its client. Replace them with your own.

import { setTimeout as sleep } from 'node:timers/promises';
import { IMQClient, IMQService, expose } from '@imqueue/rpc';

export class Orders extends IMQService {
    /**
     * @param {string} id - stays the same when a call is retried, so you can detect the retry
     * @returns {Promise<string>}
     */
    @expose()
    async place(id: string): Promise<string> {
        console.log(`placing ${id}`);
        await sleep(1500); // Stands in for your database, with a unique index on the id.
        return `placed ${id}`;
    }
}

export class OrdersClient extends IMQClient {
    place(id: string): Promise<string> {
        return this.remoteCall<string>(id, 'place');
    }
}
