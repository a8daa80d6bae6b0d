//! Tests the routing rules in virtual time.

mod balancer;
mod circuit;
mod failures;
mod in_flight_calls;
mod outbox;
mod parked;
mod pauses;
mod redelivery;
mod simulation;
mod unread;
mod unverified;

use std::time::Duration;

use self::simulation::World;
use super::*;

const OUTBOX: Option<usize> = Some(usize::MAX / 2);

fn is_written_once(world: &World) -> bool {
    world
        .fates
        .iter()
        .all(|fate| fate.written == 1 && fate.errors.is_empty())
}

#[test]
fn healthy_brokers_get_equal_shares() {
    for (count, latency) in [(1, 0), (3, 0), (100, 0), (3, 50), (3, 400)] {
        let mut world = World::new(count, None);
        world
            .brokers
            .iter_mut()
            .for_each(|broker| broker.latency = latency);
        world.load(1500);

        assert_eq!(world.load(3000), vec![600 / count as u64; count]);
        assert_eq!(world.circuit_changes, []);
    }
}

#[test]
fn local_stall_does_not_count_against_brokers() {
    for (stall, outbox) in [(2000, OUTBOX), (31_000, None)] {
        let mut world = World::new(3, outbox);
        world.load(300);
        (0..3).for_each(|_| world.send());
        world.now += stall;
        // The timer runs before the replies are read.
        world.route(Router::tick);
        world.run(5);

        assert_eq!(world.load(300), [20, 20, 20]);
        assert_eq!(world.circuit_changes, []);
        assert!(is_written_once(&world));
    }
}

#[test]
fn burst_is_spread_in_batches_of_64() {
    let mut world = World::new(3, None);
    world.send_many(134, None);
    assert_eq!(world.run(5), [64, 64, 6]);
}

#[test]
fn full_broker_is_retried_with_capped_exponential_backoff() {
    let mut world = World::new(3, None);
    world.brokers[0].rejection = Some("OOM");
    let refused = [1900, 4000, 8000, 8000, 1000].map(|time| {
        world.load(time);
        world.counters(0).refused
    });
    world.brokers[0].rejection = None;
    world.load(8000);

    assert_eq!(refused, [1, 2, 3, 4, 5]);
    assert!(is_written_once(&world));
    assert_eq!(world.circuit_changes, [(0, true), (0, false)]);
}

#[test]
fn request_errors_leave_the_circuit_closed() {
    for error in [
        "WRONGTYPE",
        "NOPERM No permissions to access a key",
        "ERR Protocol error: too big",
    ] {
        let mut world = World::new(3, None);
        world.brokers[0].rejection = Some(error);
        world.load(100);
        world.run(20);

        assert!(is_written_once(&world));
        assert_eq!(world.circuit_changes, []);
    }
}

#[test]
fn write_rejected_by_replica_waits_30s_for_a_primary() {
    for outbox in [None, OUTBOX] {
        let mut world = World::new(1, outbox);
        world.brokers[0].rejection = Some("READONLY");
        world.send();
        world.run(28_000);
        world.brokers[0].rejection = None;
        world.run(1100);

        assert!(is_written_once(&world));
        assert_eq!(world.circuit_changes, []);
    }

    let mut world = World::new(1, None);
    world.brokers[0].rejection = Some("READONLY");
    world.send();
    world.run(31_000);
    assert_eq!(
        world.fates[0].errors,
        [(Failure::NoBroker, "READONLY".to_owned())]
    );
}

#[test]
fn frozen_broker_is_skipped_and_its_writes_time_out() {
    let mut world = World::new(3, None);
    let stuck = |world: &World| {
        Vec::from_iter(
            world
                .fates
                .iter()
                .filter(|fate| fate.written == 0)
                .map(|fate| fate.errors.clone()),
        )
    };
    world.brokers[0].is_frozen = true;
    world.load(29_900);
    assert_eq!(stuck(&world), [[], []]);
    assert_eq!(world.circuit_changes, [(0, true)]);

    world.load(300);
    assert_eq!(
        stuck(&world),
        vec![[(Failure::OutcomeUnknown, "no reply in 30000 ms".to_owned())]; 2]
    );
}

#[test]
fn write_never_times_out_while_making_progress() {
    for outbox in [None, OUTBOX] {
        let mut world = World::new(3, outbox);
        (world.brokers[0].latency, world.brokers[0].shows_progress) = (60_000, true);
        world.send();
        world.run_with(60_100, |world| {
            world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now));
        });
        assert!(is_written_once(&world));
    }
}

#[test]
fn preferred_broker_is_used_until_it_is_full_frozen_or_disconnected() {
    let faults: [fn(&mut World); 3] = [
        |world| world.brokers[1].rejection = Some("OOM"),
        |world| world.brokers[1].is_frozen = true,
        |world| world.disconnect(1, 0, 0),
    ];
    for fault in faults {
        let mut world = World::new(3, OUTBOX);
        world.preferred_broker = Some(1);
        assert_eq!(world.load(1500), [0, 300, 0]);

        fault(&mut world);
        world.load(1500);
        world.run(50);
        world.send();
        assert_eq!(world.run(20).iter().sum::<u64>(), 1);
        assert_eq!(world.counters(1).written, 300);
    }
}

#[test]
fn short_queues_are_preferred() {
    let mut world = World::new(3, None);
    world.brokers[0].pops = 0;
    // Nine messages make the queue long. After that, one message every 250 ms probes its length.
    assert!(world.load(2000)[0] <= 9 + 8);
}

