//! Tests what the outbox learns from Redis, and when it sends a message again.

use imqueue_common::LEAVING_KEY;

use super::sending::{add_reader, delayed, tracked};
use super::*;

/// Writes the message to the first of two brokers.
fn fleet_with(message: Outgoing) -> Fleet {
    let mut fleet = Fleet::undiscovered(2, OUTBOX);
    fleet.send(message);
    (0..2).for_each(|index| fleet.report(address(index), Membership::Up));
    fleet.transport.command(Command::DiscoveryFinished);
    fleet
}

fn call(timeout: Option<u64>) -> Outgoing {
    Outgoing {
        call: Some(CallOptions {
            timeout: timeout.map(ms),
        }),
        ..tracked("a")
    }
}

#[test]
fn copy_is_discarded_after_the_pop_even_if_the_queue_never_empties() {
    let mut fleet = fleet_with(job(QUEUE, "a"));
    fleet.brokers[0].push(QUEUE, &["x", "y"]);
    fleet.brokers[0].execute("RPOP", QUEUE);
    fleet.run(1000);
    assert_eq!(fleet.stats().outbox.messages, 0);
}

#[test]
fn vanished_delayed_message_keeps_its_copy_only_during_a_drain() {
    for is_draining in [false, true] {
        let mut fleet = fleet_with(delayed("a", 100_000));
        if is_draining {
            fleet.brokers[0].execute("SET", (LEAVING_KEY, "", "PX", 60_000));
        }
        fleet.brokers[0].execute("DEL", "imq:Work:delayed");
        fleet.run(2500);
        assert_eq!(fleet.stats().outbox.messages, usize::from(is_draining));
    }
}

#[test]
fn backlog_is_redelivered_when_its_broker_becomes_a_replica() {
    let mut fleet = fleet_with(job(QUEUE, "a"));
    fleet.brokers[0].answer("INFO replication", "role:slave");
    fleet.run(1000);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["a"]);
}

#[test]
fn silent_broker_loses_its_calls_after_hung_after_but_its_jobs_after_write_timeout() {
    for (message, patience) in [
        (call(None), 1000),
        (tracked("a"), 5000),
        (delayed("a", 1500), 5000),
    ] {
        let mut fleet = fleet_with(message);
        fleet.run(500);
        fleet.brokers[0].set_frozen(true);
        fleet.run(patience - 100);
        assert_eq!(fleet.stats().outbox.redelivered, 0);
        // It can take a second to send the request that goes unanswered.
        fleet.run(1200);
        assert_eq!(fleet.stats().outbox.redelivered, 1);
    }
}

#[test]
fn call_is_resent_if_its_broker_accepts_writes_but_its_replies_cannot_be_read() {
    let mut fleet = fleet_with(call(None));
    fleet.brokers[0].server.refuses_connections.set(true);
    fleet.read(REPLY_QUEUE, options(false));
    fleet.run(13_000);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["a "]);
    assert_eq!(fleet.logged(LogCode::CallsResent), 1);
}

#[test]
fn call_leaves_the_outbox_after_its_delay_plus_its_timeout() {
    // Only the first call has to wait for a broker.
    let mut fleet = fleet_with(call(Some(1000)));
    assert_eq!(fleet.accepted, [1]);
    fleet.send(Outgoing {
        delay: Some(ms(1000)),
        ..call(Some(1000))
    });
    for (time, copies) in [(100, 2), (1400, 1), (800, 0)] {
        fleet.run(time);
        assert_eq!(fleet.stats().outbox.messages, copies);
    }
}

#[test]
fn call_without_an_outbox_is_confirmed_by_its_write() {
    let mut fleet = Fleet::new(1, None);
    let seq = fleet.send(call(None));
    fleet.settle();
    assert_eq!(fleet.confirmed, [seq]);
}

#[test]
fn send_resolves_after_30s_without_a_broker_since_the_outbox_has_the_message() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.report(address(0), Membership::Banned);
    assert!(
        fleet
            .notifications
            .iter()
            .any(|notification| matches!(notification, Notification::Available(false)))
    );
    let seq = fleet.send(tracked("a"));
    fleet.run(30_200);
    assert_eq!((fleet.accepted, fleet.failed), (vec![seq], vec![]));
}

#[test]
fn search_waits_for_a_loading_broker_but_rewrites_if_it_is_forbidden() {
    for (error, rewrites) in [("LOADING", 0), (FORBIDDEN, 1)] {
        let mut fleet = fleet_with(delayed("a", 100_000));
        fleet.brokers[0].reject("ZSCORE", error);
        fleet.brokers[0].answer("INFO", "run_id:restarted");
        fleet.brokers[0].server.close_connections("");
        fleet.run(2000);
        assert_eq!(
            fleet.brokers[0].received("ZADD imq:Work:delayed"),
            1 + rewrites
        );
        assert_eq!(fleet.logged(LogCode::CommandForbidden), rewrites);
        assert!(fleet.brokers[0].received("ZSCORE") < 10);
    }
}

#[test]
fn stranded_message_stays_with_a_warning_if_the_acl_prevents_the_move() {
    // Without scripts, polling warns too.
    for (forbidden, warnings) in [("EXISTS", 1), ("EVAL", 2)] {
        let mut fleet = fleet_with(job(QUEUE, "a"));
        add_reader(&fleet.brokers[1], QUEUE);
        fleet.brokers[0].reject(forbidden, FORBIDDEN);
        fleet.run(3500);
        assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
        assert_eq!(fleet.logged(LogCode::CommandForbidden), warnings);
    }
}

#[test]
fn parked_jobs_fail_at_shutdown() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.brokers[0].set_full(true);
    let seqs = ["a", "b"].map(|packet| fleet.send(tracked(packet)));
    assert_eq!(fleet.request(Request::Flush(None), 200), Ok(2));
    fleet.shut_down(false);
    assert_eq!(fleet.failed, seqs.map(|seq| (seq, Failure::NoBroker)));
}
