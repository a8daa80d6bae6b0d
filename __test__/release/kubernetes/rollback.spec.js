'use strict';

// Upgrades and rollbacks must not remove brokers whose messages won't fit on the others.

const { useNamespace } = require('./cluster.js');
const { Fleet, NO_PERSISTENCE } = require('./fleet.js');
const { Workload } = require('./workload.js');

jest.setTimeout(900_000);

describe.each([
    ['Helm 3 and no persistence', 'helm3', /^v3/, NO_PERSISTENCE],
    ['Helm 4 and persistence', 'helm', /^v4/, ''],
])('with %s, a fleet that has grown from 3 to 5 brokers', (_, helm, version, values) => {
    const namespace = useNamespace({ helm });
    const fleet = new Fleet(namespace, 'fleet');
    const workload = new Workload(fleet);

    beforeAll(async () => {
        expect(await namespace.helm('version', '--short')).toMatch(version);
        await fleet.install(values);
        await Promise.all([workload.deploy(), fleet.upgrade('autoscaling.maxReplicas=5')]);
        await fleet.expectBacklogKept(0.8, () => fleet.reaches(5));
    });

    it('keeps all five brokers through a rollback and when autoscaling is toggled', () =>
        workload.expectNoLoss(async () => {
            const uids = await fleet.uids();

            await fleet.upgrade('autoscaling.enabled=false');
            // The first revision allows only three brokers.
            await expect(fleet.rollback(1)).rejects.toThrow('check-capacity');
            await fleet.rollback(2);
            await expect(fleet.upgrade('autoscaling.maxReplicas=3')).rejects.toThrow(
                'room for 163 MiB',
            );
            expect(await fleet.uids()).toEqual(uids);
        }, 0.55));

    it('rolls back to a lower maxReplicas if the messages fit', () =>
        workload.expectNoLoss(async () => {
            await fleet.rollback(1);
            await fleet.reaches(3);
        }, 0.45));
});
