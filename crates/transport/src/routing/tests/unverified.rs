//! Tests the search for delayed messages whose broker stalled, restarted or was drained.

use super::*;

/// Schedules a message on the first of two brokers, which then hangs.
fn hung_world(delay: i64) -> World {
    let mut world = World::new(2, OUTBOX);
    world.send_many(1, Some(delay));
    world.run(100);
    world.brokers[0].is_frozen = true;
    world.run(2900);
    world
}

#[test]
fn message_missing_after_a_stall_is_not_redelivered_and_stays_protected_if_nearly_due() {
    for (delay, copies) in [(60_000, 0), (5000, 1)] {
        let mut world = hung_world(delay);
        let broker = &mut world.brokers[0];
        broker.list.push_back(broker.delayed.pop());
        (broker.is_frozen, broker.pops) = (false, 0);
        world.run(1000);
        assert_eq!(
            (world.fates[0].written, world.router.outbox_stats().messages),
            (1, copies)
        );
        world.consume(0, 1);
        world.run(3000);
        assert_eq!(world.router.outbox_stats().messages, 0);
    }
}

#[test]
fn lost_message_is_redelivered_to_its_own_broker_as_soon_as_that_is_back() {
    let mut world = hung_world(60_000);
    world.brokers[0].is_frozen = false;
    world.restart(0);
    assert_eq!(world.run(200), [1, 0]);
}

#[test]
fn shutdown_redelivers_a_message_without_waiting_for_its_broker() {
    let mut world = hung_world(60_000);
    assert!(!world.router.shut_down());
    assert_eq!(world.run(200), [0, 1]);
    assert!(world.router.shut_down());
}

#[test]
fn time_without_any_connection_does_not_count_toward_the_wait() {
    let mut world = hung_world(100_000);
    (0..2).for_each(|index| world.disconnect(index, 0, 0));
    world.run(40_000);
    world.transition(1, StateInput::Connected);
    assert_eq!([29_000, 2000].map(|time| world.run(time)[1]), [0, 1]);
}

#[test]
fn message_stays_protected_throughout_a_long_drain_until_it_is_due() {
    let mut world = World::new(2, OUTBOX);
    world.send_many(1, Some(50_000));
    world.run(100);
    world.transition(0, StateInput::Source(Membership::Down));
    world.brokers[0].delayed.clear();
    for (time, copies) in [(45_000, 1), (5000, 0)] {
        assert_eq!(world.run(time), [0, 0]);
        assert_eq!(world.router.outbox_stats().messages, copies);
    }
}

#[test]
fn scheduled_call_that_survives_a_restart_is_not_resent() {
    let mut world = World::new(1, OUTBOX);
    world.call_at(Some(5000), None);
    world.run(100);
    let saved = world.brokers[0].delayed.clone();
    world.restart(0);
    world.brokers[0].delayed = saved;
    world.run(6000);
    assert_eq!(world.fates[0].consumed, 1);
}

#[test]
fn unconfirmed_message_waits_longer_for_a_hung_broker_if_it_is_not_due() {
    for (delay, wait) in [(None, 1000), (Some(60_000), 5000)] {
        let mut world = World::new(2, OUTBOX);
        world.brokers[0].is_frozen = true;
        world.send_many(1, delay);
        assert_eq!([wait, 200].map(|time| world.run(time)[1]), [0, 1]);
    }
}

#[test]
fn search_waits_for_a_distant_broker() {
    let mut world = hung_world(60_000);
    world.brokers[1].delayed = std::mem::take(&mut world.brokers[0].delayed);
    world.brokers[1].latency = 200;
    world.router.shut_down();
    assert_eq!(world.run(1000), [0, 0]);
}

#[test]
fn closing_a_sender_immediately_redelivers_only_its_own_messages() {
    let mut world = hung_world(60_000);
    for (sender, rewritten) in [(1, 0), (0, 1)] {
        world.route(|router, now| router.close_sender(sender, 0, Duration::ZERO, now));
        assert_eq!(world.run(200), [0, rewritten]);
        assert!(world.route(|router, now| router.close_sender(sender, 0, Duration::ZERO, now)));
    }
}

#[test]
fn search_for_large_messages_leaves_room_for_writes() {
    let mut world = World::new(1, OUTBOX);
    world.padding = 250_000;
    world.send_many(9, Some(60_000));
    world.run(100);
    world.restart(0);
    world.brokers[0].is_frozen = true;
    world.run(100);
    assert!(world.router.has_room(0));
}

#[test]
fn message_missing_after_a_drain_is_redelivered_only_if_an_unreachable_broker_may_have_it() {
    // A broker that failed long before the drain, or was drained itself, can't have the message.
    for (outage, state, rewritten) in [
        (0, DrainState::Idle, 1),
        (4000, DrainState::Idle, 0),
        (0, DrainState::Done, 0),
    ] {
        let mut world = World::new(3, OUTBOX);
        world.send_many(1, Some(60_000));
        world.transition(2, StateInput::Source(Membership::Down));
        world.run(5000);
        world.brokers[2].drain_state = Some(state);
        world.run(500);
        world.disconnect(2, 0, 0);
        world.run(outage);
        world.transition(0, StateInput::Source(Membership::Down));
        world.brokers[0].delayed.clear();
        world.run(500);
        world.router.shut_down();
        assert_eq!(world.run(200), [0, rewritten, 0], "{outage} ms, {state:?}");
    }
}

#[test]
fn scheduled_call_that_was_deleted_during_a_stall_leaves_the_outbox() {
    let mut world = World::new(2, OUTBOX);
    world.call_at(Some(60_000), None);
    world.run(100);
    world.brokers[0].delayed.clear();
    for (is_frozen, copies) in [(true, 1), (false, 0)] {
        world.brokers[0].is_frozen = is_frozen;
        world.run(3000);
        assert_eq!(world.router.outbox_stats().messages, copies);
    }
}

#[test]
fn late_reply_to_an_earlier_search_does_not_hide_a_lost_message() {
    let mut world = World::new(2, OUTBOX);
    world.preferred_broker = Some(0);
    world.send_many(1, Some(60_000));
    world.run(100);
    world.brokers[1].delayed = world.brokers[0].delayed.clone();
    world.brokers[1].is_frozen = true;
    world.restart(0);
    world.run(600);
    world.send_many(1, Some(30_000));
    world.run(100);
    world.restart(0);
    world.brokers[0].latency = 200;
    world.run(100);
    world.brokers[1].is_frozen = false;
    world.run(1000);
    assert_eq!(world.fates[1].written, 2);
}

#[test]
fn message_on_an_unreachable_broker_is_redelivered_even_if_that_was_drained_earlier() {
    let mut world = World::new(2, OUTBOX);
    // A running call makes the router ask about drains.
    world.call(None);
    world.run(4000);
    world.brokers[1].drain_state = Some(DrainState::Done);
    world.send_many(1, Some(5000));
    assert_eq!(world.run(500), [0, 1]);
    world.brokers[1].is_frozen = true;
    world.run(5000);
    assert_eq!(world.fates[1].consumed, 1);
}
