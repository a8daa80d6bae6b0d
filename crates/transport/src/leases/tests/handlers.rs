//! Tests what happens to a lease as its handler runs, replies, times out or is abandoned.

use super::{HANDLER_TIMEOUT, PACKET, World};
use crate::leases::backoff::RetryCause;
use crate::leases::lease::Outcome;
use crate::leases::peers::ConsumerHeartbeat;
use crate::leases::{HandlerOutcome, LeaseAction, LogRecord, QueueStats};

#[test]
fn lease_is_held_until_the_reply_is_confirmed_or_fails() {
    for (is_confirmed, outcome) in [
        (true, Outcome::Acknowledge),
        (false, Outcome::Retry(RetryCause::Interrupted)),
    ] {
        let mut world = World::new(None);
        let id = world.receive(PACKET).unwrap();
        world.table.on_reply_sent(id);
        world.finish(id);
        world.wait(20);
        assert_eq!(world.outcomes(), []);

        world.table.on_reply_completed(id, is_confirmed, world.now);
        assert_eq!(world.outcomes(), [outcome]);
        assert!(world.table.leases.is_empty());
    }
}

#[test]
fn rerouted_reply_holds_lease_for_a_minute_or_until_shutdown() {
    for closes_early in [false, true] {
        let mut world = World::new(None);
        let id = world.receive(PACKET).unwrap();
        world.table.on_reply_sent(id);
        world.finish(id);
        world.wait(1);
        world.table.on_reply_rerouted(id, world.now);
        world.wait(59);
        assert_eq!(world.outcomes(), []);

        if closes_early {
            world.table.close(world.now)
        } else {
            world.wait(2)
        }
        assert_eq!(world.outcomes(), [Outcome::Acknowledge]);
    }
}

#[test]
fn running_lease_is_renewed_well_before_it_expires() {
    let mut world = World::new(None);
    world.receive(PACKET);
    for _ in 0..90 {
        world.wait(1);
        let lease = imqueue_redis::keys::Lease::parse(&world.index[0]).unwrap();
        assert!(lease.expiry > world.unix_ms() + 15_000, "{lease}");
    }
}

#[test]
fn exit_requeues_running_messages_unless_it_is_a_crash() {
    for (is_error, is_stopped, has_exception, is_crash) in [
        (false, false, false, false),
        (true, true, false, false),
        (true, false, false, true),
        (false, true, true, true),
    ] {
        let mut world = World::new(None);
        world.receive(PACKET);
        if has_exception {
            world.table.on_uncaught_exception();
        }
        if is_stopped {
            world.table.close_reader(&world.queue);
        }
        world.table.abandon_handlers(is_error, world.now);
        world.table.close(world.now);
        assert_eq!(
            world.outcomes(),
            Vec::from_iter((!is_crash).then_some(Outcome::Requeue))
        );
        assert_eq!(
            world.own_heartbeat == Some(ConsumerHeartbeat::CRASHED),
            is_crash
        );
    }
}

#[test]
fn uncaught_exception_only_counts_against_running_handlers() {
    let mut world = World::new(None);
    let earlier = world.receive(b"{}").unwrap();
    world.table.on_uncaught_exception();
    let later = world.receive(b"{}").unwrap();
    for (id, outcome) in [
        (earlier, Outcome::Retry(RetryCause::Interrupted)),
        (later, Outcome::Requeue),
    ] {
        world
            .table
            .on_handler_finished(id, HandlerOutcome::FinishedAfterDestroy, world.now);
        assert_eq!(world.outcomes(), [outcome]);
    }
}

#[test]
fn duplicate_is_acknowledged_together_with_the_first_copy() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    assert_eq!(world.receive(PACKET), None);
    world.wait(20);
    assert_eq!((world.outcomes(), world.index.len()), (vec![], 2));

    world.finish(id);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge; 2]);
}

#[test]
fn duplicate_request_is_dropped_only_if_the_first_was_answered() {
    let mut world = World::new(None);
    let first = world.receive(PACKET).unwrap();
    world
        .table
        .on_handler_finished(first, HandlerOutcome::FinishedAfterDestroy, world.now);
    assert_eq!(world.outcomes(), [Outcome::Requeue]);

    let second = world.receive(PACKET).unwrap();
    world.finish(second);
    assert_eq!(world.receive(PACKET), None);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge; 2]);
}

#[test]
fn resent_request_runs_again_unless_the_reply_can_be_redirected() {
    let mut world = World::new(None);
    let marked = |count| [PACKET, &b" ".repeat(count)].concat();
    let first = world.receive(PACKET).unwrap();
    world.broker = "b:1".into();
    assert_eq!(world.receive(&marked(2)), None);
    world.broker = "c:1".into();
    assert_eq!(world.receive(&marked(1)), None);
    assert_eq!(world.table.on_reply_sent(first).as_deref(), Some("b:1"));

    let second = world.receive(&marked(3)).expect("the first reply has left");
    world.finish(second);
    assert_eq!(world.receive(&marked(3)), None);
    assert!(world.receive(&marked(4)).is_some());
}

#[test]
fn identical_packets_without_an_id_both_run() {
    let mut world = World::new(None);
    assert!(world.receive(b"{}").is_some() && world.receive(b"{}").is_some());
}

