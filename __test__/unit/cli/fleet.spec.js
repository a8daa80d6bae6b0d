'use strict';

const { Fleet } = require('../../../cli/fleet.js');
const { drawTable } = require('../../../cli/watch/table.js');
const { writeMetrics } = require('../../../cli/serve/metrics.js');

const ADDRESS = '10.0.0.1:6379';
const SECOND = 1000;
const MINUTE = 60 * SECOND;

/** A fleet in virtual time, with one broker that announces itself every second. */
describe('the fleet that the command line shows', () => {
    let changes;
    let fleet;

    beforeEach(() => {
        changes = [];
        fleet = new Fleet(0, ({ state, problem, isRestart }) => {
            changes.push([state, problem, isRestart && 'restarted'].filter(Boolean).join(' '));
        });
        fleet.joined(0, ADDRESS, { name: 'imq', timeout: SECOND });
    });

    const broker = () => fleet.get(ADDRESS);

    function answer(now, { waiting = 0, delayed = 0, ...more } = {}) {
        const queues = new Map([['Orders', { waiting, delayed }]]);
        fleet.answered(now, ADDRESS, { ping: 1, sent: 0, queues, ...more });
    }

    it('should show a broker as silent that answers, but misses two announcements', () => {
        answer(0);
        fleet.review(2500);
        expect(broker().state).toBe('up');
        fleet.review(2501);
        expect(broker()).toMatchObject({ state: 'silent', since: 2501 });
        broker().heard(3000);
        fleet.review(3000);
        expect(changes).toEqual(['up', 'silent', 'up']);
    });

    it('should show it as lost as soon as it does not answer either', () => {
        answer(0);
        fleet.answered(1000, ADDRESS, { problem: 'refuses connections' });
        fleet.review(2501);
        expect(changes).toEqual(['up', 'up refuses connections', 'lost refuses connections']);
    });

    it('should depend on announcements alone if it cannot ask the broker', () => {
        fleet.review(2501);
        fleet.left(6000, ADDRESS, 'lapsed');
        expect(changes).toEqual(['up', 'silent', 'lost']);
    });

    it('should show a broker as leaving until it does not answer any more', () => {
        answer(0);
        fleet.left(100, ADDRESS, 'leaving');
        fleet.answered(1000, ADDRESS, { problem: 'connection closed' });
        expect(changes).toEqual(['up', 'leaving', 'lost left on purpose']);
    });

    it.each(['replaced', 'unauthenticated'])('should show a broker as lost that is %s', reason => {
        answer(0);
        fleet.left(100, ADDRESS, reason);
        expect(broker().state).toBe('lost');
    });

    it('should report a restart, and forget old problems when a broker is back', () => {
        fleet.joined(100, ADDRESS, { name: 'imq', timeout: SECOND }, true);
        fleet.answered(200, ADDRESS, { problem: 'no answer' });
        fleet.left(300, ADDRESS, 'lapsed');
        fleet.joined(400, ADDRESS, { name: 'imq', timeout: SECOND });
        expect(changes).toEqual(['up', 'up restarted', 'up no answer', 'lost no answer', 'up']);
    });

    it('should forget a lost broker after ten minutes', () => {
        fleet.left(0, ADDRESS, 'lapsed');
        fleet.review(10 * MINUTE);
        expect(broker()).toBeDefined();
        fleet.review(10 * MINUTE + 1);
        expect(broker()).toBeUndefined();
    });

    it('should measure announcements and messages', () => {
        [1100, 1101, 2200, 3300].forEach(at => broker().heard(at));
        expect(broker().measured).toBe(1100);

        answer(1000, { sent: 10 });
        answer(3000, { sent: 40 });
        expect(broker().rate).toBe(15);
        // Redis has restarted.
        answer(4000, { sent: 5 });
        expect(broker().rate).toBeUndefined();
    });

    it('should sum queues, and say which broker is missing', () => {
        answer(0, { waiting: 3, delayed: 1 });
        expect(fleet.sumQueues(3999).missing).toBe('still looking for brokers');
        const ours = new Map([['Orders', { waiting: 3, delayed: 1 }]]);
        expect(fleet.sumQueues(4000)).toEqual({ queues: ours });

        fleet.joined(4000, '10.0.0.2:6379', { name: 'imq', timeout: SECOND });
        fleet.answered(4000, '10.0.0.2:6379', { problem: 'no answer' });
        const missing = '10.0.0.2:6379: no answer';
        expect(fleet.sumQueues(4000)).toEqual({ missing, queues: ours });
        const queues = new Map([['Orders', { waiting: 4, delayed: 0 }]]);
        fleet.answered(4000, '10.0.0.2:6379', { ping: 1, queues });
        expect(fleet.sumQueues(4000).queues.get('Orders')).toEqual({ waiting: 7, delayed: 1 });

        // Services do not read a lost broker either.
        fleet.left(5000, '10.0.0.2:6379', 'replaced');
        expect(fleet.sumQueues(5000)).toEqual({ queues: ours });
        fleet.left(5000, ADDRESS, 'replaced');
        expect(fleet.sumQueues(5000).missing).toBe('there is no broker');
    });

    it('should report once that several programs announce a broker', () => {
        const restart = at => fleet.joined(at, ADDRESS, { name: 'imq', timeout: SECOND }, true);
        [100, 200, 300, 400].forEach(restart);
        broker().heard(11_000);
        fleet.review(11_000);
        expect(changes).toEqual([
            'up',
            'up restarted',
            'up restarted',
            'up several programs announce it',
            'up',
        ]);
    });

    it('should leave out metrics that are not known', () => {
        const names = () => new Set(writeMetrics(fleet, 5000).match(/^\w+/gm));
        expect(names()).toEqual(new Set(['imqueue_brokers', 'imqueue_broker_up']));
        answer(0, { sent: undefined });
        expect(names()).toContain('imqueue_fleet_waiting_messages');
        expect(names()).not.toContain('imqueue_broker_messages_total');
    });

    it('should write any name into a metric', () => {
        fleet.joined(0, 'a', { name: 'a"b\\c\nd', timeout: SECOND });
        expect(writeMetrics(fleet, 0)).toContain(String.raw`{broker="a",name="a\"b\\c\nd"} 1`);
    });

    describe('as a table', () => {
        const draw = more => {
            const screen = { columns: 200, rows: 30, colors: false, ...more };
            return drawTable(fleet, 63_000, 5000, '', screen);
        };

        it('should have a line for each broker, with what is known', () => {
            answer(0, { ping: 0.5, waiting: 12 });
            const line = draw().find(it => it.startsWith(ADDRESS));
            const cells = [ADDRESS, 'imq', 'up', '5 s', '12', '-', '0.5 ms', '1 s', '-'];
            expect(line.split(/ {2,}/)).toEqual(cells);
        });

        it('should show what is wrong on a narrow screen, too', () => {
            fleet.answered(0, ADDRESS, { problem: 'needs a password' });
            const line = draw({ columns: 60 }).find(it => it.startsWith(ADDRESS));
            expect(line).toMatch(/ {2}needs a password$/);
        });

        it('should fit on any screen', () => {
            for (let host = 2; host < 50; host += 1) {
                fleet.joined(0, `10.0.0.${host}:6379`, { name: 'imq', timeout: SECOND });
            }
            const lines = draw({ columns: 40, rows: 12 });
            expect(lines.length).toBeLessThan(12);
            expect(Math.max(...lines.map(({ length }) => length))).toBeLessThanOrEqual(40);
            expect(lines).toContain('and 43 more');
        });
    });
});
