//! Tests jobs whose key is forbidden or has the wrong type.

use super::sending::{delayed, tracked};
use super::*;

const KEY_ERRORS: [&str; 2] = ["NOPERM No permissions to access a key", "WRONGTYPE"];

impl Fleet {
    fn reject_queue(&self, error: &str) {
        for broker in &self.brokers {
            broker.reject("LPUSH imq:Work ", error);
            broker.reject("ZADD imq:Work:delayed ", error);
        }
    }
}

#[test]
fn first_write_fails_and_frees_its_room() {
    for error in KEY_ERRORS {
        let scheduled = Outgoing {
            tracking: Tracking::Lazy,
            ..delayed("a", 100_000)
        };
        for job in [tracked("a"), scheduled] {
            let mut fleet = Fleet::new(2, OUTBOX);
            fleet.reject_queue(error);
            fleet.send(job);
            assert_eq!(fleet.request(Request::Flush(None), 200), Ok(0));
            assert_eq!(fleet.failed, [(1, Failure::NoBroker)]);
            assert_eq!(fleet.failure_causes(), [error]);
            assert_eq!(fleet.logged(LogCode::JobsBlocked), 0);
            assert_eq!(fleet.stats().outbox.bytes, 0);
        }
    }
}

#[test]
fn resend_fails_without_waiting_for_the_hung_broker() {
    for error in KEY_ERRORS {
        for size in [1, 150_000] {
            let mut fleet = Fleet::new(2, OUTBOX);
            fleet.reject_queue(error);
            fleet.brokers[0].set_frozen(true);
            fleet.send(tracked(&"x".repeat(size)));
            assert_eq!(fleet.request(Request::Flush(None), 2000), Ok(0));
            assert_eq!(fleet.failed, [(1, Failure::OutcomeUnknown)]);
            assert_eq!(fleet.failure_causes(), [error]);
            assert_eq!(fleet.stats().outbox.bytes, 0);
        }
    }
}

#[test]
fn job_waits_out_any_other_error_and_only_fails_once_its_key_is_rejected() {
    for error in ["OOM", "BUSY", "READONLY", "ERR Protocol error", FORBIDDEN] {
        let mut fleet = Fleet::new(2, OUTBOX);
        fleet.reject_queue(error);
        fleet.send(tracked("a"));
        fleet.run(40_000);
        assert_eq!(fleet.failed, [], "{error}");
        fleet.reject_queue("WRONGTYPE");
        fleet.run(3000);
        assert_eq!(fleet.failure_causes(), ["WRONGTYPE"], "{error}");
    }
}

#[test]
fn new_process_waits_for_the_rest_of_the_fleet() {
    let mut fleet = Fleet::undiscovered(2, OUTBOX);
    fleet.brokers[0].reject("LPUSH", "WRONGTYPE");
    fleet.report(address(0), Membership::Up);
    fleet.send(tracked("a"));
    fleet.run(1000);
    fleet.report(address(1), Membership::Up);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["a"]);
    assert_eq!(fleet.failed, []);
}

#[test]
fn broker_that_never_connects_delays_the_failure_by_at_most_write_timeout() {
    let mut fleet = Fleet::undiscovered(2, OUTBOX);
    fleet.reject_queue("WRONGTYPE");
    fleet.brokers[1].set_frozen(true);
    (0..2).for_each(|index| fleet.report(address(index), Membership::Up));
    fleet.transport.command(Command::DiscoveryFinished);
    fleet.send(tracked("a"));
    assert_eq!(fleet.request(Request::Flush(None), 5200), Ok(0));
    assert_eq!(fleet.failed, [(1, Failure::NoBroker)]);
}

#[test]
fn copy_of_a_confirmed_job_waits_for_the_repair() {
    let mut fleet = Fleet::new(2, OUTBOX);
    fleet.brokers[1].reject("LPUSH", "WRONGTYPE");
    fleet.send(tracked("a"));
    fleet.request(Request::Flush(None), 200).unwrap();
    fleet.report(address(0), Membership::Banned);
    fleet.run(40_000);
    fleet.brokers[1].overrides.take();
    fleet.run(1200);
    assert_eq!(fleet.brokers[1].list(QUEUE), ["a"]);
}
