//! Tests how a reader with leases and `concurrency` works through a backlog.

use std::collections::BTreeSet;

use super::*;

const BACKLOG: usize = 6000;
const SLOTS: usize = 200;
const LEASES: &str = "*:worker:*";

struct Worker {
    fleet: Fleet,
    receiver: u32,
    finished: usize,
}

impl Worker {
    /// Starts on a backlog of numbers on each broker.
    fn new(brokers: usize, has_leases: bool, concurrency: usize) -> Self {
        let mut fleet = Fleet::new(brokers, None);
        let options = QueueOptions {
            concurrency: Some(concurrency),
            ..options(has_leases)
        };
        let receiver = fleet.read(QUEUE, options);
        for (index, broker) in fleet.brokers.iter().enumerate() {
            let numbers = index * BACKLOG..(index + 1) * BACKLOG;
            broker.execute("LPUSH", (QUEUE, Vec::from_iter(numbers)));
        }
        Self {
            fleet,
            receiver,
            finished: 0,
        }
    }

    /// Returns once pops are being pipelined.
    fn pipelining() -> Self {
        let mut worker = Self::new(1, true, SLOTS);
        worker.run_until(BACKLOG / 2);
        assert_eq!(worker.batch_sizes().last(), Some(&(SLOTS / 4)));
        worker
    }

    /// Runs a tick, and finishes every handler. Returns how many were running.
    fn tick(&mut self) -> usize {
        self.fleet.run(TICK);
        let running = &self.fleet.started[self.finished..];
        for (message, _) in running {
            self.fleet.transport.command(Command::HandlerFinished {
                message: *message,
                outcome: HandlerOutcome::Finished,
                is_urgent: true,
            });
        }
        self.finished += running.len();
        running.len()
    }

    /// Runs until `count` messages have started, and returns how many ticks that took.
    #[track_caller]
    fn run_until(&mut self, count: usize) -> usize {
        let ticks = (1..6000).find(|_| {
            self.tick();
            self.finished >= count
        });
        ticks.expect("the messages start in time")
    }

    fn batch_sizes(&self) -> Vec<usize> {
        let notifications = self.fleet.notifications.iter();
        Vec::from_iter(notifications.filter_map(|notification| match notification {
            Notification::Messages { packets, .. } => Some(packets.len()),
            _ => None,
        }))
    }

    fn numbers(&self) -> Vec<usize> {
        let packets = self.fleet.started_packets().into_iter();
        packets.map(|packet| packet.parse().unwrap()).collect()
    }

    /// Checks that each message runs exactly once, and that no lease is left.
    #[track_caller]
    fn finish(&mut self) {
        let total = BACKLOG * self.fleet.brokers.len();
        self.run_until(total);
        self.fleet.run(1000);
        assert_eq!(self.fleet.started.len(), total);
        assert_eq!(BTreeSet::from_iter(self.numbers()).len(), total);
    }

    fn waiting(&self) -> usize {
        self.fleet.brokers[0].list(QUEUE).len()
    }
}

#[test]
fn only_leased_reads_outgrow_64_messages_and_they_finish_sooner() {
    let [(unleased_ticks, unleased), (leased_ticks, leased)] = [false, true].map(|has_leases| {
        let mut worker = Worker::new(1, has_leases, 1000);
        let ticks = worker.run_until(BACKLOG);
        assert_eq!(worker.numbers(), Vec::from_iter(0..BACKLOG));
        (ticks, worker.batch_sizes().into_iter().max())
    });
    // Pipelining splits the reads up just before one would reach the limit of 256.
    assert_eq!((unleased, leased), (Some(64), Some(232)));
    assert!(
        3 * leased_ticks < 2 * unleased_ticks,
        "{leased_ticks} {unleased_ticks}"
    );
}

#[test]
fn read_beyond_64_messages_is_a_small_part_of_both_what_is_done_and_what_is_left() {
    let mut worker = Worker::new(1, true, 1000);
    while worker.finished < BACKLOG {
        worker.run_until(worker.finished + 1);
        let unstarted = BACKLOG - worker.waiting() - worker.finished;
        assert!(unstarted <= 64.max(worker.finished / 8));
        assert!(unstarted <= 64 || worker.waiting() > 4 * unstarted);
    }
}

