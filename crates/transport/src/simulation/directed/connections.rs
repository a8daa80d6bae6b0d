//! Tests when connections are kept, replaced and closed.

use super::events::{publish, subscribe};
use super::sending::{delayed, tracked};
use super::*;

pub(super) const NEW_READER: &str = "CLIENT SETNAME imq:Work:reader";

#[test]
fn late_broker_is_read_even_if_its_acl_forbids_ping() {
    let mut fleet = Fleet::undiscovered(1, None);
    fleet.read(QUEUE, options(false));
    fleet.brokers[0].reject("PING", FORBIDDEN);
    fleet.brokers[0].push(QUEUE, &["a"]);
    fleet.report(address(0), Membership::Up);
    assert_eq!(fleet.started_packets(), ["a"]);
    fleet.shut_down(false);
    assert_eq!(fleet.logged(LogCode::PopUnanswered), 0);
}

#[test]
fn connections_survive_a_pause_of_the_whole_broker() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(QUEUE, options(false));
    subscribe(&mut fleet);
    for (is_frozen, time) in [(true, 8000), (false, 1000)] {
        fleet.brokers[0].set_frozen(is_frozen);
        fleet.run(time);
    }
    assert_eq!(fleet.brokers[0].received(NEW_READER), 1);
    assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 0);
    assert!(fleet.logged(LogCode::AllBrokersHung) > 0);
}

#[test]
fn reader_keeps_its_connection_alive_while_waiting_for_a_slot() {
    let mut fleet = reading::busy_fleet(true);
    fleet.run(5000);
    assert_eq!(fleet.brokers[0].received(NEW_READER), 1);
    assert_eq!(fleet.brokers[0].received("LLEN"), 5);
}

#[test]
fn pop_rejected_by_a_failover_is_not_reported() {
    for error in ["READONLY", "UNBLOCKED"] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject("BRPOP", error);
        fleet.brokers[0].reject("ZADD", "READONLY");
        fleet.read(QUEUE, options(false));
        assert!(fleet.brokers[0].received("BRPOP") > 0 && fleet.failed_steps().is_empty());
    }
}

#[test]
fn rejected_pop_names_its_cause_and_reconnects_only_if_it_reached_a_replica() {
    for (error, cause, connections) in [
        ("READONLY", "READONLY", 2),
        ("ERR unknown command", "Redis 6.2", 1),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject("BLMOVE", error);
        fleet.read(QUEUE, options(true));
        fleet.run(1300);
        assert!(fleet.not_ready_reason().unwrap().contains(cause));
        assert_eq!(fleet.brokers[0].received(NEW_READER), connections);
    }
}

#[test]
fn failover_leaves_no_pending_write_with_an_unknown_outcome() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].reject("LPUSH", "READONLY");
    let seqs = [QUEUE, "imq:Other"].map(|key| {
        fleet.send(Outgoing {
            key: key.into(),
            ..tracked("a")
        })
    });
    fleet.settle();
    fleet.brokers[0].overrides.take();
    fleet.run(1500);
    assert_eq!(fleet.confirmed, seqs);
}

#[test]
fn broker_exit_during_an_idle_pop_logs_no_warning() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(QUEUE, options(false));
    fleet.brokers[0].server.program().kill();
    fleet.run(500);
    assert_eq!(fleet.logged(LogCode::PopUnanswered), 0);
}

#[test]
fn unreachable_broker_delays_no_request_and_is_dropped_if_it_is_silent_or_down() {
    for (membership, brokers) in [
        (Membership::Up, 1),
        (Membership::Unlisted, 1),
        (Membership::Silent, 0),
        (Membership::Down, 0),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.report(address(0), membership);
        fleet.brokers[0].server.refuses_connections.set(true);
        fleet.brokers[0].server.close_connections("");
        fleet.settle();
        fleet.request(Request::Connect, 100).unwrap();
        assert_eq!(fleet.states().len(), brokers, "{membership:?}");
    }
}

#[test]
fn sender_moves_its_due_message_even_if_the_first_attempt_is_lost() {
    let mut fleet = Fleet::new(1, None);
    fleet.send(delayed("a", 300));
    fleet.settle();
    fleet.brokers[0].server.ignore_connections("writer");
    fleet.settle();
    fleet.brokers[0].server.close_connections("writer");
    fleet.settle();
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
}

#[test]
fn dropped_transport_writes_its_last_message_and_goes_quiet() {
    let mut fleet = Fleet::new(1, None);
    fleet.send(job(QUEUE, "a"));
    drop(fleet.transport);
    for _ in 0..2 {
        fleet.brokers[0].commands.take();
        for _ in 0..1500 / TICK {
            fleet.sim.step().unwrap();
        }
    }
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
    assert_eq!(fleet.brokers[0].received(""), 0);
}

