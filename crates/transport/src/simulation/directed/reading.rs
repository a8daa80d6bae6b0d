//! Tests readers, and where each message ends up in Redis.

use imqueue_redis::keys;

use super::*;

pub(super) const LEASES: &str = "*:worker:*";
pub(super) const DEAD_LETTERS: &str = "imq:Work:dead-letters";

/// Starts handling "a", while "b" and "c" wait for its slot.
pub(super) fn busy_fleet(allows_scripts: bool) -> Fleet {
    let mut fleet = Fleet::new(1, None);
    if !allows_scripts {
        fleet.brokers[0].reject("EVAL", FORBIDDEN);
    }
    fleet.brokers[0].push(QUEUE, &["a", "b", "c"]);
    fleet.read(
        QUEUE,
        QueueOptions {
            concurrency: Some(1),
            ..options(true)
        },
    );
    assert_eq!(fleet.started_packets(), ["a"]);
    fleet
}

#[test]
fn shutdown_returns_a_running_message_to_the_front_and_leaves_no_lease_keys() {
    for (allows_scripts, is_full) in [(true, false), (true, true), (false, false)] {
        let mut fleet = busy_fleet(allows_scripts);
        fleet.brokers[0].set_full(is_full);
        fleet.shut_down(false);
        assert_eq!(fleet.brokers[0].list(QUEUE), ["a", "b", "c"]);
        assert_eq!(fleet.brokers[0].count_keys("imq:Work:*"), 0);
        assert_eq!(
            fleet.logged(LogCode::CommandForbidden),
            usize::from(!allows_scripts)
        );
        assert_eq!(fleet.logged(LogCode::LeasesNotReturned), 0);
    }
}

#[test]
fn crash_leaves_the_lease_for_another_consumer_to_retry() {
    for is_error in [true, false] {
        let mut fleet = busy_fleet(true);
        if !is_error {
            fleet.transport.command(Command::UncaughtException);
        }
        fleet.shut_down(is_error);
        assert_eq!(fleet.brokers[0].list(QUEUE), ["b", "c"]);
        assert_eq!(fleet.brokers[0].count_keys(LEASES), 1);
    }
}

#[test]
fn shutdown_logs_what_a_frozen_broker_may_still_hold() {
    for (has_leases, code) in [
        (true, LogCode::LeasesNotReturned),
        (false, LogCode::PopUnanswered),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].push(QUEUE, &["a"]);
        fleet.read(QUEUE, options(has_leases));
        fleet.brokers[0].set_frozen(true);
        fleet.shut_down(false);
        assert_eq!(fleet.logged(code), 1);
    }
}

#[test]
fn undecodable_messages_become_dead_letters_in_order() {
    for allows_scripts in [true, false] {
        let mut fleet = busy_fleet(allows_scripts);
        (0..2).for_each(|_| fleet.finish(HandlerOutcome::Undecodable("{}".into())));
        assert_eq!(fleet.brokers[0].list(DEAD_LETTERS), ["a", "b"]);
        let (name, stats) = &fleet.stats().queues[0];
        assert_eq!((&**name, stats.dead_letters, stats.running), ("Work", 2, 1));
    }
}

#[test]
fn rejected_acknowledgment_is_logged_and_repeated() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].reject("DEL", "BUSY");
    fleet.finish(HandlerOutcome::Finished);
    assert!(fleet.logged(LogCode::LeaseFailed) > 0);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 2);
    fleet.brokers[0].overrides.take();
    fleet.run(2000);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 1);
}

#[test]
fn acknowledgment_gets_through_without_a_working_lease_connection() {
    let mut fleet = busy_fleet(true);
    fleet.brokers[0].server.refuses_connections.set(true);
    fleet.brokers[0].server.ignore_connections("leases");
    fleet.finish(HandlerOutcome::Finished);
    fleet.run(4500);
    assert_eq!(fleet.brokers[0].count_keys(LEASES), 1);
    assert_eq!(fleet.logged(LogCode::LeasesStalled), 0);
}

