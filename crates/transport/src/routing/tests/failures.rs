//! Tests when a message is retried, when it fails, and what its sender is told.

use super::*;

/// Returns every failure so far, in the order that the messages were sent.
pub(super) fn failures(world: &World) -> Vec<Failure> {
    let errors = world.fates.iter().flat_map(|fate| &fate.errors);
    errors.map(|(failure, _)| *failure).collect()
}

/// Makes writes time out even if no broker answers.
fn with_write_timeout() -> RoutingConfig {
    RoutingConfig {
        is_write_timeout_set: true,
        ..RoutingConfig::default()
    }
}

#[test]
fn closed_writer_retries_only_the_writes_that_never_left() {
    let mut world = World::new(1, None);
    (0..2).for_each(|_| world.send());
    world.reset(0, 0, 1);
    world.run(5);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
    assert_eq!((world.fates[1].written, world.counters(0).unknown), (1, 1));
}

#[test]
fn write_that_never_left_waits_as_long_as_a_new_message() {
    for is_dropped in [false, true] {
        for (call_timeout, limit) in [(Some(1000), 1000), (None, 30_000)] {
            let mut world = World::new(1, None);
            world.run(2000);
            world.call(call_timeout);
            world.disconnect(0, 0, 1);
            if is_dropped {
                world.transition(0, StateInput::Dead);
            }
            world.run(limit - 100);
            assert_eq!(failures(&world), [], "{is_dropped}, {limit}");
            world.run(300);
            assert_eq!(failures(&world), [Failure::NoBroker]);
        }
    }
}

#[test]
fn late_rejection_retries_a_timed_out_message_only_if_its_sender_was_not_told() {
    for is_fire_and_forget in [false, true] {
        let mut world = World::new(2, None);
        world.is_fire_and_forget = is_fire_and_forget;
        (world.brokers[0].latency, world.brokers[0].rejection) = (31_000, Some("READONLY"));
        world.send();
        assert_eq!(world.run(32_000), [0, u64::from(is_fire_and_forget)]);
    }
}

#[test]
fn late_confirmation_of_a_timed_out_write_is_ignored_and_only_the_last_broker_warns() {
    for count in [1, 2] {
        let mut world = World::with(count, None, with_write_timeout());
        world.brokers[0].latency = 31_000;
        world.send();
        assert_eq!(world.run(31_500)[0], 0);
        let mut actions = world.other_actions.iter();
        assert_eq!(
            actions.any(|action| matches!(action, Action::LastBrokerTimedOut(0))),
            count == 1
        );
    }
}

#[test]
fn replica_is_retried_immediately_and_then_every_second() {
    let mut world = World::new(1, None);
    world.brokers[0].rejection = Some("READONLY");
    world.send();
    for (time, attempts) in [(20, 2), (900, 2), (200, 3)] {
        world.run(time);
        assert_eq!(world.counters(0).refused, attempts);
    }
}

#[test]
fn rejected_message_waits_five_seconds_for_a_connecting_broker_but_not_for_a_lost_one() {
    for (input, wait) in [(StateInput::Disconnected, 5000), (StateInput::Dead, 0)] {
        let mut world = World::new(2, None);
        world.transition(1, input);
        (world.brokers[0].latency, world.brokers[0].rejection) = (2000, Some("OOM"));
        world.send();
        world.run(1900 + wait);
        assert_eq!(failures(&world), []);
        world.run(200);
        assert_eq!(failures(&world), [Failure::NoBroker]);
    }
}

#[test]
fn rejected_reply_fails_after_30s_unless_it_is_in_the_outbox() {
    for outbox in [None, OUTBOX] {
        let mut world = World::new(1, outbox);
        (world.queue, world.is_fire_and_forget) = ("Caller-0:client", outbox.is_none());
        world.brokers[0].rejection = Some("MISCONF");
        world.send();
        world.run(29_900);
        assert_eq!(failures(&world), []);
        world.run(300);
        assert_eq!(failures(&world).is_empty(), outbox.is_some());
    }
}

#[test]
fn outbox_does_not_hide_that_no_broker_has_ever_worked() {
    let mut world = World::new(0, OUTBOX);
    world.send();
    world.run(30_200);
    assert_eq!(failures(&world), [Failure::NoBroker]);
    assert_eq!(world.router.outbox_stats().messages, 0);
}

#[test]
fn closing_sender_gives_a_frozen_broker_thirty_seconds_and_a_disconnected_one_five() {
    for (is_disconnected, limit) in [(false, 30_000), (true, 5000)] {
        let mut world = World::new(1, OUTBOX);
        world.brokers[0].is_frozen = true;
        world.send();
        if is_disconnected {
            world.disconnect(0, 0, 0);
        }
        for (time, is_closed) in [(0, false), (limit - 100, false), (300, true)] {
            world.run(time);
            assert_eq!(
                world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now)),
                is_closed
            );
        }
        assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
    }
}

