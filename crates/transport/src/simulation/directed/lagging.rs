//! Tests that a subscriber only listens for spares while it keeps up.

use super::events::{publish, subscribe};
use super::*;
use crate::simulation::scenario::Direction;

const EVENT_BYTES: usize = 100_000;

fn subscribed_fleet(brokers: usize) -> Fleet {
    let mut fleet = Fleet::with(brokers, RoutingConfig::default(), 10 * EVENT_BYTES);
    (0..brokers).for_each(|index| fleet.report(address(index), Membership::Up));
    fleet.transport.command(Command::DiscoveryFinished);
    subscribe(&mut fleet);
    fleet
}

fn count_commands(fleet: &Fleet, start: &str) -> usize {
    let brokers = fleet.brokers.iter();
    brokers.map(|broker| broker.received(start)).sum()
}

/// How many subscriptions have left their spare channel and not joined it again.
fn absent(fleet: &Fleet) -> usize {
    fleet.brokers.len() + count_commands(fleet, "UNSUBSCRIBE") - count_commands(fleet, "SUBSCRIBE")
}

#[test]
fn subscriber_leaves_every_spare_if_two_brokers_are_late_but_not_for_one_slow_broker() {
    for slow in [&[0, 1][..], &[0]] {
        let mut fleet = subscribed_fleet(3);
        for index in slow {
            let server = &fleet.brokers[*index].server;
            server.slow_down_connections("subscription");
        }
        // That's twice what a slow link carries. Like a stock publisher's, they have no spares.
        for _ in 0..40 {
            for broker in &fleet.brokers {
                broker.server.publish("imq:News", "x".repeat(EVENT_BYTES));
            }
            fleet.run(100);
        }
        fleet.run(10_000);
        assert_eq!((fleet.delivered.len(), absent(&fleet)), (120, 0));
        let has_left = |index: usize| fleet.brokers[index].received("UNSUBSCRIBE") > 0;
        assert_eq!([has_left(0), has_left(2)], [true, slow.len() == 2]);
    }
}

#[test]
fn blocked_subscriber_leaves_the_spares_and_holds_a_buffer_for_each_broker() {
    let mut fleet = subscribed_fleet(3);
    fleet.is_blocked = true;
    for (count, has_left) in [(15, false), (115, true)] {
        for _ in 0..count {
            fleet.begin(publish(&"x".repeat(10 * EVENT_BYTES), false));
            fleet.run(5 * TICK);
        }
        assert_eq!(absent(&fleet) > 0, has_left);
    }
    assert_eq!(fleet.transport.take_events(usize::MAX).len(), 120);
    fleet.is_blocked = false;
    fleet.run(1000);
    assert_eq!((fleet.delivered.len(), absent(&fleet)), (10, 0));
}

#[test]
fn events_stay_in_order_when_both_copies_move_to_new_brokers() {
    let mut fleet = Fleet::undiscovered(4, None);
    (0..2).for_each(|index| fleet.report(address(index), Membership::Up));
    fleet.transport.command(Command::DiscoveryFinished);
    subscribe(&mut fleet);
    fleet.request(publish("0", false), 100).unwrap();
    (2..4).for_each(|index| fleet.report(address(index), Membership::Up));
    // Whichever brokers the channel has by now, it moves to the other two.
    let before = Vec::from_iter(fleet.brokers.iter().map(|redis| redis.received("PUBLISH")));
    fleet.request(publish("1", false), 100).unwrap();
    fleet.settle();
    let is_used = |index: &usize| fleet.brokers[*index].received("PUBLISH") > before[*index];
    let used = Vec::from_iter((0..4).filter(is_used));
    let hold = |fleet: &Fleet, cut| {
        let servers = used.iter().map(|index| &fleet.brokers[*index].server);
        servers.for_each(|server| server.cut_connections("subscription", cut));
    };
    hold(&fleet, Some(Direction::FromBroker));
    fleet.request(publish("2", false), 100).unwrap();
    for index in &used {
        let leaving = Command::SetBroker(address(*index), Membership::Down);
        fleet.transport.command(leaving);
    }
    fleet.request(publish("3", false), 100).unwrap();
    fleet.run(100);
    hold(&fleet, None);
    fleet.settle();
    assert_eq!(fleet.delivered, ["0", "1", "2", "3"]);
}