#[test]
fn blocked_event_loop_gives_its_messages_back_in_order() {
    let faults: [fn(&Redis); 3] = [
        |_| {},
        |redis| redis.set_full(true),
        |redis| redis.reject("EVAL", FORBIDDEN),
    ];
    let backlog = Vec::from_iter("a b c d e f g h i j k l m n o p q r s t u v w x y z".split(' '));
    for has_leases in [false, true] {
        for fault in faults {
            let mut fleet = Fleet::new(1, None);
            // Quick handlers make the reader take several messages at a time.
            fleet.brokers[0].push(QUEUE, &["1", "2", "3", "4", "5"]);
            fleet.read(QUEUE, options(has_leases));
            fleet.started.clear();
            fleet.is_blocked = true;
            fleet.brokers[0].push(QUEUE, &backlog);
            fleet.run(30);
            fault(&fleet.brokers[0]);
            fleet.run(2500);
            assert_eq!(fleet.brokers[0].list(QUEUE), backlog);
            fleet.is_blocked = false;
            fleet.run(1000);
            assert_eq!(fleet.started_packets(), backlog);
        }
    }
}

/// Starts slow handlers on a backlog, and then blocks the event loop. Returns the reader's ID.
fn block_while_reading_ahead(fleet: &mut Fleet, options: QueueOptions) -> u32 {
    let backlog = Vec::from_iter((0..100).map(|number| number.to_string()));
    fleet.batch_time = 5;
    fleet.brokers[0].execute("LPUSH", (QUEUE, backlog));
    let reader = fleet.read(QUEUE, options);
    fleet.is_blocked = true;
    fleet.run(40);
    reader
}

fn unstarted_count(fleet: &Fleet) -> usize {
    100 - fleet.started.len() - fleet.brokers[0].list(QUEUE).len()
}

#[test]
fn batch_that_was_read_ahead_goes_back_in_order_if_the_event_loop_blocks_or_the_queue_stops() {
    for (has_leases, stops) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut fleet = Fleet::new(1, None);
        let reader = block_while_reading_ahead(&mut fleet, options(has_leases));
        assert_eq!(unstarted_count(&fleet), 2);
        if stops {
            fleet.begin(Request::Close(reader));
        }
        fleet.run(1000);
        let started = fleet.started.len();
        let rest = Vec::from_iter((started..100).map(|number| number.to_string()));
        assert_eq!(fleet.brokers[0].list(QUEUE), rest);
        fleet.is_blocked = false;
        fleet.run(3000);
        assert_eq!(fleet.started.len(), if stops { started } else { 100 });
    }
}

#[test]
fn reading_ahead_stays_within_the_concurrency_limit() {
    let mut fleet = Fleet::new(1, None);
    let limited = QueueOptions {
        concurrency: Some(5),
        ..options(true)
    };
    block_while_reading_ahead(&mut fleet, limited);
    assert_eq!((fleet.started.len(), unstarted_count(&fleet)), (5, 0));
}

/// Reads a backlog from the first of two brokers for `time`, and then freezes that broker while the
/// reader is reading ahead. The event loop only starts the first message of the last batch.
fn freeze_while_reading_ahead(batch_time: u64, options: QueueOptions, time: u64) -> Fleet {
    let mut fleet = Fleet::new(2, None);
    let run_and_finish = |fleet: &mut Fleet| {
        fleet.run(TICK);
        for (message, _) in fleet.started.drain(..) {
            fleet.transport.command(Command::HandlerFinished {
                message,
                outcome: HandlerOutcome::Finished,
                is_urgent: true,
            });
        }
    };
    fleet.batch_time = batch_time;
    fleet.read(QUEUE, options);
    fleet.brokers[0].push(QUEUE, &["backlog"; 1000]);
    (0..time / TICK).for_each(|_| run_and_finish(&mut fleet));
    fleet.starts_per_batch = 1;
    run_and_finish(&mut fleet);
    fleet.brokers[0].set_frozen(true);
    (0..10).for_each(|_| run_and_finish(&mut fleet));
    fleet.starts_per_batch = usize::MAX;
    fleet
}

