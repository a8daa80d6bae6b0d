//! Tests in-flight rpc calls. Replies only arrive when a test calls `answer`.

use std::time::Duration;

use super::simulation::World;
use super::{DrainState, Failure, Membership, OUTBOX, StateInput};

/// Creates three brokers, each with one call that a service has taken.
fn three_running_calls() -> World {
    let mut world = World::new(3, OUTBOX);
    (0..3).for_each(|_| world.call(None));
    world.run(1000);
    world
}

fn runs(world: &World) -> Vec<u32> {
    world.fates.iter().map(|fate| fate.consumed).collect()
}

fn drain(world: &mut World, index: usize, result: DrainState) {
    world.brokers[index].drain_state = Some(DrainState::Moving);
    world.run(6000);
    world.brokers[index].drain_state = Some(result);
    world.run(1000);
}

#[test]
fn restart_resends_only_unanswered_calls_on_that_broker() {
    let mut world = three_running_calls();
    (0..3).for_each(|_| world.call(None));
    world.run(1000);
    world.answer(4);
    world.restart(1);
    world.run(100);
    assert_eq!(runs(&world), [1, 2, 1, 1, 1, 1]);

    (0..6).for_each(|call| world.answer(call));
    assert_eq!(world.router.outbox_stats().bytes, 0);
}

#[test]
fn calls_are_resent_once_after_12s_of_silence() {
    let mut world = three_running_calls();
    world.brokers[0].is_frozen = true;
    world.run(11_900);
    assert_eq!(runs(&world), [1, 1, 1]);
    world.run(1100);
    assert_eq!(runs(&world), [2, 1, 1]);
    world.run(60_000);
    world.brokers[0].is_frozen = false;
    world.restart(0);
    world.run(1000);
    assert_eq!(runs(&world), [2, 1, 1]);
}

#[test]
fn running_call_is_not_resent_when_its_broker_stalls_briefly() {
    let mut world = World::new(3, OUTBOX);
    world.call(None);
    world.run(5);
    world.brokers[0].is_frozen = true;
    world.run(9000);
    assert_eq!(runs(&world), [1]);
}

#[test]
fn queued_call_is_resent_after_a_second_of_silence() {
    let mut world = World::new(3, OUTBOX);
    world.brokers[0].pops = 0;
    world.call(None);
    world.run(500);
    world.brokers[0].is_frozen = true;
    world.run(1500);
    assert_eq!(runs(&world), [1]);
}

#[test]
fn drained_calls_are_resent_only_when_another_broker_is_lost() {
    let mut world = three_running_calls();
    drain(&mut world, 0, DrainState::Done);
    world.restart(0);
    world.run(30_000);
    assert_eq!(runs(&world), [1, 1, 1]);
    world.restart(1);
    world.run(100);
    assert_eq!(runs(&world), [2, 2, 1]);
}

#[test]
fn restart_resends_calls_unless_a_drain_moved_them_all() {
    for (result, has_late_call) in [
        (DrainState::Moving, false),
        (DrainState::Unknown, false),
        (DrainState::Done, true),
    ] {
        let mut world = three_running_calls();
        drain(&mut world, 0, result);
        if has_late_call {
            world.call(None);
            world.run(1000);
        }
        world.restart(0);
        world.run(100);
        assert_eq!(runs(&world)[..3], [2, 1, 1], "{result:?}");
    }
}

#[test]
fn drained_calls_are_resent_if_target_dies_before_drain_is_seen() {
    let mut world = three_running_calls();
    world.brokers[0].drain_state = Some(DrainState::Moving);
    world.run(5);
    world.restart(1);
    world.run(1000);
    assert_eq!(runs(&world), [2, 2, 1]);
}

#[test]
fn leaving_broker_counts_as_draining_if_acl_hides_drain_keys() {
    let mut world = three_running_calls();
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.drain_state = Some(DrainState::Unknown));
    world.transition(0, StateInput::Source(Membership::Down));
    world.run(1000);
    world.restart(1);
    world.run(100);
    assert_eq!(runs(&world), [2, 2, 1]);
}

