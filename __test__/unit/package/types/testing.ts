// Compiled, never run.
import type { IMQOptions } from '@imqueue/core';
import { type TestBroker, startFleet } from 'imqueue-udp-cluster/testing';

export async function use(): Promise<Partial<IMQOptions>> {
    await using fleet = await startFleet({ args: ['--maxmemory', '10mb'], brokers: 2 });
    const broker: TestBroker = await fleet.add({ announce: false });

    broker.freeze();
    await broker.kill();
    // @ts-expect-error `brokers` must be a number
    await startFleet({ brokers: '2' });
    // @ts-expect-error the list is read-only
    fleet.brokers.push(broker);
    return fleet.options;
}