#[test]
fn closed_subscription_is_restored_right_away() {
    let mut fleet = Fleet::new(1, None);
    subscribe(&mut fleet);
    fleet.brokers[0].server.close_connections("subscription");
    fleet.settle();
    fleet.begin(publish("a", false));
    fleet.settle();
    assert_eq!(fleet.delivered, ["a"]);
}

#[test]
fn rejected_subscription_backs_off_and_is_never_reported_as_restored() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].reject("SUBSCRIBE", FORBIDDEN);
    subscribe(&mut fleet);
    fleet.run(2000);
    assert!((4..10).contains(&fleet.brokers[0].received("SUBSCRIBE imq:News ")));
    assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 0);
}

#[test]
fn opening_does_not_wait_for_a_broker_that_is_dropped_in_the_meantime() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].set_frozen(true);
    let open = fleet.begin(Request::Open(
        0,
        QUEUE.into(),
        ReceiverKind::Reader(options(false)),
    ));
    fleet.report(address(0), Membership::Banned);
    assert_eq!(fleet.result(open), Some(Ok(0)));
}

#[test]
fn errors_quote_the_brokers_rejection() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].reject("LPUSH", "WRONGTYPE");
    fleet.brokers[0].reject("PUBLISH", FORBIDDEN);
    fleet.send(job(QUEUE, "a"));
    fleet.request(publish("a", false), 100).unwrap_err();
    assert!(format!("{:?}", fleet.notifications).contains(FORBIDDEN));
    assert_eq!(
        fleet.stats().brokers[0].last_error.as_deref(),
        Some("WRONGTYPE")
    );
}

#[test]
fn transport_is_not_ready_right_after_its_only_broker_announces_down() {
    let mut fleet = Fleet::new(1, None);
    fleet.report(address(0), Membership::Down);
    assert!(fleet.not_ready_reason().is_some());
}

#[test]
fn down_from_a_second_address_applies_to_the_one_in_use() {
    let mut fleet = Fleet::new(1, None);
    let host = fleet.sim.lookup(BROKERS[0]).to_string();
    let second = BrokerAddress { host, ..address(0) };
    fleet.report(second.clone(), Membership::Up);
    fleet.report(second, Membership::Down);
    assert_eq!(fleet.states(), [BrokerState::Leaving]);
}

#[test]
fn broker_is_not_hung_while_a_large_reply_is_arriving() {
    let mut fleet = Fleet::new(1, None);
    let reply = Reply::String("x".repeat(3_000_000).into());
    fleet.brokers[0]
        .overrides
        .borrow_mut()
        .push(("LLEN", reply));
    fleet.brokers[0].server.is_slow.set(true);
    let request = fleet.begin(Request::Length(QUEUE.into()));
    fleet.run(2500);
    assert_eq!(
        (fleet.states(), fleet.result(request)),
        (vec![BrokerState::Ready], None)
    );
}

#[test]
fn circuit_is_reported_when_it_opens_and_closes() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.send(job(QUEUE, "a"));
    for is_full in [true, false] {
        fleet.brokers[0].set_full(is_full);
        fleet.run(1500);
    }
    let changes = fleet
        .notifications
        .iter()
        .filter_map(|notification| match notification {
            Notification::Circuit(_, is_open, _) => Some(*is_open),
            _ => None,
        });
    assert_eq!(Vec::from_iter(changes), [true, false]);
}

#[test]
fn restart_at_the_same_address_is_not_a_dns_change() {
    let mut fleet = Fleet::new(1, None);
    fleet.sim.bounce(BROKERS[0]);
    fleet.run(2000);
    assert_eq!(fleet.states(), [BrokerState::Ready]);
    assert_eq!(fleet.logged(LogCode::DnsChanged), 0);
}

#[test]
fn reconnects_stay_fast_if_each_connection_has_worked_for_a_while() {
    let mut fleet = Fleet::new(1, None);
    fleet.read(QUEUE, options(false));
    for connections in 2..8 {
        fleet.run(1100);
        fleet.brokers[0].server.close_connections("");
        fleet.settle();
        assert_eq!(fleet.brokers[0].received(NEW_READER), connections);
    }
}

#[test]
fn queue_length_waits_for_a_broker_that_is_still_connecting() {
    let mut fleet = Fleet::undiscovered(1, None);
    fleet.brokers[0].push(QUEUE, &["a"]);
    fleet
        .transport
        .command(Command::SetBroker(address(0), Membership::Up));
    fleet.transport.command(Command::DiscoveryFinished);
    assert_eq!(fleet.request(Request::Length(QUEUE.into()), 200), Ok(1));
}