#[test]
fn timed_out_call_is_neither_written_nor_resent() {
    for outbox in [None, OUTBOX] {
        let mut world = World::new(1, outbox);
        world.call(Some(1000));
        world.run(100);
        world.disconnect(0, 0, 0);
        world.call(Some(1000));
        world.run(1100);
        assert_eq!(world.fates[1].errors, [(Failure::NoBroker, String::new())]);

        world.restart(0);
        world.run(1000);
        assert_eq!(
            (runs(&world), world.router.outbox_stats().bytes),
            (vec![1, 0], 0)
        );
    }
}

#[test]
fn reply_that_overtakes_the_confirmation_completes_the_call() {
    let mut world = World::new(1, OUTBOX);
    world.call(None);
    world.answer(0);
    world.reset(0, 1, 0);
    world.run(1000);
    assert_eq!((runs(&world), world.fates[0].errors.len()), (vec![1], 0));
}

#[test]
fn vanished_delayed_call_is_resent_only_if_nearly_due() {
    for (vanishes_at, expected_runs) in [(58_000, 1), (1000, 0)] {
        let mut world = World::new(1, OUTBOX);
        world.call_at(Some(60_000), None);
        world.run(vanishes_at);
        world.brokers[0].delayed.clear();
        world.run(61_000 - vanishes_at);
        world.restart(0);
        world.run(20_000);
        assert_eq!(runs(&world), [expected_runs]);
    }
}

#[test]
fn large_messages_are_evicted_before_small_calls() {
    let mut world = World::new(1, Some(1_000_000));
    world.call(None);
    world.padding = 200_000;
    world.send_many(10, None);
    world.run(1000);
    world.restart(0);
    world.run(100);
    assert_eq!(
        (runs(&world)[0], world.router.outbox_stats().evicted),
        (2, 6)
    );
}

#[test]
fn closing_a_client_discards_its_calls() {
    let mut world = three_running_calls();
    assert!(world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now)));
    assert_eq!(world.router.outbox_stats().messages, 0);
}

#[test]
fn broker_lost_before_a_drain_causes_no_resends() {
    for pause in [3000, 15_000] {
        let mut world = World::new(3, OUTBOX);
        world.brokers[2].is_frozen = true;
        world.run(pause);
        (0..2).for_each(|_| world.call(None));
        world.run(1000);
        drain(&mut world, 0, DrainState::Done);
        world.restart(0);
        world.run(30_000);
        assert_eq!(runs(&world), [1, 1], "after {pause} ms");
    }
}

#[test]
fn idle_client_still_notices_a_successful_drain() {
    let mut world = World::new(3, OUTBOX);
    world.transition(2, StateInput::Source(Membership::Down));
    drain(&mut world, 2, DrainState::Done);
    world.transition(2, StateInput::Dead);
    (0..2).for_each(|_| world.call(None));
    world.run(1000);
    drain(&mut world, 0, DrainState::Done);
    world.run(30_000);
    assert_eq!(runs(&world), [1, 1]);
}

#[test]
fn reconnect_resends_calls_only_after_a_long_suspension() {
    for (suspension, expected) in [(10_000, 1), (14_000, 2)] {
        let mut world = three_running_calls();
        world.run(10_000);
        world.now += suspension;
        world.route(|router, now| router.identify(0, &"0".into(), 0, now));
        world.run(100);
        assert_eq!(runs(&world), [expected, 1, 1]);
    }
}

#[test]
fn unreadable_broker_is_avoided_and_its_calls_are_resent_in_every_outage() {
    let mut world = World::new(2, OUTBOX);
    for call in 0..2 {
        world.router.set_reads_replies(0, true);
        world.run(500);
        world.call(None);
        world.router.set_reads_replies(0, false);
        assert_eq!(
            [11_900, 1100].map(|time| world.run(time)),
            [[1, 0], [0, 1]],
            "call {call}"
        );
        assert_eq!(world.load(20), [0, 4]);
    }
}

