//! Proves that each check can fail. Every test plants a bug and expects the checker to report it,
//! after confirming that the same scenario passes without the bug.
//!
//! Bugs are planted in the settings, the stand-in for `lib/` or a script's source, so the transport
//! needs no special code for them.

use super::bug::Bug;
use super::checks::MAX_FAILURES;
use super::scenario::{
    BROKERS, CLIENT, Data, Death, Direction, Fault, MissCause, SERVICES, Scenario, Work,
};
use super::{run, seconds};

/// The number of seeds to try. Whether a bug shows up can depend on chance, such as what a pop was
/// holding when its connection broke.
const SEEDS: u64 = 6;

fn expect_violation(scenario: Scenario, bug: Bug, text: &str) {
    let mut violations = Vec::new();
    for seed in 1..=SEEDS {
        let scenario = Scenario {
            seed,
            ..scenario.clone()
        };
        if let Some(failure) = run::run(scenario.clone()).failure {
            panic!("the scenario fails without the bug: {failure}");
        }
        let bug = Some(bug);
        violations.extend(run::run(Scenario { bug, ..scenario }).violations);
        if violations.iter().any(|violation| violation.contains(text)) {
            return;
        }
    }
    panic!("no violation says {text:?}: {violations:?}");
}

/// Returns a scenario in which the fault begins 2.7 s in, after 18 calls lasting `call_seconds`
/// each have been sent.
fn with_fault(fault: Fault, call_seconds: u64) -> Scenario {
    Scenario {
        special_calls: vec![Work::Takes(seconds(call_seconds)); 18],
        faults: vec![(fault, seconds(5))],
        ..Scenario::recommended(1)
    }
}

fn with_overlaps(scenario: Scenario) -> Scenario {
    Scenario {
        faults_overlap: true,
        ..scenario
    }
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_call_repeated_by_a_short_partition() {
    let scenario = with_fault(
        Fault::CutLink(CLIENT, BROKERS[0], Direction::Both, seconds(8)),
        30,
    );
    expect_violation(scenario, Bug::ResendsAfter(seconds(2)), "has run 2 times");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_dead_letter_with_too_few_failures() {
    let one_count_for_all = Bug::Script(" .. redis.sha1hex(packet)\n", "\n");
    let scenario = with_fault(Fault::Poison(Death::Killed), 3);
    expect_violation(scenario, one_count_for_all, "is a dead letter after");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_failed_job_that_is_dropped_or_retried_too_often() {
    let scenario = Scenario {
        special_calls: vec![Work::Fails(1), Work::Fails(MAX_FAILURES)],
        ..Scenario::recommended(1)
    };
    expect_violation(scenario.clone(), Bug::AcknowledgesFailures, "is lost");
    let allows_six = Bug::Script("if not delay then", "if failures > 5 then");
    expect_violation(scenario, allows_six, "has run 6 times");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_lost_inner_call_with_overlapping_faults() {
    let scenario = with_overlaps(with_fault(Fault::SlowBroker(BROKERS[0], seconds(10)), 1));
    expect_violation(scenario, Bug::DropsInnerCalls, "InnerCall");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_needless_rejection_with_overlapping_faults() {
    let scenario = with_overlaps(with_fault(Fault::FullBroker(BROKERS[0], seconds(5)), 1));
    expect_violation(scenario, Bug::Rejects(seconds(4)), "was rejected, although");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_late_call_with_overlapping_faults() {
    let mut scenario = with_overlaps(with_fault(
        Fault::CutLink(CLIENT, BROKERS[0], Direction::Both, seconds(60)),
        5,
    ));
    // Stop the services from moving their replies to another broker.
    scenario.has_core_acl = true;
    expect_violation(
        scenario,
        Bug::ResendsAfter(seconds(600)),
        "(Takes(5s)) has taken",
    );
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_an_unrelated_loss_in_the_default_mode() {
    let scenario = Scenario {
        at_least_once: false,
        has_leases: false,
        ..with_fault(
            Fault::RestartBroker(BROKERS[0], Data::Nothing, seconds(10)),
            1,
        )
    };
    expect_violation(scenario, Bug::Drops(seconds(9)), "is lost");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_an_unexplained_duplicate_with_at_least_once() {
    let scenario = with_fault(Fault::FullBroker(BROKERS[0], seconds(5)), 1);
    expect_violation(scenario, Bug::SendsTwice(seconds(4)), "has run 2 times");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_reply_lost_by_an_unanswered_pop() {
    let deletes_replies = Bug::Script(
        "local outcome = 0\n",
        "local outcome = 0 if list:find(':client$') then redis.call('DEL', lease) end\n",
    );
    let scenario = with_fault(Fault::SwallowReplies(BROKERS[0], ":client:reader:"), 1);
    expect_violation(scenario, deletes_replies, "is never answered");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_messages_left_in_the_outbox() {
    expect_violation(
        Scenario::recommended(1),
        Bug::KeepsAnsweredCalls,
        "messages in its outbox",
    );
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_resolved_job_that_a_full_outbox_drops() {
    let scenario = Scenario::overflowing(|broker| Fault::FullBroker(broker, seconds(10)));
    expect_violation(scenario, Bug::ResolvesEarly, "its send() had resolved");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_room_that_is_never_given_back() {
    let scenario = Scenario::overflowing(|broker| Fault::FullBroker(broker, seconds(10)));
    expect_violation(scenario, Bug::LeaksRoom, "against its allowance");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_a_scheduled_job_duplicated_by_a_clean_restart() {
    let restart = |broker| {
        (
            Fault::RestartBroker(broker, Data::All, seconds(2)),
            seconds(3),
        )
    };
    let scenario = Scenario {
        scheduled: 24,
        faults: BROKERS.map(restart).into(),
        ..Scenario::recommended(1)
    };
    expect_violation(scenario, Bug::NeverSearches, "(Takes(1ms)) has run 2 times");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_reordered_events() {
    let scenario = Scenario {
        has_event_stream: true,
        faults: vec![(Fault::BlockEventLoop(seconds(2)), seconds(1))],
        ..Scenario::recommended(1)
    };
    expect_violation(scenario, Bug::ReversesEvents, "was overtaken");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_stranded_messages_that_are_not_moved_or_not_removed() {
    let scenario = with_fault(
        Fault::MissBroker(&SERVICES, BROKERS[0], MissCause::Undiscovered, seconds(15)),
        1,
    );
    expect_violation(scenario.clone(), Bug::IgnoresStalls, "has taken");
    let never_removes = Bug::Script("while removed < #ARGV", "while false");
    expect_violation(scenario, never_removes, "has run 2 times");
}

#[test]
#[ignore = "slow: run `npm run test:simulation -- --planted`"]
fn detects_cleared_messages_that_come_back() {
    let fault = Fault::RestartBroker(BROKERS[0], Data::All, seconds(1));
    let scenario = Scenario {
        cleared_by: Some(SERVICES[0]),
        ..with_fault(fault, 1)
    };
    expect_violation(
        scenario,
        Bug::MissesDeletions,
        "Redis still has imq:Cleared",
    );
}
