//! Tests how long messages wait for a broker that's connected but paused.

use super::*;

/// Sends a message to a frozen broker, and returns after how many whole seconds it fails.
fn seconds_until_failure(config: RoutingConfig, membership: Membership) -> Option<u64> {
    let mut world = World::with(1, None, config);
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
        assert_eq!(seconds_until_failure(config, membership), Some(seconds));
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
        assert_eq!(seconds_until_failure(config, Membership::Up), Some(seconds));
    }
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
