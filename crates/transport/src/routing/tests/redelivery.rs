//! Tests redelivery from the outbox.

use std::time::Duration;

use super::simulation::World;
use super::{Failure, Membership, StateInput};
use crate::routing::DrainState;

fn world(brokers: usize) -> World {
    World::new(brokers, Some(1_000_000))
}

#[test]
fn crash_with_shared_backlog_duplicates_under_a_second_of_messages() {
    let mut world = world(1);
    world.others_send(0, 5000);
    world.brokers[0].pops = 8;
    world.run_with(10_000, |world| {
        world.others_send(0, 7);
        world.send();
    });
    world.restart(0);
    world.run(2000);
    assert_eq!((world.consumed(0), world.consumed(2) < 200), (0, true));
}

#[test]
fn copies_are_kept_for_one_poll_interval_after_the_pop() {
    let mut world = world(1);
    world.load(2000);
    world.restart(0);
    world.run(100);
    // 200 ms of traffic is 40 messages.
    assert!(
        (40..=45).contains(&world.consumed(2)),
        "{}",
        world.consumed(2)
    );
}

#[test]
fn fleet_wide_latency_causes_no_redelivery() {
    for latency in [1300, 4000] {
        let mut world = world(2);
        world
            .brokers
            .iter_mut()
            .for_each(|broker| broker.latency = latency);
        world.run(6000);
        for _ in 0..20 {
            world.send();
            world.run(700);
        }
        world.run(30_000);
        assert_eq!(
            (world.consumed(1), world.router.outbox_stats().messages),
            (20, 0)
        );
    }
}

#[test]
fn crash_after_burst_duplicates_under_a_second_of_messages() {
    for (delay, others) in [(None, 7), (Some(100), 0)] {
        let mut world = world(1);
        for _ in 0..1000 {
            world.send_many(1, delay);
            world.others_send(0, others);
        }
        world.brokers[0].pops = 1 + others;
        world.run(4000);
        world.restart(0);
        world.run(6000);
        assert_eq!((world.consumed(0), world.consumed(2) < 200), (0, true));
    }
}

#[test]
fn sending_an_overdue_message_does_not_discard_earlier_copies() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.send_many(1, Some(10));
    world.run(50);
    world.send_many(1, Some(-50));
    world.run(2000);
    world.restart(0);
    world.brokers[0].pops = usize::MAX;
    world.run(2000);
    assert_eq!(world.consumed(1), 2);
}

#[test]
fn redelivery_can_use_a_broker_that_rejected_earlier_writes() {
    let mut world = world(2);
    (world.brokers[0].rejection, world.brokers[1].pops) = (Some("OOM"), 0);
    world.load(100);
    (world.brokers[0].rejection, world.brokers[1].is_frozen) = (None, true);
    world.run(4000);
    assert_eq!(world.consumed(1), 20);
}

#[test]
fn sender_outage_causes_no_duplicates_when_brokers_reconnect_slowly() {
    let mut world = world(2);
    world.brokers.iter_mut().for_each(|broker| broker.pops = 0);
    world.load(100);
    (0..2).for_each(|index| world.disconnect(index, 0, 0));
    world.run(5000);
    for index in 0..2 {
        world.transition(index, StateInput::Connected);
        world.brokers[index].pops = usize::MAX;
        world.run(1000);
    }
    assert_eq!(world.consumed(1), 20);
}

#[test]
fn connection_reset_does_not_redeliver_the_backlog() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.load(100);
    world.run_with(1000, |world| world.reset(0, 0, 0));
    world.brokers[0].pops = usize::MAX;
    world.run(1000);
    assert_eq!(
        (world.consumed(1), world.router.outbox_stats().redelivered),
        (20, 0)
    );
}

#[test]
fn full_outbox_evicts_and_counts_the_oldest_copies() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.load(10_000);
    world.restart(0);
    world.brokers[0].pops = usize::MAX;
    world.run(2000);

    let evicted = world.router.outbox_stats().evicted as usize;
    assert!(evicted > 0);
    assert_eq!(world.consumed(0), evicted);
    assert_eq!(
        world.fates.iter().position(|fate| fate.consumed > 0),
        Some(evicted)
    );
}

#[test]
fn freezing_the_only_broker_causes_no_errors_or_duplicates() {
    let mut world = world(1);
    world.brokers[0].is_frozen = true;
    world.send();
    world.run(20_000);
    world.brokers[0].is_frozen = false;
    world.run(1000);
    assert_eq!(
        (world.fates[0].consumed, world.fates[0].errors.len()),
        (1, 0)
    );
}

#[test]
fn message_that_breaks_every_connection_eventually_fails() {
    let mut world = world(1);
    world.brokers[0].latency = 10;
    world.send();
    world.run_with(2000, |world| world.reset(0, 0, 0));
    assert_eq!(
        world.fates[0].errors,
        [(Failure::OutcomeUnknown, "closed".to_owned())]
    );
}

