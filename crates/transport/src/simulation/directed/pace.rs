//! Tests how fast a queue is read while its handlers are running.

use super::*;

const BACKLOG: usize = 2000;

/// Reads a backlog from each broker until the batches have had time to grow. No handler finishes.
fn backlogged(brokers: usize, queue: &str, options: QueueOptions) -> Fleet {
    let mut fleet = Fleet::new(brokers, None);
    for (index, broker) in fleet.brokers.iter().enumerate() {
        let packets = (0..BACKLOG).map(|number| format!("{index}-{number}"));
        broker.execute("LPUSH", (queue, Vec::from_iter(packets)));
    }
    fleet.read(queue, options);
    fleet
}

/// Returns the size of each batch that the event loop got since the last call.
fn take_batch_sizes(fleet: &mut Fleet) -> Vec<usize> {
    let size = |notification| match notification {
        Notification::Messages { packets, .. } | Notification::Replies { packets, .. } => {
            Some(packets.len())
        }
        _ => None,
    };
    fleet.notifications.drain(..).filter_map(size).collect()
}

/// Pushes 64 messages, runs until they've all started, and returns the size of the largest batch.
fn read_burst(fleet: &mut Fleet) -> usize {
    fleet.brokers[0].push(QUEUE, &["a"; 64]);
    fleet.run(1500);
    let sizes = take_batch_sizes(fleet);
    assert_eq!(sizes.iter().sum::<usize>(), 64);
    sizes.into_iter().max().unwrap()
}

#[test]
fn batches_stop_at_64_running_handlers_but_reading_continues() {
    for has_leases in [false, true] {
        let mut fleet = backlogged(1, QUEUE, options(has_leases));
        fleet.run(2000);
        let mut running = 0;
        for size in take_batch_sizes(&mut fleet) {
            assert!(size <= 3 || running + size <= 64, "{running} + {size}");
            running += size;
        }
        assert!(running > 150, "{running} handlers started");
        let requeues = ["RPUSH", "LPUSH"].map(|name| fleet.brokers[0].received(name));
        assert_eq!(requeues, [0, 0]);
    }
}

#[test]
fn batching_resumes_once_the_handlers_finish_or_time_out() {
    for has_leases in [false, true] {
        for finishes in [true, false] {
            let mut fleet = Fleet::new(1, None);
            let options = QueueOptions {
                handler_timeout: seconds(if finishes { 600 } else { 4 }),
                retries_after_timeout: false,
                ..options(has_leases)
            };
            fleet.read(QUEUE, options);
            read_burst(&mut fleet);
            assert!(read_burst(&mut fleet) <= 3);

            for (message, _) in fleet.started.drain(..).filter(|_| finishes) {
                fleet.transport.command(Command::HandlerFinished {
                    message,
                    outcome: HandlerOutcome::Finished,
                    is_urgent: has_leases,
                });
            }
            fleet.run(4500);
            assert!(read_burst(&mut fleet) > 16);
        }
    }
}

#[test]
fn handlers_count_across_brokers_and_readers_but_not_across_queues() {
    let mut fleet = backlogged(1, QUEUE, options(false));
    fleet.request(Request::Close(0), 200).unwrap();
    fleet.notifications.clear();
    fleet.read(QUEUE, options(false));
    assert!(take_batch_sizes(&mut fleet).into_iter().max().unwrap() <= 3);

    fleet.brokers[0].push("imq:Other", &["a"; 63]);
    fleet.read("imq:Other", options(false));
    assert!(take_batch_sizes(&mut fleet).contains(&32));

    let mut fleet = backlogged(3, QUEUE, options(false));
    assert_eq!(take_batch_sizes(&mut fleet).into_iter().max(), Some(16));
}

#[test]
fn replies_and_queues_with_concurrency_keep_their_full_batches() {
    for (queue, concurrency) in [(QUEUE, Some(5000)), (REPLY_QUEUE, None)] {
        let options = QueueOptions {
            concurrency,
            ..options(false)
        };
        let sizes = take_batch_sizes(&mut backlogged(1, queue, options));
        assert_eq!(sizes[..9], [1, 2, 4, 8, 16, 32, 64, 64, 64]);
    }
}

/// Forgets the started messages, and runs ten rounds of an event loop that blocks for 30 ms at a time.
fn run_while_busy(fleet: &mut Fleet) {
    fleet.started.clear();
    for (is_blocked, time) in [(true, 30), (false, TICK)].repeat(10) {
        fleet.is_blocked = is_blocked;
        fleet.run(time);
    }
}

/// Returns how many messages a busy event loop starts if it holds each batch for `batch_delay`, and
/// then takes `batch_time` to start it.
fn starts_while_busy(batch_delay: u64, batch_time: u64) -> usize {
    let mut fleet = backlogged(3, QUEUE, options(false));
    (fleet.batch_delay, fleet.batch_time) = (batch_delay, batch_time);
    run_while_busy(&mut fleet);
    fleet.started.len()
}

#[test]
fn busy_event_loop_only_gets_larger_reads_if_it_is_slow_to_start_what_it_has_taken() {
    assert!((30..=36).contains(&starts_while_busy(0, 0)));
    assert!((50..=70).contains(&starts_while_busy(20, 0)));
}

#[test]
fn one_long_wait_per_read_does_not_enlarge_it_since_core_has_that_wait_too() {
    assert!((30..=45).contains(&starts_while_busy(30, 0)));
}

#[test]
fn reading_ahead_does_not_also_get_larger_reads() {
    assert!((50..=70).contains(&starts_while_busy(20, 2)));
}

#[test]
fn waiting_behind_the_batches_of_other_queues_enlarges_the_reads() {
    let [behind_singles, behind_batches] = [1, 5000].map(|concurrency| {
        let mut fleet = backlogged(1, QUEUE, options(false));
        let others = Vec::from_iter((0..12).map(|index| format!("imq:Other{index}")));
        for queue in &others {
            let options = QueueOptions {
                concurrency: Some(concurrency),
                ..options(false)
            };
            fleet.read(queue, options);
        }
        for queue in &others {
            fleet.brokers[0].push(queue, &["other"; BACKLOG]);
        }
        fleet.batch_time = 4;
        (0..2).for_each(|_| run_while_busy(&mut fleet));
        let is_paced = |(_, packet): &&(u64, String)| packet != "other";
        fleet.started.iter().filter(is_paced).count()
    });
    assert!(
        2 * behind_batches > 3 * behind_singles,
        "{behind_batches} and {behind_singles}"
    );
}

#[test]
fn moving_delayed_messages_does_not_slow_down_the_reads() {
    let [plain, with_delayed] = [0, 800].map(|count| {
        let mut fleet = backlogged(1, QUEUE, options(false));
        for number in 0..count {
            let due_at = START_UNIX_MS + 5 * number;
            fleet.brokers[0].execute("ZADD", ("imq:Work:delayed", due_at, number));
        }
        // The reader looks for delayed messages once a second.
        fleet.run(1100);
        fleet.started.clear();
        fleet.run(400);
        fleet.started.len()
    });
    assert!(10 * with_delayed >= 9 * plain, "{with_delayed} and {plain}");
}