#[test]
fn frozen_broker_does_not_make_an_idle_process_hand_back_other_brokers_messages() {
    // The other broker's first pop has to time out, since it began before any handler blocked.
    let mut fleet = freeze_while_reading_ahead(200, options(false), 1500);
    fleet.brokers[1].push(QUEUE, &["a"]);
    fleet.run(100);
    assert_eq!(fleet.started_packets(), ["a"]);
    assert_eq!(fleet.brokers[1].requeues(), 0);
}

#[test]
fn frozen_broker_does_not_hold_the_slots_of_messages_that_never_started() {
    let limited = QueueOptions {
        concurrency: Some(6),
        ..options(false)
    };
    let mut fleet = freeze_while_reading_ahead(4, limited, 100);
    fleet.brokers[1].push(QUEUE, &["a"; 10]);
    fleet.run(500);
    assert_eq!(fleet.started.len(), 6);
}

#[test]
fn closing_interrupts_the_pop_and_leaves_later_messages_alone() {
    for queue in [QUEUE, REPLY_QUEUE] {
        for has_leases in [false, true] {
            let mut fleet = Fleet::new(1, None);
            let reader = fleet.read(queue, options(has_leases));
            fleet.request(Request::Close(reader), 200).unwrap();
            fleet.brokers[0].push(queue, &["a"]);
            fleet.settle();
            assert_eq!(fleet.brokers[0].list(queue), ["a"]);
            assert_eq!(fleet.logged(LogCode::PopUnanswered), 0);
        }
    }
}

#[test]
fn reply_popped_after_closing_is_requeued() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].reject("CLIENT UNBLOCK", FORBIDDEN);
    let reader = fleet.read(REPLY_QUEUE, options(false));
    fleet.request(Request::Close(reader), 200).unwrap();
    fleet.brokers[0].push(REPLY_QUEUE, &["a"]);
    fleet.settle();
    assert_eq!(fleet.brokers[0].list(REPLY_QUEUE), ["a"]);
}

#[test]
fn rejected_pop_is_reported_every_second_until_it_works() {
    for (has_leases, pop, step) in [
        (false, "BRPOP", "OnReadUnsafe"),
        (true, "BLMOVE", "OnReadSafe"),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject(pop, "WRONGTYPE");
        fleet.read(QUEUE, options(has_leases));
        fleet.run(1300);
        assert_eq!(fleet.failed_steps(), [step; 2]);
        assert!(fleet.not_ready_reason().is_some());
        fleet.brokers[0].overrides.take();
        fleet.run(2000);
        assert_eq!(fleet.not_ready_reason(), None);
    }
}

#[test]
fn closed_connection_warns_of_lost_messages_only_without_leases() {
    for has_leases in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.read(QUEUE, options(has_leases));
        fleet.brokers[0].server.close_connections("reader");
        fleet.run(500);
        assert_eq!(
            fleet.logged(LogCode::PopUnanswered),
            usize::from(!has_leases)
        );
    }
}

#[test]
fn size_limit_leaves_room_for_the_redelivery_marker_and_no_more() {
    let largest = "x".repeat(MAX_MESSAGE_BYTES) + &" ".repeat(127);
    for has_leases in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].push(QUEUE, &[&format!("x{largest}"), &largest]);
        fleet.read(QUEUE, options(has_leases));
        // An oversized message arrives empty, so that it fails to decode.
        assert_eq!(fleet.started_packets(), ["", &largest]);
        assert_eq!(fleet.logged(LogCode::MessageTooLarge), 1);
    }
}

