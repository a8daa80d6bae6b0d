//! Tests when steps run and repeat, and what audits find.

use super::*;
use crate::client::resp::Reply;

fn lose_pop(world: &mut World) {
    let id = world.reserve();
    world.table.on_pop_unanswered(id, world.now);
}

#[test]
fn steps_keep_their_pace_whether_or_not_redis_rejects_them() {
    for (task, count) in [
        ("SendHeartbeat", 30),
        ("ReadHeartbeats", 30),
        ("Recover", 30),
        ("Audit", 6),
        ("Renew", 3),
    ] {
        for rejected_task in [None, Some(task)] {
            let mut world = World::new(None);
            world.receive(PACKET);
            lose_pop(&mut world);
            world.rejected_task = rejected_task;
            assert_eq!(world.count_during(30, task), count, "{task}");
        }
    }
}

#[test]
fn rejected_outcome_is_repeated_every_second() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.finish(id);
    world.rejected_task = Some("Complete");
    assert_eq!(world.count_during(10, "Complete"), 10);
}

#[test]
fn key_is_never_renamed_while_a_pop_may_fill_it() {
    let mut world = World::new(None);
    world.reserve();
    lose_pop(&mut world);
    assert_eq!(world.count_during(30, "Renew"), 0);
}

#[test]
fn unanswered_pop_is_watched_for_a_minute_or_two_seconds_during_shutdown() {
    for (seconds, is_closing, is_over) in [
        (59, false, false),
        (60, false, true),
        (1, true, false),
        (2, true, true),
    ] {
        let mut world = World::new(None);
        lose_pop(&mut world);
        world.wait(seconds);
        if is_closing {
            world.table.close(world.now);
        }
        assert_eq!(
            world.outcomes(),
            Vec::from_iter(is_over.then_some(Outcome::Requeue))
        );
    }
}

#[test]
fn script_that_stops_early_continues_in_the_next_round() {
    for task in ["Complete", "Recover", "Renew"] {
        let mut world = World::new(None);
        world.keys_per_script = 1;
        for _ in 0..3 {
            let id = world.receive(b"{}").unwrap();
            match task {
                "Complete" => world.finish(id),
                "Recover" => lose_pop(&mut world),
                _ => world.table.on_broker_connected(&world.broker, world.now),
            }
        }
        for has_more in [true, true, false] {
            world.round();
            assert_eq!(
                world.table.needs_another_round(&world.broker),
                has_more,
                "{task}"
            );
        }
    }
}

#[test]
fn failed_round_is_repeated_at_once_with_a_heartbeat_and_an_audit() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.finish(id);
    world.fail_round();
    world.round();
    assert_eq!(
        world.tasks,
        ["Complete", "Audit", "SendHeartbeat", "ReadHeartbeats"]
    );
}

#[test]
fn audit_requeues_restored_leases_on_every_page_and_leaves_running_ones_alone() {
    let mut world = World::new(None);
    world.table.limits.page_keys = 3;
    world.keys_per_script = 1;
    let ids = [b"{}"; 8].map(|packet| world.receive(packet).unwrap());
    let snapshot = world.index.clone();
    for index in [0, 6, 7] {
        world.finish(ids[index]);
    }
    world.wait(4);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge; 3]);
    world.index = snapshot;
    assert_eq!(world.count_during(5, "Renew"), 0);
    assert_eq!(world.outcomes(), [Outcome::Requeue; 3]);
    assert_eq!(world.log_records, []);
}

#[test]
fn missing_lease_is_sought_every_second_and_counts_as_lost_after_five() {
    let mut world = World::new(None);
    world.receive(PACKET);
    assert!(world.table.has_messages_on(&world.broker));
    assert!(!world.table.has_messages_on(&"b:1".into()));
    world.index.clear();
    assert_eq!(world.count_during(5, "Audit"), 5);
    assert_eq!(world.log_records, []);
    world.wait(2);
    assert_eq!(world.log_records, [LogRecord::Lost]);
    assert_eq!(world.count_during(10, "Audit"), 2);
}