#[test]
fn delayed_messages_are_duplicated_only_after_30s_outage() {
    for (stall, membership) in [
        (2000, Membership::Up),
        (40_000, Membership::Up),
        (1500, Membership::Silent),
    ] {
        let mut world = world(3);
        world.send_many(300, Some(60_000));
        world.run(100);
        world.brokers[0].is_frozen = true;
        world.transition(0, StateInput::Source(membership));
        world.run(stall);
        world.brokers[0].is_frozen = false;
        world.run(61_000 - stall);
        // After 30 s of silence, the broker is presumed dead.
        let copies = if stall > 30_000 { 100 } else { 0 };
        assert_eq!(
            (world.consumed(1), world.consumed(2)),
            (300 - copies, copies)
        );
    }
}

#[test]
fn delayed_messages_run_on_time_despite_frozen_broker() {
    let mut world = world(3);
    world.send_many(300, Some(10_000));
    world.run(100);
    world.brokers[0].is_frozen = true;
    world.run(9900);
    assert_eq!(world.consumed(1), 300);
}

#[test]
fn drained_messages_are_redelivered_but_cleared_ones_are_not() {
    for (is_drain, crash_at) in [(true, 5000), (true, 45_000), (false, 5000)] {
        let mut world = world(2);
        world.send_many(100, Some(60_000));
        world.run(100);
        let gone = std::mem::take(&mut world.brokers[0].delayed);
        if is_drain {
            world.transition(0, StateInput::Source(Membership::Down));
            world.brokers[1].delayed.extend(gone);
        }
        world.run(crash_at);
        world.restart(1);
        world.run(62_000 - crash_at);
        assert_eq!(world.consumed(1), if is_drain { 100 } else { 50 });
        assert_eq!(world.router.outbox_stats().messages, 0);
    }
}

#[test]
fn cleared_messages_stay_gone_when_their_due_times_are_reused() {
    let mut world = World::new(1, Some(64_000_000));
    let schedule = |world: &mut World| {
        for second in 100..200 {
            world.send_many(20, Some(1000 * second - world.now as i64));
        }
    };
    schedule(&mut world);
    world.run(1000);
    world.brokers[0].delayed.clear();
    schedule(&mut world);
    world.run(3000);
    world.restart(0);
    world.run(200_000);
    let (cleared, new) = world.fates.split_at(2000);
    assert!(cleared.iter().all(|fate| fate.consumed == 0));
    assert!(new.iter().all(|fate| fate.consumed == 1));
}

#[test]
fn delayed_message_confirmed_during_a_poll_stays_in_the_outbox() {
    let mut world = World::new(1, Some(64_000_000));
    world.brokers[0].latency = 40;
    // Each message is due before all the others, and a write is in flight whenever a poll starts.
    for step in 0..200 {
        world.send_many(1, Some(100_000 - 100 * step));
        world.run(20);
    }
    world.run(1000);
    assert_eq!(world.router.outbox_stats().messages, 200);
}

#[test]
fn deleting_one_delayed_message_keeps_the_others_in_the_outbox() {
    let mut world = world(1);
    world.send_many(100, Some(60_000));
    world.run(100);
    world.brokers[0].delayed.remove(0);
    world.run(3000);
    world.restart(0);
    world.run(60_000);
    assert_eq!((world.fates[0].consumed, world.consumed(1)), (0, 99));
}

#[test]
fn messages_cleared_right_after_a_drain_are_not_redelivered() {
    let mut world = world(2);
    world.send_many(100, Some(100_000));
    world.run(100);
    world.transition(0, StateInput::Source(Membership::Down));
    world.brokers[0].drain_state = Some(DrainState::Moving);
    world.brokers[0].delayed.clear();
    world.run(6000);
    world.brokers[0].drain_state = Some(DrainState::Done);
    world.run(1000);
    world.transition(0, StateInput::Dead);
    world.brokers[1].delayed.clear();
    world.run(30_000);
    world.restart(1);
    world.run(70_000);
    assert_eq!(world.consumed(0), 100);
}

#[test]
fn cleared_messages_stay_gone_when_a_drained_broker_restarts() {
    for (result, restored) in [(DrainState::Done, 0), (DrainState::Moving, 50)] {
        let mut world = world(2);
        world.send_many(100, Some(100_000));
        world.run(100);
        world.brokers[0].drain_state = Some(DrainState::Moving);
        let moved = std::mem::take(&mut world.brokers[0].delayed);
        world.brokers[1].delayed.extend(moved);
        world.run(6000);
        world.brokers[0].drain_state = Some(result);
        world.run(2000);
        world.restart(0);
        world.run(2000);
        world.brokers[1].delayed.clear();
        world.run(100_000);
        // If the drain never finished, the restart may have lost the messages.
        assert_eq!(world.consumed(1), restored);
    }
}