#[test]
fn delayed_message_runs_on_time_after_its_sender_has_exited() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].execute("ZADD", ("imq:Work:delayed", START_UNIX_MS + 3700, "a"));
    fleet.read(QUEUE, options(false));
    fleet.run(3690 - fleet.sim.elapsed().as_millis() as u64);
    assert_eq!(fleet.started, []);
    fleet.settle();
    assert_eq!(fleet.started_packets(), ["a"]);
}

#[test]
fn message_that_reaches_an_idle_reader_is_known_not_to_have_waited() {
    for has_leases in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].push(QUEUE, &["old"]);
        fleet.read(
            QUEUE,
            QueueOptions {
                watches_length: true,
                ..options(has_leases)
            },
        );
        fleet.brokers[0].push(QUEUE, &["new"]);
        fleet.settle();
        let waits = fleet
            .notifications
            .iter()
            .filter_map(|notification| match notification {
                Notification::Messages { since_empty, .. } => Some(*since_empty),
                _ => None,
            });
        assert_eq!(Vec::from_iter(waits), [None, Some(ms(0))]);
    }
}

#[test]
fn presence_is_written_after_discovery_and_only_for_queues_that_expect_messages() {
    let mut fleet = Fleet::undiscovered(1, OUTBOX);
    fleet.report(address(0), Membership::Up);
    fleet.read(QUEUE, options(true));
    fleet.read(REPLY_QUEUE, options(true));
    let count_after_refresh = |fleet: &mut Fleet| {
        fleet.run(1100);
        fleet.brokers[0].count_keys("*:reader-presence")
    };
    assert_eq!(count_after_refresh(&mut fleet), 0);
    // A full broker needs its readers the most, so it must not look unread.
    fleet.brokers[0].set_full(true);
    fleet.transport.command(Command::DiscoveryFinished);
    assert_eq!(count_after_refresh(&mut fleet), 1);
    fleet.brokers[0].set_full(false);
    fleet.send(Outgoing {
        call: Some(CallOptions { timeout: None }),
        ..job(QUEUE, "a")
    });
    assert_eq!(count_after_refresh(&mut fleet), 2);
}

#[test]
fn backlog_is_read_in_order_despite_a_full_broker_or_a_strict_acl() {
    let faults: [fn(&Redis); 3] = [
        |redis| redis.set_full(true),
        |redis| redis.reject("EVAL", FORBIDDEN),
        |redis| redis.reject("RPOP", FORBIDDEN),
    ];
    let backlog = Vec::from_iter("a b c d e f g h i j".split(' '));
    for (queue, has_leases) in [(QUEUE, false), (QUEUE, true), (REPLY_QUEUE, true)] {
        for fault in faults {
            let mut fleet = Fleet::new(1, None);
            fleet.brokers[0].push(queue, &backlog);
            fault(&fleet.brokers[0]);
            fleet.read(queue, options(has_leases));
            fleet.run(500);
            if queue == QUEUE {
                assert_eq!(fleet.started_packets(), backlog);
            } else {
                assert_eq!(fleet.delivered, backlog);
                assert_eq!(fleet.brokers[0].count_keys(LEASES), 0);
            }
            assert!(fleet.failed_steps().is_empty());
        }
    }
}

#[test]
fn stopped_consumers_leases_return_in_order_but_foreign_keys_in_its_index_stay() {
    let mut fleet = busy_fleet(true);
    let consumer = keys::consumer_id(7);
    let redis = &fleet.brokers[0];
    for (number, queue, packet) in [(1, QUEUE, "x"), (2, QUEUE, "y"), (3, "imq:Other", "z")] {
        let id = keys::lease_id(&consumer, number);
        let key = format!("{queue}:worker:{id}:{}", 2 * START_UNIX_MS);
        redis.push(&key, &[packet]);
        let index = keys::index_key(QUEUE, &consumer);
        redis.execute("ZADD", (index, number, key));
    }
    let stopped = command("ZADD", (keys::heartbeats_key(QUEUE), -1, consumer));
    redis.server.execute_directly(&stopped);
    fleet.run(7000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["x", "y", "b", "c"]);
    assert_eq!(fleet.logged(LogCode::LeasesRecovered), 1);
    assert_eq!(fleet.stats().queues[0].1.retries, 0);
}