#[test]
fn calls_are_not_resent_if_no_connected_broker_can_be_read() {
    let mut world = three_running_calls();
    (0..2).for_each(|id| world.router.set_reads_replies(id, false));
    world.disconnect(2, 0, 0);
    world.run(15_000);
    assert_eq!(runs(&world)[..2], [1, 1]);
}

#[test]
fn broker_is_needed_while_it_has_a_call_or_a_backlog_or_is_the_last_one() {
    let mut world = three_running_calls();
    let is_needed = |world: &mut World| world.route(|router, now| router.is_needed(0, now));
    assert!(is_needed(&mut world));
    world.answer(0);
    assert!(!is_needed(&mut world));
    world.load(5);
    assert!(is_needed(&mut world));
    assert!(is_needed(&mut World::new(1, OUTBOX)));
}

#[test]
fn answered_call_is_freed_even_if_a_copy_is_still_queued() {
    let mut world = World::new(1, OUTBOX);
    world.brokers[0].pops = 0;
    world.call(None);
    world.call_at(Some(60_000), None);
    world.run(100);
    (0..2).for_each(|call| world.answer(call));
    world.run(300);
    assert_eq!(world.router.remembered_messages().count(), 0);
}

#[test]
fn drain_does_not_expose_running_calls_to_an_earlier_restart() {
    let mut world = three_running_calls();
    world.restart(1);
    world.run(1000);
    drain(&mut world, 2, DrainState::Done);
    assert_eq!(runs(&world), [1, 2, 1]);
}

#[test]
fn running_call_is_not_resent_early_when_its_silent_broker_is_dropped() {
    let mut world = World::new(1, OUTBOX);
    world.call(None);
    world.run(5);
    world.brokers[0].is_frozen = true;
    world.transition(0, StateInput::Source(Membership::Silent));
    for (time, redelivered) in [(5000, 0), (10_000, 1)] {
        world.run(time);
        assert_eq!(world.router.outbox_stats().redelivered, redelivered);
    }
}

#[test]
fn call_written_to_a_broker_that_we_gave_up_on_gets_its_own_12_seconds() {
    let mut world = World::new(2, OUTBOX);
    world.router.set_reads_replies(0, false);
    world.run(13_000);
    world.brokers[1].rejection = Some("WRONGTYPE");
    world.call(None);
    for (time, expected) in [(11_000, 1), (2000, 2)] {
        world.run(time);
        assert_eq!(runs(&world), [expected]);
    }
}

#[test]
fn resent_call_counts_against_the_broker_that_lost_it() {
    let mut world = three_running_calls();
    world.brokers[1].is_frozen = true;
    world.run(14_000);
    assert_eq!(
        [0, 1, 2].map(|index| world.counters(index).redelivered),
        [0, 1, 0]
    );
}

#[test]
fn calls_are_resent_after_12s_without_a_connection() {
    let mut world = three_running_calls();
    world.disconnect(0, 0, 0);
    for (time, expected) in [(11_900, 1), (1100, 2)] {
        world.run(time);
        assert_eq!(runs(&world), [expected, 1, 1]);
    }
}

#[test]
fn plain_message_written_after_a_drain_does_not_cause_calls_to_be_resent() {
    let mut world = three_running_calls();
    drain(&mut world, 0, DrainState::Done);
    assert_eq!(world.load(5), [1, 0, 0]);
    world.restart(0);
    world.run(100);
    assert_eq!(runs(&world)[..3], [1, 1, 1]);
}

#[test]
fn drained_calls_are_resent_if_their_target_fails_a_second_time() {
    let mut world = World::new(2, OUTBOX);
    world.call(None);
    world.brokers[1].is_frozen = true;
    world.run(15_000);
    world.brokers[1].is_frozen = false;
    drain(&mut world, 0, DrainState::Done);
    world.restart(1);
    world.run(100);
    assert_eq!(runs(&world), [2]);
}
