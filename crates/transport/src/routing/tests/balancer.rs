//! Tests batch sizes, windows and the exceptions to round-robin.

use super::*;

#[test]
fn batches_are_limited_in_bytes_and_never_include_a_delayed_message() {
    let mut world = World::new(3, None);
    world.send_many(3, Some(1000));
    assert_eq!(world.run(5), [1, 1, 1]);
    world.padding = 100_000;
    world.send_many(5, None);
    assert_eq!(world.run(5), [2, 2, 1]);
}

#[test]
fn replies_wait_for_room_on_their_broker_without_holding_up_other_messages() {
    let mut world = World::new(2, OUTBOX);
    world.brokers[0].latency = 100;
    (world.preferred_broker, world.padding) = (Some(0), 250_000);
    world.send_many(9, None);
    (world.preferred_broker, world.padding) = (None, 0);
    (0..2).for_each(|_| world.send());
    assert_eq!(
        [5, 95, 100].map(|time| world.run(time)),
        [[0, 2], [8, 0], [1, 0]]
    );
}

#[test]
fn half_open_circuit_allows_one_write_at_a_time() {
    let mut world = World::new(2, None);
    world.brokers[0].rejection = Some("OOM");
    world.send();
    world.run(3500);
    assert_eq!(
        world.circuit_changes,
        [(0, true)],
        "pings must not close it"
    );
    assert_eq!(world.counters(0).circuit_opens, 1);
    world.brokers[0].rejection = None;
    (0..6).for_each(|_| world.send());
    assert_eq!(world.run(5), [1, 5]);
}

#[test]
fn slow_brokers_circuit_closes_without_any_writes() {
    let mut world = World::new(2, None);
    world.brokers[0].latency = 600;
    world.load(500);
    world.brokers[0].latency = 0;
    world.run(4000);
    assert_eq!(world.circuit_changes, [(0, true), (0, false)]);
}

#[test]
fn only_broker_gets_no_writes_for_three_seconds_after_it_announces_down() {
    let mut world = World::new(1, None);
    world.run(5000);
    world.transition(0, StateInput::Source(Membership::Down));
    world.send();
    assert_eq!([2900, 200].map(|time| world.run(time)), [[0], [1]]);
}

#[test]
fn long_queue_gets_its_share_again_once_it_is_consumed() {
    let mut world = World::new(3, None);
    world.brokers[0].pops = 0;
    world.load(300);
    world.brokers[0].pops = usize::MAX;
    world.run(300);
    assert_eq!(world.load(150), [10, 10, 10]);
}

#[test]
fn events_and_replies_avoid_a_leaving_broker() {
    for (leaving, other) in [(0, 1), (1, 0)] {
        let mut world = World::new(2, OUTBOX);
        world.transition(leaving, StateInput::Source(Membership::Down));
        world.preferred_broker = Some(leaving as u64);
        assert_eq!(broker_for_event(&mut world, "News"), Some(other));
        assert_eq!(world.load(50)[leaving], 0);
    }
}

#[test]
fn new_broker_gets_events_once_subscribers_have_had_time_to_find_it() {
    let mut world = World::new(2, None);
    world.run(2000);
    world.restart(0);
    for (time, is_used) in [(6900, false), (200, true)] {
        world.run(time);
        let mut picked = (0..30).map(|channel| broker_for_event(&mut world, &channel.to_string()));
        assert_eq!(picked.any(|id| id == Some(0)), is_used);
    }
}

#[test]
fn equally_long_queues_still_take_turns() {
    let mut world = World::new(2, None);
    for index in 0..2 {
        world.brokers[index].pops = 0;
        world.others_send(index, 100);
    }
    assert_eq!(world.load(100), [10, 10]);
}

#[test]
fn redelivery_waits_instead_of_going_to_a_suspect_broker() {
    let mut world = World::new(2, OUTBOX);
    world.brokers[1].is_frozen = true;
    world.run(1500);
    world.send();
    world.reset(0, 0, 0);
    assert_eq!(world.run(5), [1, 0]);
}

#[test]
fn broker_with_a_full_window_is_skipped() {
    let mut world = World::new(2, None);
    world.route(|router, now| router.begin(0, 2_000_000, now));
    world.send();
    assert_eq!(world.run(5), [0, 1]);
}

#[test]
fn full_window_is_refilled_as_soon_as_a_write_is_confirmed() {
    let mut world = World::with(
        1,
        None,
        RoutingConfig {
            window_bytes: 1,
            ..RoutingConfig::default()
        },
    );
    (0..3).for_each(|_| world.send());
    assert_eq!(world.run(15), [3]);
}