#[test]
fn timed_out_message_is_retried_until_a_handler_finishes() {
    let mut world = World::new(None);
    let slow = world.receive(PACKET).unwrap();
    world.wait(HANDLER_TIMEOUT.as_secs() - 1);
    assert_eq!(
        (world.stats().running, world.stats().oldest_running),
        (1, world.now)
    );
    world.wait(2);
    assert_eq!(world.outcomes(), [Outcome::Retry(RetryCause::Interrupted)]);
    assert_eq!(
        world.stats(),
        QueueStats {
            retries: 1,
            timeouts: 1,
            ..QueueStats::default()
        }
    );

    assert!(
        world.receive(PACKET).is_some(),
        "the retry must not wait for the handler that hangs"
    );
    world.finish(slow);
    world.wait(HANDLER_TIMEOUT.as_secs() + 1);
    assert_eq!(world.receive(PACKET), None);
}

#[test]
fn timeout_without_retries_keeps_the_lease_and_logs_once() {
    let mut world = World::with(None, false);
    let slow = world.receive(PACKET).unwrap();
    world.wait(3 * HANDLER_TIMEOUT.as_secs());
    assert_eq!(world.outcomes(), []);
    assert!(matches!(
        world.log_records[..],
        [LogRecord::TimedOut {
            is_retried: false,
            ..
        }]
    ));
    world.finish(slow);
    world.wait(1);
    assert_eq!(world.outcomes(), [Outcome::Acknowledge]);
}

#[test]
fn warns_once_if_no_slot_is_freed_for_a_minute() {
    let mut world = World::new(Some(2));
    let first = world.receive(b"{}").unwrap();
    world.receive(b"{}");
    world.wait(20);
    world.finish(first);
    world.receive(b"{}");
    world.wait(59);
    assert_eq!(world.log_records, []);
    world.wait(15);
    assert_eq!(world.log_records, [LogRecord::AllSlotsBusy]);
}

#[test]
fn slot_is_held_until_the_handler_times_out_even_without_retries() {
    for retries in [false, true] {
        let mut world = World::with(Some(1), retries);
        let limiter = world.table.queues[&world.queue].limiter.clone().unwrap();
        let id = world.reserve();
        world
            .table
            .on_message(&world.queue, &world.broker, Some(id), PACKET, world.now);
        world.table.set_slot(id, limiter.try_acquire());
        // A handler that hasn't started can't finish.
        world.finish(id);
        world.table.on_handler_started(id, world.now);
        assert_eq!(limiter.free(), 0);
        world.table.tick(HANDLER_TIMEOUT);
        assert_eq!(limiter.free(), 1);
        assert_eq!(
            world
                .table
                .take_actions()
                .contains(&LeaseAction::TimedOut(id)),
            retries
        );
    }
}

#[test]
fn shutdown_requeues_a_request_with_an_unconfirmed_reply_along_with_its_duplicate() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.receive(PACKET);
    world.table.on_reply_sent(id);
    world.finish(id);
    world.table.close(world.now);
    assert_eq!(world.outcomes(), [Outcome::Requeue; 2]);
    assert_eq!(world.stats().duplicates, 1);
}

#[test]
fn one_failed_reply_runs_the_request_again_even_if_a_timed_out_run_succeeded() {
    let mut world = World::new(None);
    let slow = world.receive(PACKET).unwrap();
    world.wait(HANDLER_TIMEOUT.as_secs());
    let retry = world.receive(PACKET).unwrap();
    world.finish(slow);
    assert_eq!(world.outcomes(), [Outcome::Retry(RetryCause::Interrupted)]);
    for is_confirmed in [false, true] {
        assert_eq!(world.table.on_reply_sent(retry).as_deref(), Some("a:1"));
        world
            .table
            .on_reply_completed(retry, is_confirmed, world.now);
        assert_eq!(world.outcomes(), []);
    }
    world.finish(retry);
    assert_eq!(world.outcomes(), [Outcome::Retry(RetryCause::Interrupted)]);
    assert!(world.receive(PACKET).is_some());
}

#[test]
fn long_handlers_cause_no_warning_while_a_slot_is_free() {
    let mut world = World::new(Some(3));
    for seconds in [10, 70] {
        world.receive(b"{}");
        world.wait(seconds);
    }
    assert_eq!(world.log_records, []);
    assert_eq!(world.stats().oldest_running, world.now);
}

#[test]
fn stats_report_the_oldest_handler_even_if_its_pop_started_later() {
    let mut world = World::new(None);
    let id = world.reserve();
    world.receive(b"{}");
    world.wait(3);
    world
        .table
        .on_message(&world.queue, &world.broker, Some(id), PACKET, world.now);
    world.table.on_handler_started(id, world.now);
    assert_eq!(world.stats().oldest_running, world.now);
}

#[test]
fn timed_out_message_without_a_lease_is_not_reported_as_retried() {
    let mut world = World::new(None);
    let id = world
        .table
        .on_message(&world.queue, &world.broker, None, PACKET, world.now);
    world.table.on_handler_started(id.unwrap(), world.now);
    world.wait(HANDLER_TIMEOUT.as_secs());
    assert!(matches!(
        world.log_records[..],
        [LogRecord::TimedOut {
            is_retried: false,
            ..
        }]
    ));
}

#[test]
fn newest_reader_decides_the_handler_timeout() {
    let mut world = World::new(None);
    let mut settings = world.table.queues[&world.queue].settings.clone();
    settings.handler_timeout /= 10;
    world.table.open_reader(&world.queue, settings);
    world.receive(PACKET);
    world.wait(HANDLER_TIMEOUT.as_secs() / 10);
    assert_eq!(world.outcomes(), [Outcome::Retry(RetryCause::Interrupted)]);
}

#[test]
fn handler_that_finishes_during_a_crash_leaves_its_lease_for_another_consumer() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.table.abandon_handlers(true, world.now);
    world.finish(id);
    assert_eq!(world.outcomes(), []);
}
