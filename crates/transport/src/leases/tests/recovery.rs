//! Tests lost leases, failed rounds and takeovers.

use std::time::Duration;

use super::{PACKET, World};
use crate::leases::backoff::RetryCause;
use crate::leases::lease::Outcome;
use crate::leases::peers::ConsumerHeartbeat;
use crate::leases::steps::Task;
use crate::leases::{LeaseLimits, LogRecord, Step, StepResult};

#[test]
fn lost_lease_is_logged_and_counted_once() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.index.clear();
    world.wait(12);
    world.finish(id);
    world.wait(12);
    assert_eq!(
        (world.stats().lost_leases, &world.log_records[..]),
        (1, &[LogRecord::Lost][..])
    );
}

#[test]
fn leases_resume_when_their_broker_returns_at_any_address() {
    for address in ["a:1", "b:2"] {
        let mut world = World::new(None);
        let [finished, running] = [b"{}"; 2].map(|packet| world.receive(packet).unwrap());
        world.table.on_broker_lost(&world.broker);
        world.finish(finished);
        world.wait(3);

        world.broker = address.into();
        world.table.on_broker_connected(&world.broker, world.now);
        world.wait(20);
        assert_eq!(
            (world.outcomes(), world.index.len()),
            (vec![Outcome::Acknowledge], 1)
        );
        world.finish(running);
        assert_eq!(world.outcomes(), [Outcome::Acknowledge]);
        assert_eq!(world.log_records, []);
    }
}

#[test]
fn drained_lease_is_acknowledged_after_a_failed_round() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    let moved = std::mem::take(&mut world.index);
    world.finish(id);
    world.fail_round();
    world.wait(10);

    world.index = moved;
    world.wait(10);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge]);
    assert_eq!(world.log_records, []);
}

#[test]
fn peer_is_dead_after_five_seconds_regardless_of_round_count() {
    for (heartbeat, outcome) in [
        (
            ConsumerHeartbeat(7),
            Outcome::Retry(RetryCause::Interrupted),
        ),
        (ConsumerHeartbeat(-7), Outcome::Requeue),
    ] {
        let mut world = World::new(None);
        world.peer_heartbeat = Some(heartbeat);
        for _ in 0..20 {
            world.table.send_heartbeat_now(&world.queue);
            world.round();
        }
        world.wait(10);
        assert_eq!(world.takeovers, [(Duration::from_millis(5250), outcome)]);
    }
}

#[test]
fn round_size_is_bounded_with_many_leases() {
    let mut world = World::new(None);
    let limits = LeaseLimits::default();
    for _ in 0..2 * limits.round_keys + 1 {
        world.receive(b"{}");
    }
    world.table.abandon_handlers(false, world.now);
    let mut rounds = Vec::new();
    while rounds.is_empty() || world.table.needs_another_round(&world.broker) {
        let steps = world
            .table
            .next_steps(&world.broker, world.unix_ms(), world.now);
        assert!(
            steps
                .iter()
                .all(|step| step.keys().len() <= limits.step_keys)
        );
        rounds.push(steps.iter().map(|step| step.keys().len()).sum::<usize>());
    }
    assert_eq!(rounds, [limits.round_keys, limits.round_keys, 1]);
}

#[test]
fn failing_takeover_does_not_block_other_takeovers() {
    for harmful_heartbeat in [ConsumerHeartbeat(7), ConsumerHeartbeat::CRASHED] {
        let mut world = World::new(None);
        let mut taken_over_at = None;
        while taken_over_at.is_none() && world.now < Duration::from_secs(60) {
            world.now += Duration::from_millis(250);
            let steps = world
                .table
                .next_steps(&world.broker, world.unix_ms(), world.now);
            if steps.iter().any(|step| step.consumer == "harmful") {
                world
                    .table
                    .on_round_failed(&world.broker, &steps, world.now);
                world.now += Duration::from_secs(1);
                continue;
            }
            let result = |step: &Step| match step.task {
                Task::ReadHeartbeats => StepResult::Heartbeats(vec![
                    ("harmful".into(), harmful_heartbeat),
                    ("other".into(), ConsumerHeartbeat(7)),
                ]),
                _ => StepResult::Done,
            };
            taken_over_at = steps
                .iter()
                .any(|step| step.consumer == "other")
                .then_some(world.now);
            let results = steps.iter().map(result).collect();
            world
                .table
                .on_round_done(&world.broker, steps, results, world.now);
        }
        assert!(
            taken_over_at.is_some_and(|time| time < Duration::from_secs(12)),
            "{taken_over_at:?}"
        );
    }
}

#[test]
fn takeover_stops_when_the_consumer_returns() {
    let mut world = World::new(None);
    let peer = imqueue_redis::keys::consumer_id(u128::MAX);
    let page_keys = LeaseLimits::default().page_keys as u64;
    let key = |number| {
        format!(
            "imq:Work:worker:{}:1790000000000",
            imqueue_redis::keys::lease_id(&peer, number)
        )
    };
    let mut pages_read_at = Vec::new();
    for second in 0..20 {
        world.now += Duration::from_secs(1);
        let steps = world
            .table
            .next_steps(&world.broker, world.unix_ms(), world.now);
        let mut result = |step: &Step| match step.task {
            Task::ReadHeartbeats => {
                StepResult::Heartbeats(vec![(peer.clone(), ConsumerHeartbeat(second.max(8)))])
            }
            Task::TakeOver(page, _) => {
                pages_read_at.push(second);
                StepResult::Index((page.from..page.from + page_keys).map(key).collect())
            }
            _ => StepResult::Done,
        };
        let results = steps.iter().map(&mut result).collect();
        world
            .table
            .on_round_done(&world.broker, steps, results, world.now);
    }
    assert_eq!(pages_read_at, [6, 7, 8, 9]);
}