#[test]
fn message_whose_pop_got_no_reply_returns_to_the_front() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(QUEUE, options(true));
    fleet.brokers[0].server.mute_connections("reader");
    fleet.brokers[0].server.refuses_connections.set(true);
    fleet.brokers[0].push(QUEUE, &["a", "b", "c"]);
    fleet.run(5000);
    let list = fleet.brokers[0].list(QUEUE);
    assert_eq!((list.len(), &*list[2]), (3, "c"));
}

#[test]
fn request_is_retried_only_if_its_reply_fails() {
    for is_rejected in [false, true] {
        let mut fleet = busy_fleet(true);
        if is_rejected {
            fleet.brokers[0].reject("LPUSH", "WRONGTYPE");
        }
        fleet.send(Outgoing {
            answers: Some(fleet.started[0].0),
            ..job(REPLY_QUEUE, "reply")
        });
        fleet.finish(HandlerOutcome::Finished);
        assert_eq!(fleet.stats().queues[0].1.retries, u64::from(is_rejected));
    }
}

#[test]
fn due_messages_are_moved_with_evalsha_if_eval_is_forbidden_or_else_reported() {
    for can_load in [true, false] {
        let mut fleet = Fleet::new(1, None);
        let redis = &fleet.brokers[0];
        redis.execute("ZADD", ("imq:Work:delayed", START_UNIX_MS, "a"));
        redis.reject("EVAL ", FORBIDDEN);
        redis.reject("SCRIPT", FORBIDDEN);
        redis.answer("EVALSHA", "OK");
        if can_load {
            redis.answer("SCRIPT LOAD", "hash");
        }
        fleet.read(QUEUE, options(false));
        let moves =
            fleet.brokers[0].received("EVALSHA hash 2 imq:Work:delayed imq:Work 1790000000");
        assert_eq!(moves, usize::from(can_load));
        assert_eq!(fleet.failed_steps() == ["OnProcessDelayed"], !can_load);
    }
}

#[test]
fn cpu_bound_queue_only_keeps_one_of_the_messages_that_arrive_together() {
    for (batch_time, expected) in [(0, 2), (200, 1)] {
        let mut fleet = Fleet::new(2, None);
        fleet.batch_time = batch_time;
        fleet.brokers[0].push(QUEUE, &["1", "2", "3"]);
        fleet.read(QUEUE, options(false));
        // Let the pops from before the first handler time out.
        fleet.run(1000);
        fleet.started.clear();
        fleet.is_blocked = true;
        fleet
            .brokers
            .iter()
            .for_each(|broker| broker.push(QUEUE, &["a"]));
        fleet.run(30);
        fleet.is_blocked = false;
        fleet.run(TICK);
        assert_eq!(fleet.started.len(), expected);
        fleet.settle();
        assert_eq!(fleet.started.len(), 2);
    }
}

#[test]
fn large_message_gets_time_to_reach_the_event_loop_before_it_is_requeued() {
    for (bytes, requeues) in [(1000, 1), (10_000_000, 0)] {
        let mut fleet = Fleet::with(1, RoutingConfig::default(), bytes);
        fleet.report(address(0), Membership::Up);
        fleet.read(QUEUE, options(false));
        fleet.is_blocked = true;
        fleet.brokers[0].push(QUEUE, &[&"x".repeat(bytes)]);
        fleet.run(500);
        assert_eq!(fleet.brokers[0].requeues(), requeues);
        fleet.run(2000);
        assert_eq!(fleet.brokers[0].requeues(), 1);
    }
}
