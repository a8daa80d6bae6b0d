//! Tests how long messages wait for a broker that's connected but paused.

use super::failures::failures;
use super::*;

/// Sends a message to a frozen broker, and returns after how many whole seconds it fails.
/// Any other brokers keep answering.
fn seconds_until_failure(
    brokers: usize,
    config: RoutingConfig,
    membership: Membership,
) -> Option<u64> {
    let mut world = World::with(brokers, None, config);
    world.brokers[0].is_frozen = true;
    world.send();
    world.transition(0, StateInput::Source(membership));
    world.run(200);
    (1..100).find(|_| {
        world.run(1000);
        !world.fates[0].errors.is_empty()
    })
}

#[test]
fn write_waits_until_send_timeout_unless_its_broker_has_left_the_fleet() {
    for (membership, seconds) in [
        (Membership::Up, 30),
        (Membership::Unlisted, 5),
        (Membership::Silent, 2),
        (Membership::Down, 2),
        (Membership::Banned, 1),
    ] {
        let config = RoutingConfig::default();
        assert_eq!(seconds_until_failure(2, config, membership), Some(seconds));
    }
}

#[test]
fn write_timeout_decides_if_the_user_set_it_or_send_timeout_is_shorter() {
    for (write, is_set, send, seconds) in [
        (5, true, 30, 5),
        (60, true, 30, 60),
        (5, false, 1, 5),
        (5, false, 60, 60),
    ] {
        let config = RoutingConfig {
            write_timeout: Duration::from_secs(write),
            is_write_timeout_set: is_set,
            send_timeout: Duration::from_secs(send),
            ..RoutingConfig::default()
        };
        assert_eq!(
            seconds_until_failure(2, config, Membership::Up),
            Some(seconds)
        );
    }
}

#[test]
fn only_the_users_write_timeout_fails_a_write_while_no_broker_answers() {
    for membership in [
        Membership::Up,
        Membership::Silent,
        Membership::Unlisted,
        Membership::Down,
    ] {
        for is_write_timeout_set in [false, true] {
            let config = RoutingConfig {
                is_write_timeout_set,
                ..RoutingConfig::default()
            };
            let seconds = seconds_until_failure(1, config, membership);
            assert_eq!(seconds, is_write_timeout_set.then_some(5));
        }
    }
}

#[test]
fn broker_that_stays_silent_after_an_outage_gets_another_six_seconds() {
    let mut world = World::new(2, None);
    (world.brokers[0].is_frozen, world.brokers[1].is_frozen) = (true, true);
    world.send();
    world.run(600_000);
    world.brokers[1].is_frozen = false;
    world.run(5900);
    assert_eq!(failures(&world), []);
    world.run(200);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);

    // An old connection gets as long again as it has been silent, up to two minutes.
    world.run(60_000);
    let awaits = [0, 500, 550, 610].map(|second| {
        world
            .router
            .awaits_retransmission(Duration::from_secs(second))
    });
    assert_eq!(awaits, [true, true, false, false]);
    world.run(61_000);
    assert!(!world.router.awaits_retransmission(Duration::ZERO));
}

#[test]
fn large_write_to_one_broker_does_not_hide_an_outage() {
    let mut world = World::new(2, None);
    (world.brokers[0].is_frozen, world.brokers[1].is_frozen) = (true, true);
    for padding in [8_000_000, 0] {
        world.padding = padding;
        world.send();
    }
    (0..2).for_each(|index| world.transition(index, StateInput::Source(Membership::Silent)));
    world.run(20_000);
    assert_eq!(failures(&world), []);
}

#[test]
fn small_messages_count_toward_the_waiting_limit_with_their_overhead() {
    let config = RoutingConfig {
        max_waiting_bytes: 100_000_000,
        window_bytes: 0,
        ..RoutingConfig::default()
    };
    let mut world = World::with(1, None, config);
    (world.brokers[0].is_frozen, world.padding) = (true, 2000);
    world.send_many(45_000, None);
    world.run(5200);
    // The first 64 MB of packets always fit.
    assert!((13_000..13_200).contains(&failures(&world).len()));
}

#[test]
fn replies_neither_fail_beyond_max_waiting_bytes_nor_count_toward_it() {
    // The outbox is too small to keep a copy.
    for outbox in [None, Some(1)] {
        let config = RoutingConfig {
            max_waiting_bytes: 1000,
            window_bytes: 1,
            ..RoutingConfig::default()
        };
        let mut world = World::with(1, outbox, config);
        world.brokers[0].is_frozen = true;
        (world.queue, world.padding) = ("WorkClient-1:client", 1000);
        world.load(50);
        (world.queue, world.padding) = ("Work", 0);
        world.send();
        world.run(9000);
        world.brokers[0].is_frozen = false;
        world.run(1000);
        assert!(is_written_once(&world));
    }
}
