//! Tests that a sender keeps what it has accepted while its brokers are silent.

use super::events::{publish, subscribe};
use super::sending::tracked;
use super::*;
use crate::simulation::scenario::Direction;

/// Holds up the writers that are open now, as TCP does until its next retransmission.
fn hold_writers(fleet: &Fleet, is_held: bool) {
    for broker in &fleet.brokers {
        let cut = is_held.then_some(Direction::ToBroker);
        broker.server.cut_connections("writer", cut);
    }
}

fn freeze_all(fleet: &Fleet, is_frozen: bool) {
    let brokers = fleet.brokers.iter();
    brokers.for_each(|broker| broker.set_frozen(is_frozen));
}

fn report_all(fleet: &mut Fleet, membership: Membership) {
    (0..fleet.brokers.len()).for_each(|index| fleet.report(address(index), membership));
}

fn stored(fleet: &Fleet) -> Vec<String> {
    let lists = fleet.brokers.iter().map(|broker| broker.list(QUEUE));
    let mut packets = Vec::from_iter(lists.flatten());
    packets.sort();
    packets
}

/// Cuts the sender off for 7 s, during which it sends "a" and "b". Returns once it has new writers,
/// while the old ones have yet to retransmit.
fn after_outage(brokers: usize) -> Fleet {
    let mut fleet = Fleet::new(brokers, None);
    hold_writers(&fleet, true);
    freeze_all(&fleet, true);
    for packet in ["a", "b"] {
        fleet.send(tracked(packet));
        fleet.run(3500);
    }
    freeze_all(&fleet, false);
    fleet.run(2000);
    assert_eq!(fleet.not_ready_reason(), None);
    fleet
}

#[test]
fn nothing_fails_while_every_broker_is_frozen_with_or_without_heartbeats() {
    for membership in [Membership::Up, Membership::Silent] {
        let mut fleet = Fleet::with(2, RoutingConfig::default(), 1_000_000);
        report_all(&mut fleet, Membership::Up);
        subscribe(&mut fleet);
        freeze_all(&fleet, true);
        fleet.run(1000);
        report_all(&mut fleet, membership);
        // That's more than the brokers' windows hold.
        let packets = Vec::from_iter((10..30).map(|number| number.to_string().repeat(200_000)));
        let events = Vec::from_iter(packets.iter().map(|packet| {
            fleet.send(tracked(packet));
            fleet.begin(publish(packet, false))
        }));
        fleet.run(100_000);
        freeze_all(&fleet, false);
        fleet.run(5000);

        assert_eq!((fleet.confirmed.len(), &fleet.failed), (20, &vec![]));
        assert!(events.iter().all(|id| fleet.result(*id) == Some(Ok(0))));
        assert!(stored(&fleet) == packets && fleet.delivered == packets);
    }
}

#[test]
fn new_writes_use_the_new_writer_while_the_old_one_finishes() {
    for brokers in [1, 3] {
        let mut fleet = after_outage(brokers);
        fleet.send(tracked("c"));
        fleet.settle();
        assert_eq!(stored(&fleet), ["c"]);
        let flush = fleet.begin(Request::Flush(None));
        fleet.run(3000);
        assert_eq!(fleet.result(flush), None);

        hold_writers(&fleet, false);
        fleet.settle();
        assert_eq!(stored(&fleet), ["a", "b", "c"]);
        assert_eq!((fleet.confirmed.len(), &fleet.failed), (3, &vec![]));
        assert_eq!(fleet.result(flush), Some(Ok(0)));
    }
}

#[test]
fn write_that_an_old_writer_has_rejected_is_retried() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].server.reject_writes("writer", "READONLY");
    hold_writers(&fleet, true);
    fleet.send(tracked("a"));
    fleet.run(7000);
    hold_writers(&fleet, false);
    fleet.settle();
    assert_eq!(
        (stored(&fleet), fleet.confirmed.len()),
        (vec!["a".into()], 1)
    );
}

#[test]
fn old_writers_senders_are_told_if_it_closes_stays_silent_or_is_shut_down() {
    let endings: [fn(&mut Fleet); 3] = [
        |fleet| fleet.brokers[0].server.close_connections("writer"),
        |fleet| fleet.run(20_000),
        |fleet| fleet.shut_down(false),
    ];
    for end in endings {
        let mut fleet = after_outage(1);
        assert_eq!(fleet.failed, []);
        end(&mut fleet);
        fleet.settle();
        assert_eq!(
            fleet.failed,
            [1, 2].map(|seq| (seq, Failure::OutcomeUnknown))
        );
    }
}