#[test]
fn no_timeout_fails_a_closing_senders_messages_during_its_grace_period() {
    let grace = Duration::from_secs(60);
    for (outbox, is_disconnected) in [(None, false), (None, true), (OUTBOX, false), (OUTBOX, true)]
    {
        let mut world = World::new(1, outbox);
        world.brokers[0].is_frozen = true;
        if is_disconnected {
            world.disconnect(0, 0, 0);
        }
        world.send();
        for (time, is_closed) in [(0, false), (59_900, false), (300, true)] {
            world.run(time);
            assert_eq!(
                world.route(|router, now| router.close_sender(0, 0, grace, now)),
                is_closed
            );
        }
    }
}

#[test]
fn abort_reports_an_unknown_outcome_for_whatever_may_have_been_written() {
    let mut world = World::new(1, OUTBOX);
    world.send_many(1, Some(60_000));
    world.run(5);
    world.send();
    world.route(|router, _| router.abort("exit"));
    world.send();
    world.transition(0, StateInput::Dead);
    world.send();
    world.route(|router, _| router.abort("exit"));
    assert_eq!(failures(&world)[..3], [Failure::OutcomeUnknown; 3]);
    assert_eq!(failures(&world)[3..], [Failure::NoBroker]);
}

#[test]
fn written_and_failed_messages_no_longer_count_toward_backpressure() {
    let mut world = World::new(1, None);
    world.send();
    world.disconnect(0, 0, 0);
    world.call(Some(100));
    world.send();
    world.run(31_000);
    world.send();
    world.route(|router, _| router.abort("exit"));
    let dequeued = world.other_actions.iter().map(|action| match action {
        Action::Dequeued(bytes) => *bytes,
        _ => 0,
    });
    assert_eq!(dequeued.sum::<usize>(), 4, "each packet is one byte");
}

#[test]
fn backlog_is_redelivered_after_two_seconds_without_a_connection() {
    let mut world = World::new(2, OUTBOX);
    world.brokers[0].pops = 0;
    world.send();
    world.run(3000);
    world.disconnect(0, 0, 0);
    assert_eq!([2000, 200].map(|time| world.run(time)[1]), [0, 1]);
    assert_eq!(
        (
            world.counters(0).redelivered,
            world.router.outbox_stats().redelivered
        ),
        (1, 1)
    );
}

#[test]
fn write_is_redelivered_ten_times_before_it_fails() {
    let mut world = World::new(1, OUTBOX);
    world.send();
    (0..10).for_each(|_| world.reset(0, 0, 0));
    assert_eq!(failures(&world), []);
    world.reset(0, 0, 0);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
}

#[test]
fn call_times_out_while_waiting_for_redelivery() {
    let mut world = World::new(1, OUTBOX);
    world.call(Some(100));
    world.disconnect(0, 0, 0);
    world.run(100);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
}

#[test]
fn rejected_message_waits_for_discovery_to_finish() {
    let mut world = World::new(1, None);
    world.brokers[0].rejection = Some("OOM");
    world.send();
    world.run(1000);
    assert_eq!(failures(&world), []);
    world.run(300);
    assert_eq!(failures(&world), [Failure::NoBroker]);
}

#[test]
fn flush_waits_for_a_message_that_only_one_broker_has_rejected() {
    let mut world = World::new(2, OUTBOX);
    world.run(1500);
    (world.brokers[0].rejection, world.brokers[1].latency) = (Some("OOM"), 100);
    world.send();
    for result in [None, Some(0)] {
        world.run(60);
        assert_eq!(world.router.poll_flush(0), result);
    }
}

#[test]
fn only_outbox_messages_may_wait_beyond_max_waiting_bytes() {
    for outbox in [None, OUTBOX] {
        let mut world = World::with(
            1,
            outbox,
            RoutingConfig {
                max_waiting_bytes: 0,
                ..RoutingConfig::default()
            },
        );
        world.is_fire_and_forget = outbox.is_none();
        world.run(1000);
        world.load(5);
        world.disconnect(0, 0, 0);
        world.send();
        world.run(4900);
        assert_eq!(failures(&world), []);
        world.run(300);
        assert_eq!(failures(&world).is_empty(), outbox.is_some());
    }
}

#[test]
fn late_rejection_of_a_write_that_has_already_failed_is_ignored() {
    let mut world = World::with(1, None, with_write_timeout());
    (world.brokers[0].latency, world.brokers[0].rejection) = (31_000, Some("OOM"));
    world.send();
    world.run(31_500);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
    assert_eq!(world.circuit_changes, []);
}

#[test]
fn hung_broker_keeps_its_backlog_while_the_only_other_one_is_full() {
    let mut world = World::new(2, OUTBOX);
    (world.brokers[0].pops, world.brokers[1].rejection) = (0, Some("OOM"));
    world.load(50);
    world.brokers[0].is_frozen = true;
    world.run(1800);
    assert_eq!(world.router.outbox_stats().redelivered, 0);
}