#[test]
fn clear_discards_pending_messages_for_that_queue_only() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.send_many(10, Some(60_000));
    world.send_many(10, None);
    world.run(100);
    world.disconnect(0, 0, 0);
    world.send_many(10, None);
    world.queue = "Other";
    world.send();
    world.route(|router, _| router.clear("Work"));
    world.brokers[0].pops = usize::MAX;
    world.restart(0);
    world.run(70_000);
    assert_eq!((world.consumed(0), world.fates[30].consumed), (30, 1));
    assert!(world.fates.iter().all(|fate| fate.errors.is_empty()));
}

#[test]
fn only_large_redeliveries_back_off_exponentially_from_a_full_broker() {
    for (padding, expected_attempts) in [(500_000, 5..9), (0, 55..65)] {
        let mut world = world(1);
        world.padding = padding;
        world.brokers[0].pops = 0;
        world.send();
        world.run(100);
        world.brokers[0].rejection = Some("OOM");
        world.restart(0);
        world.run(60_000);
        let attempts = world.counters(0).refused;
        assert!(expected_attempts.contains(&attempts), "{attempts} attempts");
        world.brokers[0].rejection = None;
        world.run(31_000);
        assert_eq!(world.brokers[0].list.len(), 1);
    }
}

#[test]
fn delayed_messages_on_a_frozen_broker_are_redelivered_before_closing() {
    let mut world = world(2);
    world.send_many(100, Some(60_000));
    world.run(100);
    world.brokers[0].is_frozen = true;
    world.run(2500);
    while !world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now)) {
        world.run(5);
    }
    assert_eq!(world.brokers[1].delayed.len(), 100);
}

#[test]
fn messages_survive_minutes_without_a_broker() {
    let mut world = world(1);
    world.disconnect(0, 0, 0);
    world.transition(0, StateInput::Dead);
    world.load(1000);
    world.run(200_000);
    world.restart(0);
    world.run(1000);
    assert_eq!(world.consumed(1), 200);
}

#[test]
fn replies_wait_while_every_broker_rejects_them() {
    let mut world = world(2);
    world.queue = "Caller-0:client";
    world.brokers.iter_mut().for_each(|broker| {
        broker.rejection = Some("OOM");
        broker.pops = 0;
    });
    world.load(2000);
    world.run(100_000);
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.pops = usize::MAX);
    world.run(10_000);
    assert_eq!(world.consumed(1), 400);
}

#[test]
fn messages_cleared_after_a_stall_stay_gone() {
    let mut world = world(2);
    world.send_many(100, Some(10_000));
    for is_frozen in [false, true, false] {
        world.brokers[0].is_frozen = is_frozen;
        world.run(2500);
    }
    world.brokers[0].delayed.clear();
    world.run(5000);
    assert_eq!(
        (world.consumed(1), world.router.outbox_stats().messages),
        (50, 0)
    );
}

#[test]
fn messages_drained_just_before_they_are_due_are_not_lost() {
    let mut world = world(2);
    world.send_many(100, Some(1600));
    world.run(1100);
    world.transition(0, StateInput::Source(Membership::Down));
    world.brokers[0].delayed.clear();
    world.restart(1);
    world.run(4000);
    assert_eq!(world.consumed(1), 100);
}

#[test]
fn drained_message_is_not_lost_if_down_arrives_late() {
    let mut world = world(2);
    world.send_many(1, Some(4000));
    world.run(1100);
    assert_eq!(world.brokers[0].delayed.len(), 1);
    world.brokers[0].drain_state = Some(DrainState::Moving);
    world.brokers[0].delayed.clear();
    world.restart(1);
    world.run(1400);
    world.transition(0, StateInput::Source(Membership::Down));
    world.run(3000);
    assert_eq!(world.consumed(1), 1);
}

#[test]
fn message_due_during_a_drain_is_not_duplicated() {
    let mut world = world(2);
    world.send_many(100, Some(1600));
    world.run(1000);
    world.transition(0, StateInput::Source(Membership::Down));
    let in_transit = std::mem::take(&mut world.brokers[0].delayed);
    world.run(1000);
    world.brokers[1].delayed.extend(in_transit);
    world.run(3000);
    assert_eq!(
        (world.consumed(1), world.router.outbox_stats().messages),
        (100, 0)
    );
}

#[test]
fn copy_is_kept_while_its_message_is_deep_in_a_queue() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.others_send(0, 30_000);
    world.send();
    world.others_send(0, 30_000);
    world.run(5000);
    assert_eq!(world.router.outbox_stats().messages, 1);

    world.consume(0, 30_001);
    world.run(10_000);
    assert_eq!(world.router.outbox_stats().messages, 0);
}

#[test]
fn copies_are_kept_when_requeued_messages_jump_ahead() {
    let mut world = world(1);
    world.brokers[0].pops = 0;
    world.others_send(0, 1);
    world.send_many(2, None);
    world.run(50);
    (0..5000).for_each(|_| world.brokers[0].list.push_front(None));
    world.run(1000);
    world.consume(0, 100);
    world.run(1000);
    assert_eq!(world.router.outbox_stats().messages, 2);
}