#[test]
fn writer_stays_open_for_five_minutes_if_it_has_an_only_copy_and_its_broker_is_not_banned() {
    for (outbox, membership, stays_open) in [
        (None, Membership::Up, true),
        (None, Membership::Silent, true),
        (None, Membership::Banned, false),
        (OUTBOX, Membership::Up, false),
        (OUTBOX, Membership::Silent, false),
    ] {
        let mut fleet = Fleet::new(2, outbox);
        let server = Rc::clone(&fleet.brokers[0].server);
        server.mute_connections("writer");
        for packet in ["a", "b"] {
            fleet.send(tracked(packet));
            fleet.run(TICK);
        }
        fleet.report(address(0), membership);
        fleet.run(7000);
        // The other broker answers, so the sender hears of it right away.
        assert_eq!(fleet.failed.len(), usize::from(outbox.is_none()));
        let in_use = usize::from(membership == Membership::Up);
        fleet.run(280_000 * u64::from(stays_open));
        let open = server.count_connections("writer");
        assert_eq!(open, in_use + usize::from(stays_open), "{membership:?}");
        fleet.run(30_000 * u64::from(stays_open));
        assert_eq!(server.count_connections("writer"), in_use);
    }
}

#[test]
fn destroyed_queue_stops_waiting_out_an_outage() {
    let limit = 30_000;
    for membership in [Membership::Up, Membership::Silent] {
        let mut fleet = Fleet::new(1, None);
        freeze_all(&fleet, true);
        fleet.send(tracked("a"));
        let event = fleet.begin(publish("b", false));
        report_all(&mut fleet, membership);
        fleet.run(60_000);
        let closing = fleet.begin(Request::CloseSender(1, ms(0)));
        fleet.run(limit - 100);
        assert_eq!((fleet.result(closing), fleet.result(event)), (None, None));
        fleet.run(1500);
        assert_eq!(fleet.result(closing), Some(Ok(0)));
        assert_eq!(fleet.result(event), Some(Err(Failure::OutcomeUnknown)));
    }
}

#[test]
fn subscription_is_kept_until_tcp_has_had_time_to_retransmit_its_events() {
    let mut fleet = Fleet::new(1, None);
    subscribe(&mut fleet);
    let server = Rc::clone(&fleet.brokers[0].server);
    server.cut_connections("subscription", Some(Direction::FromBroker));
    fleet.request(publish("a", false), 100).unwrap();
    freeze_all(&fleet, true);
    fleet.run(20_000);
    freeze_all(&fleet, false);
    fleet.run(15_000);
    server.cut_connections("subscription", None);
    fleet.settle();
    assert_eq!(fleet.delivered, ["a"]);
}

#[test]
fn flush_ends_at_its_time_limit_with_the_number_of_unconfirmed_messages() {
    let mut fleet = Fleet::new(1, None);
    freeze_all(&fleet, true);
    (0..3).for_each(|_| _ = fleet.send(tracked("a")));
    assert_eq!(fleet.request(Request::Flush(Some(ms(100))), 200), Ok(3));
}

#[test]
fn new_messages_and_events_wait_for_new_brokers_once_the_old_ones_have_lapsed() {
    let mut fleet = Fleet::undiscovered(2, None);
    fleet.report(address(0), Membership::Up);
    fleet.transport.command(Command::DiscoveryFinished);
    fleet.brokers[0].set_frozen(true);
    let stuck = fleet.send(tracked("a"));
    fleet.run(6000);
    fleet.report(address(0), Membership::Silent);
    fleet.send(tracked("b"));
    let event = fleet.begin(publish("c", false));
    fleet.run(60_000);
    fleet.report(address(1), Membership::Up);
    assert_eq!(stored(&fleet), ["b"]);
    assert_eq!(fleet.result(event), Some(Ok(0)));
    fleet.run(6200);
    assert_eq!(fleet.failed, [(stuck, Failure::OutcomeUnknown)]);
}

#[test]
fn old_writer_gets_time_for_both_of_two_outages_in_a_row() {
    let mut fleet = after_outage(1);
    freeze_all(&fleet, true);
    fleet.run(7000);
    freeze_all(&fleet, false);
    fleet.run(16_000);
    hold_writers(&fleet, false);
    fleet.settle();
    assert_eq!((fleet.confirmed.len(), &fleet.failed), (2, &vec![]));
}

#[test]
fn event_that_never_left_its_writer_is_sent_on_the_next_one() {
    for fans_out in [false, true] {
        let mut fleet = Fleet::with_sockets(1, RoutingConfig::default(), MAX_MESSAGE_BYTES, 10);
        fleet.report(address(0), Membership::Up);
        fleet.transport.command(Command::DiscoveryFinished);
        subscribe(&mut fleet);
        hold_writers(&fleet, true);
        let events = Vec::from_iter((0..30).map(|_| {
            fleet.run(2 * TICK);
            fleet.begin(publish("a", fans_out))
        }));
        freeze_all(&fleet, true);
        fleet.run(42_000);
        freeze_all(&fleet, false);
        fleet.run(70_000);
        let results = Vec::from_iter(events.iter().map(|id| fleet.result(*id).unwrap()));
        let failed = results.partition_point(|result| *result == Err(Failure::OutcomeUnknown));
        assert!((1..=11).contains(&failed), "{results:?}");
        assert_eq!(fleet.delivered.len(), 30 - failed);
    }
}