#[test]
fn send_fails_with_the_cause_until_any_broker_recovers() {
    let mut world = World::new(3, None);
    world.run(1500);
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.rejection = Some("OOM"));
    world.send();
    world.run(20);
    assert_eq!(
        world.fates[0].errors,
        [(Failure::NoBroker, "OOM".to_owned())]
    );

    world.brokers[2].rejection = None;
    world.load(100);
    world.run(20);
    assert_eq!(world.counters(2).written, 20);
}

#[test]
fn rejected_message_waits_for_a_connecting_broker() {
    let mut world = World::new(2, None);
    world.run(1500);
    world.brokers[0].rejection = Some("OOM");
    world.disconnect(1, 0, 0);
    world.send();
    world.run(1000);
    world.transition(1, StateInput::Connected);
    world.run(20);
    assert!(is_written_once(&world));
}

#[test]
fn load_stays_even_after_every_broker_rejects_a_message() {
    let mut world = World::new(3, None);
    world.run(1500);
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.rejection = Some("OOM"));
    world.send();
    world.run(20);
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.rejection = None);
    assert_eq!(world.load(300), [20, 20, 20]);
}

#[test]
fn silent_or_leaving_broker_is_a_last_resort() {
    for membership in [Membership::Silent, Membership::Down] {
        let mut world = World::new(3, None);
        world.transition(1, StateInput::Source(membership));
        world.disconnect(2, 0, 0);
        assert_eq!(world.load(4000), [800, 0, 0]);

        world.brokers[0].is_frozen = true;
        world.load(500);
        assert_eq!(world.load(100), [0, 20, 0]);
    }
}

#[test]
fn unresponsive_broker_is_dropped_only_if_heartbeats_stop() {
    let mut world = World::new(3, None);
    (world.brokers[0].is_frozen, world.brokers[1].is_frozen) = (true, true);
    world.transition(0, StateInput::Source(Membership::Silent));
    world.run(3200);
    assert_eq!(
        [0, 1].map(|id| world.router.state(id)),
        [
            ConnectionState::Gone,
            ConnectionState::Connected(Membership::Up)
        ]
    );
}

#[test]
fn message_waits_30s_for_a_broker_or_5s_if_closing() {
    for (is_closing, time) in [(false, 30_000), (true, 5000)] {
        let mut world = World::new(0, None);
        world.send();
        if is_closing {
            assert!(!world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now)));
        }
        world.run(time);
        assert_eq!(world.fates[0].errors, []);
        world.run(150);
        assert_eq!(world.fates[0].errors, [(Failure::NoBroker, String::new())]);
    }
}

#[test]
fn fire_and_forget_message_waits_until_a_broker_returns() {
    let mut world = World::new(1, None);
    world.disconnect(0, 0, 0);
    world.send();
    world.is_fire_and_forget = true;
    world.send();
    world.run(120_000);
    world.transition(0, StateInput::Connected);
    world.run(20);
    let fates = Vec::from_iter(
        world
            .fates
            .iter()
            .map(|fate| (fate.errors.len(), fate.written)),
    );
    assert_eq!(fates, [(1, 0), (0, 1)]);
}

#[test]
fn messages_beyond_max_waiting_bytes_fail_early_in_an_outage() {
    let config = RoutingConfig {
        max_waiting_bytes: 10,
        ..RoutingConfig::default()
    };
    let mut world = World::with(1, None, config);
    world.disconnect(0, 0, 0);
    (0..20).for_each(|_| world.send());
    world.run(5200);
    assert_eq!(
        world.fates.iter().position(|fate| !fate.errors.is_empty()),
        Some(10)
    );
}

fn broker_for_event(world: &mut World, channel: &str) -> Option<BrokerId> {
    world.route(|router, now| router.pick_for_event(channel, Duration::from_secs(7), &[], now))
}

#[test]
fn channels_are_spread_out_and_keep_their_broker() {
    let mut world = World::new(3, None);
    let pick_all = |world: &mut World| {
        Vec::from_iter((0..300).map(|channel| broker_for_event(world, &channel.to_string())))
    };
    let picked = pick_all(&mut world);
    world.load(10_000);
    world.run(100);
    assert_eq!(pick_all(&mut world), picked);
    for id in 0..3 {
        assert!(picked.iter().filter(|broker| **broker == Some(id)).count() > 70);
    }
}

#[test]
fn events_avoid_a_new_broker_until_the_old_one_is_suspect() {
    let mut world = World::new(2, None);
    let pick = |world: &mut World| broker_for_event(world, "News");
    world.run(8000);
    world.restart(0);
    world.brokers[1].rejection = Some("OOM");
    (0..2).for_each(|_| world.send());
    world.run(10);
    world.brokers[1].is_frozen = true;
    world.route(|router, now| router.begin(1, 0, now));
    world.run(100);
    assert_eq!(pick(&mut world), Some(1));
    world.run(400);
    assert_eq!(pick(&mut world), Some(0));
}

#[test]
fn channels_used_during_discovery_keep_their_broker() {
    let mut world = World::new(3, None);
    let all_use_first = |world: &mut World| {
        (0..30).all(|channel| broker_for_event(world, &channel.to_string()) == Some(0))
    };
    (1..3).for_each(|index| world.transition(index, StateInput::Disconnected));
    assert!(all_use_first(&mut world));
    (1..3).for_each(|index| world.transition(index, StateInput::Connected));
    world.run(2000);
    assert!(all_use_first(&mut world));
}