#[test]
fn banned_broker_disappears_from_the_stats() {
    let mut world = World::new(2, None);
    world.transition(0, StateInput::Source(Membership::Banned));
    assert!(world.router.stats(Time::ZERO).map(|row| row.broker).eq([1]));
}

#[test]
fn closing_sender_does_not_wait_for_messages_sent_after_it_was_restarted() {
    let mut world = World::new(1, None);
    let message = Message {
        seq: 2,
        ..Message::default()
    };
    world.route(|router, now| router.send([message.into()], now));
    let is_closed = [1, 2].map(|seq| {
        world
            .router
            .close_sender(0, seq, Duration::ZERO, Time::ZERO)
    });
    assert_eq!(is_closed, [true, false]);
}

#[test]
fn fire_and_forget_message_outlasts_a_long_failover() {
    let mut world = World::new(1, None);
    (world.is_fire_and_forget, world.brokers[0].rejection) = (true, Some("READONLY"));
    world.send();
    world.run(35_000);
    world.brokers[0].rejection = None;
    world.run(1500);
    assert!(is_written_once(&world));
}

#[test]
fn rejected_reply_is_not_retried_if_it_is_delayed_or_caused_the_error() {
    for (delay, error) in [(Some(1000), "OOM"), (None, "WRONGTYPE")] {
        let mut world = World::new(1, OUTBOX);
        (world.queue, world.brokers[0].rejection) = ("Caller-0:client", Some(error));
        world.run(1500);
        world.send_many(1, delay);
        world.run(20);
        assert_eq!(failures(&world), [Failure::NoBroker], "{error}");
    }
}

#[test]
fn flush_skips_a_rejected_redelivery_only_if_the_broker_is_at_fault() {
    for (error, result) in [("OOM", Some(1)), ("WRONGTYPE", None)] {
        let mut world = World::new(1, OUTBOX);
        world.brokers[0].rejection = Some(error);
        world.send();
        world.reset(0, 0, 0);
        world.run(1500);
        assert_eq!(world.router.poll_flush(0), result);
    }
}

#[test]
fn backlogs_stay_put_while_every_broker_is_frozen() {
    let mut world = World::new(2, OUTBOX);
    world.load(50);
    world
        .brokers
        .iter_mut()
        .for_each(|broker| broker.is_frozen = true);
    world.run(4000);
    assert_eq!(world.router.outbox_stats().redelivered, 0);
}

#[test]
fn reply_is_forced_onto_a_full_broker_without_closing_its_circuit() {
    // The circuit is already half-open when the forced write starts.
    let mut world = World::with(
        1,
        None,
        RoutingConfig {
            open_for: Duration::ZERO,
            ..RoutingConfig::default()
        },
    );
    (world.queue, world.brokers[0].rejection) = ("Caller-0:client", Some("OOM"));
    assert_eq!(world.load(5), [1]);
    assert_eq!(world.circuit_changes, [(0, true)]);
}

#[test]
fn flush_waits_for_a_rejected_reply_unless_it_is_in_the_outbox() {
    for (outbox, result) in [(None, None), (OUTBOX, Some(1))] {
        let mut world = World::new(1, outbox);
        (world.queue, world.brokers[0].rejection) = ("Caller-0:client", Some("MISCONF"));
        world.send();
        world.run(1500);
        assert_eq!(world.router.poll_flush(0), result);
    }
}

#[test]
fn dropping_a_broker_fails_its_pending_writes_at_once() {
    let mut world = World::new(1, None);
    world.send();
    world.transition(0, StateInput::Dead);
    assert_eq!(failures(&world), [Failure::OutcomeUnknown]);
}

#[test]
fn sender_that_has_finished_closing_can_wait_out_an_outage_again() {
    let mut world = World::new(1, OUTBOX);
    world.send();
    for _ in 0..2 {
        world.route(|router, now| router.close_sender(0, 0, Duration::ZERO, now));
        world.run(5);
    }
    world.disconnect(0, 0, 0);
    world.send();
    world.run(6000);
    assert_eq!(failures(&world), []);
}

#[test]
fn max_waiting_bytes_does_not_cut_short_the_wait_for_the_first_broker() {
    let mut world = World::with(
        0,
        None,
        RoutingConfig {
            max_waiting_bytes: 0,
            ..RoutingConfig::default()
        },
    );
    world.send();
    world.run(10_000);
    assert_eq!(failures(&world), []);
}

#[test]
fn silence_opens_the_circuit_unless_the_broker_is_leaving() {
    for (membership, changes) in [(Membership::Up, &[(0, true)][..]), (Membership::Down, &[])] {
        let mut world = World::new(2, OUTBOX);
        world.transition(0, StateInput::Source(membership));
        world.load(5000);
        world.brokers[0].is_frozen = true;
        world.load(1800);
        assert_eq!(world.circuit_changes, changes);
    }
}