#[test]
fn leases_on_a_lost_broker_are_forgotten_after_an_hour_but_stay_in_the_stats() {
    let mut world = World::new(None);
    let [finished, _hung] = [b"{}"; 2].map(|packet| world.receive(packet).unwrap());
    world.table.on_broker_lost(&world.broker);
    world.table.close_reader(&world.queue);
    world.finish(finished);
    world.wait(HANDLER_TIMEOUT.as_secs());
    for (second, leases) in [(3599, 2), (3600, 1), (3700, 0)] {
        world.table.tick(Time::from_secs(second));
        assert_eq!(world.table.leases.len(), leases);
    }
    assert_eq!(world.stats().lost_leases, 2);
}

#[test]
fn new_work_wakes_the_broker() {
    let causes: [fn(&mut World); 4] = [
        lose_pop,
        |world| world.table.close_reader(&world.queue),
        |world| world.table.tick(Time::from_secs(1)),
        |world| {
            world
                .table
                .on_suspect_lease(&world.broker, "imq:Work:worker:a:1790000000000")
        },
    ];
    for cause in causes {
        let mut world = World::new(None);
        world.round();
        cause(&mut world);
        assert_eq!(
            world.table.take_actions(),
            [LeaseAction::Wake(world.broker)]
        );
    }
}

#[test]
fn failed_requeue_still_counts_as_lost_if_its_key_is_gone() {
    let mut world = World::new(None);
    world.receive(PACKET);
    world.table.abandon_handlers(false, world.now);
    world.fail_round();
    world.index.clear();
    world.wait(7);
    assert_eq!(world.log_records, [LogRecord::Lost]);
}

#[test]
fn waiting_duplicate_is_renewed_too() {
    let mut world = World::new(None);
    for _ in 0..2 {
        world.receive(PACKET);
    }
    let before = world.index.clone();
    world.wait(11);
    assert!(before.iter().all(|key| !world.index.contains(key)));
}

#[test]
fn swept_leases_are_spread_over_bounded_rounds() {
    let mut world = World::new(None);
    world.round();
    world.table.limits.round_keys = 2;
    for _ in 0..5 {
        world
            .table
            .on_suspect_lease(&world.broker, "imq:Work:worker:a:1790000000000");
    }
    for has_more in [true, true, false] {
        world.round();
        assert_eq!(world.table.has_queued_steps(&world.broker), has_more);
    }
}

#[test]
fn leases_that_are_not_in_the_table_also_continue_after_a_script_stops_early() {
    let mut world = World::new(None);
    world.keys_per_script = 1;
    world.index =
        Vec::from_iter((1..=3).map(|id| world.table.key_name(&world.queue, id, world.unix_ms())));
    world.wait(1);
    assert_eq!(world.outcomes(), [Outcome::Requeue; 3]);
}

#[test]
fn lease_is_acknowledged_under_its_new_name_if_the_reply_to_a_renewal_was_lost() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.index = vec![world.table.key_name(&world.queue, id, world.unix_ms() + 1)];
    // One round finds the new name, and the next finds that the old one is gone.
    (0..2).for_each(|_| world.round());
    world.finish(id);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge]);
}

#[test]
fn empty_pop_is_forgotten_even_if_its_first_acknowledgment_fails() {
    let mut world = World::new(None);
    let id = world.reserve();
    world.table.on_key_empty(id, world.now);
    world.table.close_reader(&world.queue);
    world.fail_round();
    world.index.clear();
    world.wait(1);
    assert!(!world.table.uses_redis());
}

#[test]
fn long_audit_finishes_before_the_next_one_starts() {
    let mut world = World::new(None);
    world.table.limits.page_keys = 2;
    for _ in 0..60 {
        world.receive(b"{}");
    }
    assert_eq!(world.count_during(7, "Audit"), 28, "one page per round");
}

#[test]
fn error_or_missing_reply_never_counts_as_success() {
    let mut world = World::new(None);
    let steps = world
        .table
        .next_steps(&world.broker, world.unix_ms(), world.now);
    assert!(!steps.is_empty());
    for step in steps {
        let error = [Reply::Error("NOPERM".into())];
        for result in [
            step.result(&error),
            step.result_without_scripts(&error),
            step.result_without_scripts(&[]),
        ] {
            assert!(matches!(result, StepResult::Rejected), "{step:?}");
        }
    }
}
