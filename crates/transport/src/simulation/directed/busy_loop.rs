//! Tests that a queue keeps starting messages while its event loop computes in long slices.

use super::*;

const BACKLOG: usize = 2000;
const TURNS: usize = 24;

/// A batch takes two turns to start, and may be missed once before the timeout has adapted.
const MAX_TURNS_WITHOUT_A_START: usize = 4;

/// The round trip to a broker that `is_slow`, in milliseconds.
const FAR_ROUND_TRIP: u64 = 200;

/// When the event loop starts computing.
#[derive(Clone, Copy, Debug)]
enum Onset {
    /// While the queue is empty. The brokers then get their backlogs in successive turns.
    Idle,
    /// Between two turns, this many ticks into a backlog.
    BetweenBatches(usize),
    /// In the first handler of a batch, this many ticks into a backlog.
    InBatch(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Consumer {
    Default,
    /// Its handlers never finish, so it drops to core's pace.
    Paced,
    /// With `atLeastOnce` and `concurrency: 10`.
    Limited,
}

struct BusyLoop {
    fleet: Fleet,
    consumer: Consumer,
    slice: u64,
}

impl BusyLoop {
    fn new(brokers: usize, consumer: Consumer, slice: u64) -> Self {
        let is_limited = consumer == Consumer::Limited;
        let mut fleet = Fleet::new(brokers, OUTBOX.filter(|_| is_limited));
        let options = QueueOptions {
            concurrency: is_limited.then_some(10),
            ..options(is_limited)
        };
        fleet.read(QUEUE, options);
        Self {
            fleet,
            consumer,
            slice,
        }
    }

    /// Returns the most turns in a row in which no message started.
    fn longest_stall(mut self, onset: Onset) -> usize {
        if let Onset::BetweenBatches(ticks) | Onset::InBatch(ticks) = onset {
            // Stagger the backlogs, so that the brokers' batches don't all arrive in the same turn.
            for tick in 0..self.fleet.brokers.len() + ticks {
                self.add_backlog(tick);
                self.fleet.run(TICK);
                self.finish_handlers();
            }
        }
        self.fleet.is_blocked = true;
        if let Onset::InBatch(_) = onset {
            self.compute_in_a_handler();
        }

        let (mut stall, mut longest) = (0, 0);
        for turn in 0..TURNS {
            if let Onset::Idle = onset {
                self.add_backlog(turn);
            }
            // As in Node.js, a batch that arrives during one slice only starts after the next.
            let arrived = self.fleet.transport.take_notifications().0;
            self.compute_before(arrived);
            stall = if self.fleet.started.is_empty() {
                stall + 1
            } else {
                0
            };
            longest = longest.max(stall);
            self.finish_handlers();
        }
        longest
    }

    /// Computes in slices with short rests between them, in which only a near broker can answer.
    /// The last broker is far away. Returns the most slices in a row in which nothing started from
    /// one of the brokers.
    fn longest_starvation(mut self, rest: u64) -> usize {
        let count = self.fleet.brokers.len();
        self.fleet.brokers[count - 1].server.is_slow.set(true);
        self.fleet.run(1000);
        for (broker, name) in self.fleet.brokers.iter().zip(BROKERS) {
            broker.push(QUEUE, &vec![name; 10 * BACKLOG]);
        }

        let (mut stalls, mut longest) = (vec![0; count], 0);
        for _ in 0..TURNS {
            stalls.iter_mut().for_each(|stall| *stall += 1);
            self.fleet.is_blocked = true;
            self.fleet.run(self.slice);
            self.fleet.is_blocked = false;
            for _ in 0..rest / TICK {
                self.fleet.run(TICK);
                let started = self.fleet.started_packets();
                for (stall, name) in stalls.iter_mut().zip(BROKERS) {
                    *stall *= usize::from(!started.contains(&name));
                }
                self.finish_handlers();
            }
            longest = stalls.iter().copied().fold(longest, usize::max);
        }
        longest
    }

    /// Does nothing if there's no such broker.
    fn add_backlog(&self, broker: usize) {
        if let Some(broker) = self.fleet.brokers.get(broker) {
            broker.push(QUEUE, &["a"; BACKLOG]);
        }
    }

    fn compute_before(&mut self, notifications: Vec<Notification>) {
        self.fleet.run(self.slice);
        self.fleet.turn(notifications);
    }

    /// Waits for a batch, and computes in its first handler, which cuts that batch short.
    fn compute_in_a_handler(&mut self) {
        let mut arrived = Vec::new();
        let is_batch = |notification: &_| matches!(notification, Notification::Messages { .. });
        let position = (0..100).find_map(|_| {
            self.fleet.run(TICK);
            arrived.extend(self.fleet.transport.take_notifications().0);
            arrived.iter().position(is_batch)
        });
        let Notification::Messages { batch, .. } = arrived.remove(position.unwrap()) else {
            unreachable!()
        };
        self.fleet.transport.start_next(batch).unwrap();
        self.fleet.run(self.slice);
        self.fleet.dispatched(batch, self.slice);
        self.compute_before(arrived);
        self.finish_handlers();
    }

    fn finish_handlers(&mut self) {
        let started = self.fleet.started.drain(..);
        for (message, _) in started.filter(|_| self.consumer != Consumer::Paced) {
            self.fleet.transport.command(Command::HandlerFinished {
                message,
                outcome: HandlerOutcome::Finished,
                is_urgent: true,
            });
        }
    }
}

fn assert_no_stall(brokers: usize, slice: u64) {
    use Onset::{BetweenBatches, Idle, InBatch};

    for consumer in [Consumer::Default, Consumer::Paced, Consumer::Limited] {
        for onset in [
            Idle,
            BetweenBatches(0),
            BetweenBatches(5),
            InBatch(0),
            InBatch(1),
            InBatch(6),
        ] {
            let turns = BusyLoop::new(brokers, consumer, slice).longest_stall(onset);
            assert!(
                turns <= MAX_TURNS_WITHOUT_A_START,
                "{turns} turns: {brokers} brokers, {slice} ms slices, {consumer:?}, {onset:?}"
            );
        }
    }
}

fn assert_no_starvation(brokers: usize, slice: u64, rest: u64) {
    // A missed batch takes four round trips: to read it, to finish the lease commands that are
    // under way, to requeue it, and to read it again.
    let limit = MAX_TURNS_WITHOUT_A_START + (4 * FAR_ROUND_TRIP).div_ceil(slice + rest) as usize;
    for consumer in [Consumer::Default, Consumer::Paced, Consumer::Limited] {
        let turns = BusyLoop::new(brokers, consumer, slice).longest_starvation(rest);
        assert!(
            turns <= limit,
            "{turns} turns: {brokers} brokers, {slice} ms slices, {rest} ms rests, {consumer:?}"
        );
    }
}

#[test]
fn near_brokers_backlog_does_not_starve_a_far_one() {
    assert_no_starvation(2, 1000, 60);
}

#[test]
fn event_loop_that_always_blocks_for_long_still_gets_to_start_a_message() {
    assert_no_stall(3, 100);
}

#[test]
fn busy_event_loop_also_starts_a_lone_message() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(QUEUE, options(false));
    fleet.brokers[0].push(QUEUE, &["a"]);
    for (is_blocked, time) in [(true, 300), (false, TICK)].repeat(2) {
        fleet.is_blocked = is_blocked;
        fleet.run(time);
    }
    assert_eq!(fleet.started_packets(), ["a"]);
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn busy_event_loop_starts_messages_with_any_number_of_brokers_any_slice_and_any_distance() {
    for brokers in 1..=BROKERS.len() {
        for slice in [30, 60, 100, 200, 500] {
            assert_no_stall(brokers, slice);
            for rest in [20, 150] {
                assert_no_starvation(brokers, slice, rest);
            }
        }
    }
}
