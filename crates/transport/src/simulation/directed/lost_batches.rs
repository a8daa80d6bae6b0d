//! Tests what happens to a batch without leases when its reply is lost or late.

use std::collections::BTreeSet;

use super::*;
use crate::simulation::scenario::Direction;

const BACKLOG: usize = 2000;
const COPIES: &str = "*:batch-copy";

/// Reads a backlog of numbers until the batches have reached their full size.
fn reading(queue: &str) -> Fleet {
    // The second broker stays empty. It answers, so that the first can be dropped.
    let mut fleet = Fleet::new(2, None);
    fleet.brokers[0].execute("LPUSH", (queue, Vec::from_iter(0..BACKLOG)));
    let options = QueueOptions {
        concurrency: Some(2 * BACKLOG),
        ..options(false)
    };
    fleet.read(queue, options);
    assert!((200..BACKLOG / 2).contains(&received(&fleet).len()));
    fleet
}

fn received(fleet: &Fleet) -> Vec<&str> {
    let mut packets = fleet.started_packets();
    packets.extend(fleet.delivered.iter().map(String::as_str));
    packets
}

/// Runs until the backlog is gone, checks that nothing arrived twice, and returns the number lost.
#[track_caller]
fn finish(fleet: &mut Fleet) -> usize {
    fleet.run(6000);
    let packets = received(fleet);
    assert_eq!(BTreeSet::from_iter(&packets).len(), packets.len());
    BACKLOG - packets.len()
}

/// Lets Redis pop one more batch, and drops the reply.
fn lose_reply(fleet: &mut Fleet, queue: &str) {
    fleet.brokers[0].server.mute_connections("reader");
    fleet.run(4 * TICK);
    let waiting = fleet.brokers[0].list(queue).len();
    assert_eq!(received(fleet).len() + 64 + waiting, BACKLOG);
}

#[test]
fn batch_whose_reply_is_lost_only_loses_its_first_message() {
    let faults: [fn(&mut Fleet); 6] = [
        |_| {},
        |fleet| fleet.brokers[0].server.close_connections("reader"),
        |fleet| fleet.brokers[0].server.close_connections(""),
        |fleet| {
            fleet.brokers[0].set_full(true);
            fleet.brokers[0].server.close_connections("reader");
        },
        // The first attempt to restore it runs, but isn't answered.
        |fleet| {
            fleet.brokers[0].server.mute_connections("writer");
            fleet.brokers[0].server.close_connections("reader");
            fleet.settle();
            fleet.brokers[0].server.close_connections("writer");
        },
        |fleet| {
            fleet.brokers[0].reject("EVAL", "BUSY Redis is busy running a script");
            fleet.brokers[0].server.close_connections("reader");
            fleet.run(1500);
            fleet.brokers[0].overrides.take();
        },
    ];
    for queue in [QUEUE, REPLY_QUEUE] {
        for (index, fault) in faults.into_iter().enumerate() {
            let mut fleet = reading(queue);
            lose_reply(&mut fleet, queue);
            fault(&mut fleet);
            assert_eq!(finish(&mut fleet), 1, "fault {index} on {queue}");
        }
    }
}

#[test]
fn reset_at_any_moment_loses_at_most_one_message_and_repeats_none() {
    for queue in [QUEUE, REPLY_QUEUE] {
        for ticks in 0..4 {
            let mut fleet = reading(queue);
            fleet.run(ticks * TICK);
            // Redis never sees the next read, so its copy is of a batch that did arrive.
            fleet.brokers[0].server.ignore_connections("reader");
            fleet.run(ticks * TICK);
            fleet.brokers[0].server.close_connections("");
            assert!(finish(&mut fleet) <= 1);
            // Only the restore's marker is left, and not the copy that the read would have deleted.
            assert!(fleet.brokers[0].count_keys(COPIES) <= 1);
        }
    }
}

#[test]
fn late_reply_or_late_script_loses_and_repeats_nothing() {
    for queue in [QUEUE, REPLY_QUEUE] {
        for direction in [Direction::FromBroker, Direction::ToBroker] {
            // The connection is given up after about 2.5 s, and closed minutes later.
            for time in [1000, 2500, 2600, 2700, 10_000] {
                let mut fleet = reading(queue);
                let server = Rc::clone(&fleet.brokers[0].server);
                server.cut_connections("reader", Some(direction));
                fleet.run(time);
                server.cut_connections("reader", None);
                assert_eq!(finish(&mut fleet), 0, "{direction:?} for {time} ms");
            }
        }
    }
}

#[test]
fn batch_is_restored_when_a_dropped_broker_returns() {
    let mut fleet = reading(QUEUE);
    lose_reply(&mut fleet, QUEUE);
    fleet.brokers[0].set_frozen(true);
    fleet.report(address(0), Membership::Silent);
    fleet.run(90_000);
    assert_eq!(fleet.states(), [BrokerState::Ready]);
    fleet.brokers[0].set_frozen(false);
    fleet.report(address(0), Membership::Up);
    assert_eq!(finish(&mut fleet), 1);
}

#[test]
fn shutdown_waits_for_a_restore() {
    let mut fleet = reading(QUEUE);
    lose_reply(&mut fleet, QUEUE);
    fleet.brokers[0].server.close_connections("");
    fleet.run(TICK);
    fleet.shut_down(false);
    let waiting = fleet.brokers[0].list(QUEUE).len();
    assert_eq!(fleet.started.len() + waiting, BACKLOG - 1);
}