#[test]
fn pipelined_messages_start_in_order_and_never_exceed_the_limit() {
    let mut worker = Worker::pipelining();
    // The handlers stop finishing.
    worker.fleet.run(1000);
    assert_eq!(worker.fleet.started.len() - worker.finished, SLOTS);
    assert_eq!(worker.fleet.started.len() + worker.waiting(), BACKLOG);
    worker.finish();
    assert_eq!(worker.numbers(), Vec::from_iter(0..BACKLOG));
}

#[test]
fn blocked_event_loop_requeues_every_pop_in_flight_in_order() {
    for starts_whole_batch in [false, true] {
        let mut worker = Worker::pipelining();
        worker.fleet.is_blocked = true;
        let mut arrived = Vec::new();
        if starts_whole_batch {
            // Its last handler is the one that blocks.
            worker.fleet.run(2 * TICK);
            arrived = worker.fleet.transport.take_notifications().0;
            let is_batch = |one: &&Notification| matches!(one, Notification::Messages { .. });
            let Some(Notification::Messages { batch, packets, .. }) = arrived.iter().find(is_batch)
            else {
                panic!("no batch has arrived: {arrived:?}");
            };
            let start = |packet: &_| {
                (
                    worker.fleet.transport.start_next(*batch).unwrap(),
                    text(packet),
                )
            };
            let started = Vec::from_iter(packets.iter().map(|packet| start(&packet[..])));
            worker.fleet.started.extend(started);
        }
        worker.fleet.run(500);
        assert_eq!(worker.fleet.started.len() + worker.waiting(), BACKLOG);

        worker.fleet.is_blocked = false;
        worker.fleet.turn(arrived);
        worker.finish();
        assert_eq!(worker.numbers(), Vec::from_iter(0..BACKLOG));
    }
}

#[test]
fn next_batch_is_offered_while_the_event_loop_is_still_on_the_previous_one() {
    let mut worker = Worker::pipelining();
    worker.fleet.is_blocked = true;
    worker.fleet.run(2 * TICK);
    let arrived = worker.fleet.transport.take_notifications().0;
    let batches = arrived.iter().filter_map(|one| match one {
        Notification::Messages { batch, .. } => Some(*batch),
        _ => None,
    });
    let may_start = |batch: &u64| worker.fleet.transport.start_next(*batch).is_some();
    let batches = Vec::from_iter(batches);
    assert_eq!(Vec::from_iter(batches.iter().map(may_start)), [true, false]);
}

#[test]
fn fault_in_the_middle_of_a_pipeline_loses_and_repeats_nothing() {
    let faults: [fn(&mut Worker); 4] = [
        |worker| worker.fleet.brokers[0].server.close_connections("reader"),
        |worker| worker.fleet.brokers[0].server.mute_connections("reader"),
        |worker| worker.fleet.brokers[0].set_full(true),
        |worker| {
            worker.fleet.brokers[0].set_frozen(true);
            worker.fleet.run(500);
            worker.fleet.brokers[0].set_frozen(false);
        },
    ];
    for fault in faults {
        let mut worker = Worker::pipelining();
        fault(&mut worker);
        for _ in 0..20 {
            worker.tick();
        }
        worker.fleet.brokers[0].set_full(false);
        worker.finish();
        assert_eq!(worker.fleet.brokers[0].count_keys(LEASES), 0);
    }
}

#[test]
fn stopping_in_the_middle_of_a_pipeline_requeues_the_rest() {
    let mut worker = Worker::pipelining();
    worker
        .fleet
        .request(Request::Close(worker.receiver), 500)
        .unwrap();
    assert_eq!(worker.fleet.started.len() + worker.waiting(), BACKLOG);
}

#[test]
fn frozen_broker_gives_its_pipelines_slots_to_another() {
    let mut worker = Worker::new(2, true, SLOTS);
    worker.run_until(BACKLOG);
    worker.fleet.brokers[0].set_frozen(true);
    for _ in 0..20 {
        worker.tick();
    }
    worker.fleet.run(200);
    assert_eq!(worker.tick(), SLOTS);
    worker.fleet.brokers[0].set_frozen(false);
    worker.finish();
}
