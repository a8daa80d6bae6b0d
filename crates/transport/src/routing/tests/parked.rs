//! Tests jobs that wait while every broker rejects them.

use std::rc::Rc;

use super::simulation::Fate;
use super::*;

/// Creates full brokers, and an outbox with room for ten jobs.
fn full_world(count: usize) -> World {
    let mut world = World::new(count, Some(8100));
    for broker in &mut world.brokers {
        broker.rejection = Some("OOM");
    }
    world.run(1500);
    world
}

/// Sends a job and returns whether it was accepted.
fn send_job(world: &mut World) -> bool {
    let number = world.fates.len();
    let packet = number.to_string();
    let job = Message {
        key: world.queue.into(),
        room: world.allowance.reserve(packet.as_bytes()).into(),
        packet: packet.into(),
        may_be_parked: true,
        ..Message::default()
    };
    world.fates.push(Fate::default());
    world.route(|router, now| router.send([Rc::new(job)], now));
    world.run(10);
    world.fates[number].errors.is_empty()
}

#[test]
fn jobs_are_parked_until_the_allowance_is_full() {
    let mut world = full_world(1);
    let accepted = (0..15).filter(|_| send_job(&mut world)).count();
    world.brokers[0].rejection = None;
    world.run(1500);
    assert_eq!((accepted, world.consumed(1)), (10, 10));
    assert_eq!(world.allowance.usage(), (0, 0));
}

#[test]
fn parked_jobs_are_retried_once_a_second_even_as_new_ones_arrive() {
    let mut world = full_world(1);
    for attempts in [1, 2, 6] {
        send_job(&mut world);
        world.run(400);
        assert_eq!(world.counters(0).refused, attempts);
    }
}

#[test]
fn parked_jobs_keep_their_room_during_an_outage_until_their_sender_closes() {
    let mut world = full_world(1);
    assert!((0..10).all(|_| send_job(&mut world)));
    world.disconnect(0, 0, 0);
    world.run(3000);
    assert_eq!(world.allowance.usage(), (10, 8010));
    world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now));
    world.run(5200);
    assert!(world.fates.iter().all(|fate| fate.errors.len() == 1));
    assert_eq!(world.allowance.usage(), (0, 0));
}

#[test]
fn job_is_parked_if_one_broker_is_full_and_a_replica_then_goes_away() {
    let mut world = full_world(2);
    world.brokers[1].rejection = Some("READONLY");
    send_job(&mut world);
    world.run(300);
    world.transition(1, StateInput::Source(Membership::Banned));
    world.run(10_000);
    world.brokers[0].rejection = None;
    world.run(1500);
    assert!(is_written_once(&world));
}

#[test]
fn message_that_cannot_be_parked_fails_without_a_warning_about_parked_jobs() {
    let mut world = full_world(1);
    world.load(5);
    assert_eq!(world.fates[0].errors, [(Failure::NoBroker, "OOM".into())]);
    assert!(
        !world
            .other_actions
            .iter()
            .any(|action| matches!(action, Action::JobsParked(_)))
    );
}

#[test]
fn requeued_message_is_parked_even_if_its_key_is_rejected() {
    let mut world = full_world(1);
    world.brokers[0].rejection = Some("WRONGTYPE");
    let copy = Message {
        key: world.queue.into(),
        packet: "0".into(),
        is_job: true,
        may_be_parked: true,
        ..Message::default()
    };
    world.fates.push(Fate::default());
    world.route(|router, now| router.send([Rc::new(copy)], now));
    world.run(10_000);
    world.brokers[0].rejection = None;
    world.run(1500);
    assert!(is_written_once(&world));
}