#[test]
fn reader_keeps_one_copy_and_none_once_it_is_idle_or_closed() {
    for closes in [false, true] {
        let mut fleet = reading(QUEUE);
        assert_eq!(fleet.brokers[0].count_keys(COPIES), 1);
        if closes {
            fleet.begin(Request::Close(0));
        }
        fleet.run(2000);
        assert_eq!(fleet.brokers[0].count_keys(COPIES), 0);
    }
}

#[test]
fn list_copy_only_gets_its_ttl_once_it_has_been_read_and_expires_without_its_reader() {
    let mut fleet = reading(QUEUE);
    let commands = fleet.brokers[0].commands.take();
    let names = commands.iter().filter(|line| line.contains(":batch-copy"));
    let names = Vec::from_iter(names.filter_map(|line| line.split(' ').next()));
    assert!(names.ends_with(&["EVAL", "LRANGE", "PEXPIRE"]), "{names:?}");

    fleet.brokers[0].server.ignore_connections("");
    fleet.brokers[0].reject("EVAL", "BUSY Redis is busy running a script");
    fleet.run(310_000);
    let copy = commands.iter().rfind(|line| line.starts_with("PEXPIRE"));
    let copy = copy.unwrap().split(' ').nth(1).unwrap();
    assert!(fleet.brokers[0].list(copy).is_empty());
}

#[test]
fn refusing_a_list_copy_in_mid_backlog_loses_nothing_and_stops_further_attempts() {
    for queue in [QUEUE, REPLY_QUEUE] {
        for name in ["LRANGE", "PEXPIRE"] {
            for error in ["NOPERM this user has no permissions", "ERR disabled"] {
                let mut fleet = reading(queue);
                fleet.brokers[0].commands.take();
                fleet.brokers[0].reject(name, error);
                assert_eq!(finish(&mut fleet), 0, "{name} on {queue}");
                let commands = fleet.brokers[0].commands.take();
                let attempts = commands.iter().filter(|line| line.starts_with(name));
                assert_eq!(attempts.count(), 1);
                assert_eq!(fleet.logged(LogCode::PopUnanswered), 0);
            }
        }
    }
}

#[test]
fn reader_that_stops_during_a_stall_leaves_its_restore_behind_the_pop() {
    let mut fleet = reading(QUEUE);
    lose_reply(&mut fleet, QUEUE);
    fleet.brokers[0].set_frozen(true);
    fleet.request(Request::Close(0), 5000).unwrap();
    // Nothing else gets through, as if the process had exited.
    fleet.brokers[0].server.ignore_connections("writer");
    fleet.brokers[0].set_frozen(false);
    fleet.settle();
    let waiting = fleet.brokers[0].list(QUEUE).len();
    assert_eq!(fleet.started.len() + waiting, BACKLOG - 1);
}

#[test]
fn reader_that_stops_at_any_moment_leaves_the_rest_in_order() {
    for ticks in 0..4 {
        let mut fleet = reading(QUEUE);
        fleet.run(ticks * TICK);
        fleet.request(Request::Close(0), 200).unwrap();
        fleet.settle();
        let rest = (fleet.started.len()..BACKLOG).map(|number| number.to_string());
        assert_eq!(fleet.brokers[0].list(QUEUE), Vec::from_iter(rest));
    }
}

#[test]
fn destroy_waits_for_a_stalled_broker_to_take_back_a_batch_that_was_read_ahead_of() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].execute("LPUSH", (QUEUE, Vec::from_iter(0..BACKLOG)));
    let options = QueueOptions {
        read_batch_size: 8,
        ..options(false)
    };
    fleet.has_paced_messages = true;
    fleet.read(QUEUE, options);
    // Let Redis answer one more read, so that the next is the one that stalls.
    let waiting = fleet.brokers[0].list(QUEUE).len();
    fleet.is_blocked = true;
    fleet.run(TICK);
    assert!(fleet.brokers[0].list(QUEUE).len() < waiting);
    (fleet.is_blocked, fleet.starts_per_batch) = (false, 0);
    fleet.brokers[0].set_frozen(true);
    fleet.settle();
    let popped = BACKLOG - fleet.brokers[0].list(QUEUE).len();
    assert!(popped > fleet.started.len());

    fleet.request(Request::Close(0), 5000).unwrap();
    let closing = fleet.begin(Request::CloseSender(1, ms(0)));
    fleet.run(10_000);
    assert_eq!(fleet.result(closing), None);
    fleet.brokers[0].set_frozen(false);
    fleet.settle();
    assert_eq!(fleet.result(closing), Some(Ok(0)));
    let waiting = fleet.brokers[0].list(QUEUE).len();
    assert_eq!(fleet.started.len() + waiting, BACKLOG);
}

#[test]
fn requeue_happens_once_whether_its_connection_breaks_before_or_after_redis_runs_it() {
    for break_writer in [Server::ignore_connections, Server::mute_connections] {
        let mut fleet = reading(QUEUE);
        break_writer(&fleet.brokers[0].server, "writer");
        fleet.is_blocked = true;
        fleet.run(500);
        fleet.brokers[0].server.close_connections("writer");
        fleet.is_blocked = false;
        assert_eq!(finish(&mut fleet), 0);
        assert_eq!(fleet.logged(LogCode::RequeueFailed), 0);
    }
}

#[test]
fn shutdown_logs_a_requeue_that_it_cuts_short() {
    let mut fleet = reading(QUEUE);
    fleet.brokers[0].server.ignore_connections("writer");
    fleet.starts_per_batch = 0;
    fleet.settle();
    fleet.shut_down(false);
    assert_eq!(fleet.logged(LogCode::RequeueFailed), 1);
}
