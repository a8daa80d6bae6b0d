//! Tests jobs that wait while every broker rejects them.

use std::rc::Rc;

use super::simulation::Fate;
use super::*;

/// Creates a full broker, and an outbox with room for about ten jobs.
fn full_world() -> World {
    let mut world = World::new(1, Some(8000));
    world.brokers[0].rejection = Some("OOM");
    world.run(1500);
    world
}

/// Sends a job and returns whether it was accepted.
fn send_job(world: &mut World, is_awaited: bool) -> bool {
    let number = world.fates.len();
    let job = Message {
        key: world.queue.into(),
        packet: number.to_string().into(),
        may_be_parked: true,
        is_awaited: is_awaited.into(),
        ..Message::default()
    };
    world.fates.push(Fate::default());
    world.route(|router, now| router.send([Rc::new(job)], now));
    world.run(10);
    world.fates[number].errors.is_empty()
}

#[test]
fn jobs_are_rejected_at_half_the_limit_unless_their_send_has_already_resolved() {
    for (is_awaited, expected) in [(true, 5), (false, 10)] {
        let mut world = full_world();
        let accepted = (0..15).filter(|_| send_job(&mut world, is_awaited)).count();
        world.brokers[0].rejection = None;
        world.run(1500);
        assert_eq!((accepted, world.consumed(1)), (expected, expected));
        assert!(send_job(&mut world, true));
    }
}

#[test]
fn parked_jobs_are_retried_once_a_second_even_as_new_ones_arrive() {
    let mut world = full_world();
    for attempts in [1, 2, 6] {
        send_job(&mut world, false);
        world.run(400);
        assert_eq!(world.counters(0).refused, attempts);
    }
}

#[test]
fn parked_jobs_keep_up_the_backpressure_during_an_outage_until_their_sender_closes() {
    let mut world = full_world();
    assert!((0..5).all(|_| send_job(&mut world, true)));
    world.disconnect(0, 0, 0);
    world.run(3000);
    assert!(!send_job(&mut world, true));
    world.route(|router, now| router.close_sender(0, 0, now));
    world.run(5200);
    assert!(world.fates.iter().all(|fate| fate.errors.len() == 1));
    assert!(!world.router.is_overflowing());
}

#[test]
fn message_that_cannot_be_parked_fails_without_a_warning_about_parked_jobs() {
    let mut world = full_world();
    world.load(5);
    assert_eq!(world.fates[0].errors, [(Failure::NoBroker, "OOM".into())]);
    assert!(
        !world
            .other_actions
            .iter()
            .any(|action| matches!(action, Action::JobsParked(_)))
    );
}
