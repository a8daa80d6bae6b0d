//! Tests that an event's copies survive one broker's fault, and arrive once and in order.

use super::events::{publish, subscribe};
use super::*;
use crate::simulation::scenario::Direction;

/// The interceptor sees the spare channel's 0xFF as U+FFFD.
const PUBLISH_SPARE: &str = "PUBLISH imq:News\u{fffd}spare";
const SUBSCRIBE_BOTH: &str = "SUBSCRIBE imq:News imq:News\u{fffd}spare";

fn numbers(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| number.to_string()))
}

fn total(fleet: &Fleet, start: &str) -> usize {
    let brokers = fleet.brokers.iter();
    brokers.map(|broker| broker.received(start)).sum()
}

/// Publishes one event, and returns the brokers of its original and its spare.
fn find_route(fleet: &mut Fleet) -> [usize; 2] {
    fleet.request(publish("0", false), 100).unwrap();
    fleet.settle();
    ["PUBLISH imq:News ", PUBLISH_SPARE].map(|start| {
        let mut brokers = fleet.brokers.iter();
        let index = brokers.position(|broker| broker.received(start) == 1);
        index.unwrap()
    })
}

#[test]
fn events_arrive_once_and_in_order_and_never_wait_whatever_happens_to_one_broker() {
    let faults: [fn(&Redis, bool); 6] = [
        Redis::set_frozen,
        |broker, _| broker.server.program().kill(),
        |broker, is_on| broker.server.is_slow.set(is_on),
        |broker, is_on| broker.server.drops_replies.set(is_on),
        |broker, _| broker.server.close_connections("subscription"),
        |broker, _| broker.server.mute_connections("subscription"),
    ];
    for (fault, index) in faults.iter().flat_map(|f| (0..3).map(move |i| (f, i))) {
        let mut fleet = Fleet::new(3, None);
        subscribe(&mut fleet);
        for (number, event) in numbers(300).iter().enumerate() {
            if number == 50 || number == 200 {
                fault(&fleet.brokers[index], number == 50);
            }
            fleet.request(publish(event, false), 5 * TICK).unwrap();
        }
        fleet.run(6000);
        assert_eq!(fleet.delivered, numbers(300));
        assert_eq!(fleet.logged(LogCode::PublishFailed), 0);
    }
}

#[test]
fn order_holds_when_a_channel_moves_while_its_spares_are_behind() {
    let mut fleet = Fleet::new(3, None);
    subscribe(&mut fleet);
    let [first, second] = find_route(&mut fleet);
    let behind = Rc::clone(&fleet.brokers[second].server);
    behind.cut_connections("subscription", Some(Direction::FromBroker));
    fleet.brokers[first].server.program().kill();
    fleet.begin(publish("1", false));
    fleet.run(100);
    fleet.begin(publish("2", false));
    fleet.run(100);
    assert_eq!(total(&fleet, PUBLISH_SPARE), 3);
    behind.cut_connections("subscription", None);
    fleet.settle();
    assert_eq!(fleet.delivered, numbers(3));
}

#[test]
fn event_after_a_gap_is_delivered_after_a_wait_or_on_unsubscribing() {
    for unsubscribes in [false, true] {
        let mut fleet = Fleet::new(2, None);
        fleet.request(publish("missed", false), 100).unwrap();
        fleet.settle();
        fleet.brokers[0].reject("SUBSCRIBE", "OOM");
        let subscriber = subscribe(&mut fleet);
        fleet.brokers[0].set_frozen(true);
        fleet.request(publish("a", false), 100).unwrap();
        if unsubscribes {
            fleet.request(Request::Close(subscriber), 100).unwrap();
        } else {
            fleet.run(500);
        }
        assert_eq!(fleet.delivered, ["a"]);
    }
}

#[test]
fn event_is_published_twice_however_large_the_fleet_and_once_on_a_single_broker() {
    for (brokers, spares) in [(1, 0), (2, 10), (3, 10)] {
        let mut fleet = Fleet::new(brokers, None);
        subscribe(&mut fleet);
        for event in numbers(10) {
            fleet.begin(publish(&event, false));
        }
        fleet.settle();
        assert_eq!(fleet.delivered, numbers(10));
        assert_eq!(total(&fleet, PUBLISH_SPARE), spares);
        assert_eq!(total(&fleet, "PUBLISH"), 10 + spares);
    }
}

#[test]
fn burst_that_fills_the_windows_still_gets_all_of_its_spares() {
    let mut fleet = Fleet::with(2, RoutingConfig::default(), 1_000_000);
    (0..2).for_each(|index| fleet.report(address(index), Membership::Up));
    subscribe(&mut fleet);
    let [_, second] = find_route(&mut fleet);
    fleet.brokers[second].set_frozen(true);
    for _ in 0..20 {
        fleet.begin(publish(&"x".repeat(500_000), false));
    }
    fleet.run(250);
    assert_eq!(fleet.delivered.len(), 1 + 16);
    fleet.brokers[second].set_frozen(false);
    fleet.run(1000);
    assert_eq!(total(&fleet, PUBLISH_SPARE), 21);
}

