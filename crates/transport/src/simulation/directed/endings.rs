//! Tests what a sender waits for before it ends.

use super::events::publish;
use super::reading::LEASES;
use super::sending::{delayed, tracked};
use super::*;

#[test]
fn final_flush_and_a_closing_sender_wait_for_their_events() {
    for (request, waits) in [
        (Request::FinalFlush, true),
        (Request::CloseSender(1, ms(0)), true),
        (Request::CloseSender(2, ms(0)), false),
        (Request::Flush(None), false),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].set_frozen(true);
        fleet.begin(publish("a", false));
        let id = fleet.begin(request);
        fleet.run(10_000);
        assert_eq!(fleet.result(id).is_none(), waits);
        fleet.brokers[0].set_frozen(false);
        fleet.settle();
        assert_eq!(fleet.result(id), Some(Ok(0)));
    }
}

#[test]
fn final_flush_moves_jobs_off_a_broker_that_stays_silent_but_not_after_a_short_stall() {
    for (stall, copies) in [(0, 0), (2000, 0), (20_000, 1)] {
        for message in [delayed("a", 600_000), tracked("a")] {
            let mut fleet = Fleet::undiscovered(2, OUTBOX);
            fleet.report(address(0), Membership::Up);
            fleet.transport.command(Command::DiscoveryFinished);
            fleet.send(message);
            fleet.report(address(1), Membership::Up);
            fleet.brokers[0].set_frozen(true);
            let flush = fleet.begin(Request::FinalFlush);
            fleet.run(stall);
            assert_eq!(fleet.result(flush).is_some(), copies > 0);
            fleet.brokers[0].set_frozen(copies > 0);
            fleet.settle();
            assert_eq!(fleet.result(flush), Some(Ok(0)));
            fleet.request(Request::CloseSender(1, ms(0)), 500).unwrap();

            let other = &fleet.brokers[1];
            let moved = other.server.delayed_packets().len() + other.list(QUEUE).len();
            assert_eq!((moved, &fleet.failed), (copies, &vec![]));
        }
    }
}

#[test]
fn closing_sender_in_a_new_process_waits_for_discovery() {
    let mut fleet = Fleet::undiscovered(1, None);
    fleet.send(tracked("a"));
    let closing = fleet.begin(Request::CloseSender(1, ms(0)));
    fleet.run(9000);
    fleet.report(address(0), Membership::Up);
    assert_eq!(fleet.result(closing), Some(Ok(0)));
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
}

#[test]
fn only_safe_delivery_without_a_limit_acknowledges_each_job_at_once() {
    for (outbox, concurrency, is_prompt) in [
        (None, None, true),
        (None, Some(10), false),
        (OUTBOX, None, false),
    ] {
        let mut fleet = Fleet::new(1, outbox);
        fleet.brokers[0].push(QUEUE, &["a"; 6]);
        let options = QueueOptions {
            concurrency,
            ..options(true)
        };
        fleet.read(QUEUE, options);
        let mut leases = Vec::new();
        for (message, _) in mem::take(&mut fleet.started) {
            fleet.transport.command(Command::HandlerFinished {
                message,
                outcome: HandlerOutcome::Finished,
                is_urgent: true,
            });
            fleet.run(2 * TICK);
            leases.push(fleet.brokers[0].count_keys(LEASES));
        }
        assert_eq!(leases == [5, 4, 3, 2, 1, 0], is_prompt, "{leases:?}");
    }
}
