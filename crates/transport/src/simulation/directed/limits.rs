//! Tests the limits on what a process holds in memory.

use super::events::{publish, subscribe};
use super::*;

#[test]
fn blocked_event_loop_buffers_a_limited_amount_of_events_or_replies_and_gets_the_rest_later() {
    let packet = "x".repeat(4_000_000);
    for (is_event, buffered) in [(true, 10), (false, 8)] {
        let mut fleet = Fleet::with(1, RoutingConfig::default(), packet.len());
        fleet.report(address(0), Membership::Up);
        subscribe(&mut fleet);
        fleet.read(REPLY_QUEUE, options(true));
        fleet.is_blocked = true;
        for _ in 0..14 {
            if is_event {
                fleet.begin(publish(&packet, false));
            } else {
                fleet.brokers[0].push(REPLY_QUEUE, &[&packet]);
            }
            fleet.settle();
        }
        // The subscription must not look broken just because we stopped reading it.
        fleet.run(13_000);
        assert_eq!(fleet.brokers[0].count_keys("*:worker:*"), 0);
        fleet.is_blocked = false;
        fleet.run(TICK);
        assert!((buffered..buffered + 4).contains(&fleet.delivered.len()));
        fleet.settle();
        assert_eq!(fleet.delivered.len(), 14);
        assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 0);
    }
}

#[test]
fn waiting_limit_is_a_quarter_of_the_memory_limit_between_64_and_512_megabytes() {
    let limits = [100, 1000, 8000].map(|megabytes| {
        RoutingConfig::for_memory_limit(megabytes * 1_000_000).max_waiting_bytes / 1_000_000
    });
    assert_eq!(limits, [64, 250, 512]);
}

#[test]
fn with_a_write_timeout_events_wait_30s_for_a_hung_broker_unless_too_many_are_waiting() {
    let routing = RoutingConfig {
        is_write_timeout_set: true,
        max_waiting_bytes: 16_000_000,
        ..RoutingConfig::default()
    };
    let mut fleet = Fleet::with(1, routing, MAX_MESSAGE_BYTES);
    fleet.report(address(0), Membership::Up);
    fleet.brokers[0].set_frozen(true);
    // The first event fills the broker's window.
    let [.., waiting] =
        [2_000_000, 16_000_000, 1].map(|bytes| fleet.begin(publish(&"x".repeat(bytes), false)));
    fleet.run(4000);
    assert_eq!(
        fleet.request(publish("a", false), 50),
        Err(Failure::OutcomeUnknown)
    );
    fleet.run(25_000);
    assert_eq!(fleet.result(waiting), None);
    fleet.run(4000);
    assert_eq!(fleet.result(waiting), Some(Err(Failure::OutcomeUnknown)));

    fleet.begin(publish("b", false));
    let later = fleet.begin(publish("c", false));
    fleet.settle();
    assert_eq!(fleet.result(later), None);
}

#[test]
fn outbox_overflow_is_logged_once_and_an_oversized_message_evicts_only_itself() {
    let mut fleet = Fleet::new(1, Some(2000));
    fleet.send(job(QUEUE, "a"));
    fleet.send(job(QUEUE, &"x".repeat(2000)));
    fleet.settle();
    assert_eq!(fleet.logged(LogCode::OutboxFull), 1);
    assert_eq!(fleet.stats().outbox.messages, 1);
}

#[test]
fn idle_readers_pop_rarely_even_if_a_full_broker_makes_them_poll() {
    for (queue, is_full, expected) in [
        (QUEUE, false, 6..8),
        (REPLY_QUEUE, false, 2..3),
        (QUEUE, true, 8..12),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].set_full(is_full);
        fleet.read(queue, options(true));
        fleet.run(6000);
        let pops = fleet.brokers[0].received("BLMOVE");
        assert!(expected.contains(&pops), "{pops} pops from {queue}");
    }
}

#[test]
fn forbidden_rpop_is_tried_only_once() {
    for concurrency in [None, Some(1)] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject("RPOP", FORBIDDEN);
        fleet.brokers[0].push(QUEUE, &["a", "b", "c", "d"]);
        fleet.read(
            QUEUE,
            QueueOptions {
                concurrency,
                ..options(false)
            },
        );
        (0..3).for_each(|_| fleet.finish(HandlerOutcome::Finished));
        assert_eq!(
            (fleet.started.len(), fleet.brokers[0].received("RPOP")),
            (4, 1)
        );
    }
}

#[test]
fn presence_refreshes_do_not_pile_up_behind_a_hung_broker() {
    let mut fleet = Fleet::new(1, OUTBOX);
    fleet.read(QUEUE, options(false));
    fleet.brokers[0].set_frozen(true);
    let [earlier, later] = [6000, 3000].map(|time| {
        fleet.run(time);
        fleet.stats().brokers[0].pending
    });
    assert_eq!(earlier, later);
}

#[test]
fn jobs_that_were_given_up_on_make_room_for_new_ones() {
    let mut fleet = Fleet::new(1, Some(1000));
    fleet.brokers[0].set_full(true);
    fleet.send(job(QUEUE, "a"));
    fleet.request(Request::CloseSender(1, ms(0)), 6000).unwrap();
    // If it lacked room, it would wait for a confirmation.
    let seq = fleet.send(job(QUEUE, "b"));
    fleet.run(TICK);
    assert_eq!(fleet.accepted.last(), Some(&seq));
}

#[test]
fn long_outage_fails_a_waiting_send_but_keeps_a_reply_that_nobody_could_resend() {
    let mut fleet = Fleet::new(1, None);
    fleet.report(address(0), Membership::Banned);
    let [seq, _] = [QUEUE, REPLY_QUEUE].map(|queue| fleet.send(job(queue, "a")));
    fleet.run(30_200);
    fleet.report(address(0), Membership::Up);
    assert_eq!(fleet.failed, [(seq, Failure::NoBroker)]);
    assert_eq!(fleet.brokers[0].list(REPLY_QUEUE), ["a"]);
}