#[test]
fn spares_leave_a_slow_broker_and_never_hold_up_its_originals_or_messages() {
    for brokers in [2, 3] {
        let mut fleet = Fleet::with(brokers, RoutingConfig::default(), 1_000_000);
        (0..brokers).for_each(|index| fleet.report(address(index), Membership::Up));
        subscribe(&mut fleet);
        let [_, second] = find_route(&mut fleet);
        // That's several times what this broker's link carries.
        fleet.brokers[second].server.is_slow.set(true);
        for _ in 0..200 {
            let event = publish(&"x".repeat(100_000), false);
            fleet.request(event, 2 * TICK).unwrap();
        }
        fleet.run(20_000);
        assert_eq!(fleet.delivered.len(), 201);
        assert!(fleet.brokers[second].received(PUBLISH_SPARE) < 100);
        assert_eq!(total(&fleet, PUBLISH_SPARE) == 201, brokers == 3);
    }
}

#[test]
fn spares_still_go_to_a_broker_that_is_only_slow_for_a_moment() {
    let mut fleet = Fleet::new(2, None);
    subscribe(&mut fleet);
    let [_, second] = find_route(&mut fleet);
    fleet.brokers[second].set_frozen(true);
    for event in &numbers(100)[1..] {
        fleet.begin(publish(event, false));
        fleet.run(TICK);
    }
    fleet.brokers[second].set_frozen(false);
    fleet.settle();
    assert_eq!(total(&fleet, PUBLISH_SPARE), 100);
}

#[test]
fn awaited_events_stop_going_to_a_stalled_broker_at_once_if_there_are_stock_subscribers() {
    let mut fleet = Fleet::new(2, None);
    // Like a stock subscriber, this one only listens to the originals.
    for broker in &fleet.brokers {
        broker.reject(SUBSCRIBE_BOTH, FORBIDDEN);
    }
    subscribe(&mut fleet);
    let [first, _] = find_route(&mut fleet);
    fleet.brokers[first].set_frozen(true);
    for event in &numbers(50)[1..] {
        fleet.request(publish(event, false), 500).unwrap();
    }
    fleet.run(1000);
    assert_eq!(fleet.delivered.len(), 49);
}

#[test]
fn forbidden_spare_channel_warns_once_and_is_not_tried_again() {
    for (subscriber_is_limited, publisher_is_limited) in
        [(true, true), (true, false), (false, true)]
    {
        let mut fleet = Fleet::new(3, None);
        for broker in &fleet.brokers {
            if subscriber_is_limited {
                broker.reject(SUBSCRIBE_BOTH, FORBIDDEN);
            }
            if publisher_is_limited {
                broker.reject(PUBLISH_SPARE, FORBIDDEN);
            }
        }
        subscribe(&mut fleet);
        for event in numbers(10) {
            fleet.request(publish(&event, false), 100).unwrap();
            fleet.run(50);
        }
        assert_eq!(fleet.delivered, numbers(10));
        assert_eq!(fleet.logged(LogCode::CommandForbidden), 1);
        assert_eq!(fleet.failed_steps(), [""; 0]);
        let attempts = if publisher_is_limited { 2 } else { 10 };
        assert_eq!(total(&fleet, PUBLISH_SPARE), attempts);
    }
}

#[test]
fn unconfirmed_original_is_an_error_unless_its_spare_reached_a_subscriber() {
    for has_subscriber in [false, true] {
        let mut fleet = Fleet::new(2, None);
        let subscriber = subscribe(&mut fleet);
        let [first, _] = find_route(&mut fleet);
        if !has_subscriber {
            fleet.request(Request::Close(subscriber), 100).unwrap();
        }
        fleet.brokers[first].set_frozen(true);
        fleet.request(publish("1", false), 100).unwrap();
        fleet.run(6000);
        let logged =
            [LogCode::BrokerSkipped, LogCode::PublishFailed].map(|code| fleet.logged(code));
        assert_eq!(logged, [has_subscriber, !has_subscriber].map(usize::from));
    }
}

#[test]
fn stalled_spare_does_not_hold_up_a_shutdown() {
    let mut fleet = Fleet::new(2, None);
    subscribe(&mut fleet);
    let [_, second] = find_route(&mut fleet);
    fleet.brokers[second].set_frozen(true);
    fleet.request(publish("1", false), 100).unwrap();
    fleet.shut_down(false);
    assert_eq!(fleet.logged(LogCode::PublishFailed), 0);
}

#[test]
fn fan_out_waits_for_a_stalled_broker_until_it_is_hung_and_logs_what_it_skips() {
    for (stall, is_hung) in [(800, false), (4000, true)] {
        let mut fleet = Fleet::new(3, None);
        subscribe(&mut fleet);
        fleet.brokers[1].set_frozen(true);
        let event = "x".repeat(MAX_MESSAGE_BYTES);
        let count = 3_000_000 / event.len();
        for _ in 0..count {
            fleet.begin(publish(&event, true));
        }
        fleet.run(stall);
        assert_eq!(fleet.delivered.len() == count, is_hung);
        fleet.brokers[1].set_frozen(false);
        fleet.run(3000);

        let skipped = fleet.logged(LogCode::BrokerSkipped);
        assert_eq!(skipped > 0, is_hung);
        assert_eq!(total(&fleet, "PUBLISH imq:News "), 3 * count - skipped);
        assert_eq!(fleet.delivered.len(), count);
    }
}

#[test]
fn fan_out_waits_for_a_writer_that_is_reconnecting() {
    let mut fleet = Fleet::new(2, None);
    fleet.brokers[0].server.close_connections("writer");
    fleet.run(TICK);
    fleet.request(publish("a", true), 200).unwrap();
    fleet.settle();
    assert_eq!(total(&fleet, "PUBLISH imq:News "), 2);
    assert_eq!(fleet.logged(LogCode::BrokerSkipped), 0);
}
