//! Safety: no message is lost, and none becomes a dead letter without a reason.

use std::time::Duration;

use super::times::{allowed_time, faults_encountered};
use super::{MAX_FAILURES, can_finish};
use crate::simulation::history::{Disturbance, History, Kind, Message};
use crate::simulation::scenario::{BROKERS, Scenario};
use crate::simulation::seconds;

/// The longest it takes for a rejected send to fail, since the batch first waits for any broker
/// that's still connecting.
const REJECTION_TIME: Duration = seconds(6);

/// How long a dead consumer keeps its leases.
const TAKEOVER: Duration = seconds(5);

/// Whether the message is guaranteed to complete or become a dead letter.
pub(in crate::simulation) fn is_guaranteed(
    scenario: &Scenario,
    history: &History,
    message: &Message,
) -> bool {
    let is_exposed = |fault: &&Disturbance| {
        let may_lose = match message.kind {
            Kind::Event => fault.may_lose_events,
            Kind::Job => fault.may_lose || fault.may_lose_jobs,
            Kind::Call | Kind::InnerCall => fault.may_lose,
        };
        let may_lose_retry = fault.loses_data && message.failures > 0;
        (may_lose && message.sent_at <= fault.detected_at.min(fault.until)) || may_lose_retry
    };
    let may_time_out = message
        .timeout
        .is_some_and(|timeout| timeout < allowed_time(scenario, history, message));

    !is_valid_rejection(history, message)
        && !may_time_out
        && !history.has_sender_exited(message)
        && (scenario.has_leases || can_finish(message.work))
        && !faults_encountered(scenario, history, message)
            .0
            .iter()
            .any(is_exposed)
}

/// A send may only fail if every broker was affected by a fault.
pub(super) fn is_valid_rejection(history: &History, message: &Message) -> bool {
    message.rejected_at.is_some_and(|rejected_at| {
        let period = rejected_at.saturating_sub(REJECTION_TIME)..=rejected_at;
        BROKERS
            .iter()
            .all(|broker| history.is_broker_disturbed(broker, &period))
    })
}

/// Whether a consumer may have leased the message and crashed before its first run. Redis keeps
/// serving a dead host's pop, so that includes messages sent just after the crash.
fn may_have_died_unstarted(history: &History, message: &Message) -> bool {
    let first_run = message.runs.first();
    history.interruptions.iter().any(|interruption| {
        interruption.is_crash
            && message.sent_at <= interruption.until + TAKEOVER
            && first_run.is_some_and(|run| interruption.from < run.at && !interruption.hits(run))
    })
}

/// Checks that a message either completed or was dead-lettered for a valid reason.
pub(super) fn check_outcome(
    scenario: &Scenario,
    history: &History,
    message: &Message,
    is_dead_letter: bool,
) -> Option<String> {
    if is_dead_letter {
        let has_crashed = |run| {
            history
                .interruptions
                .iter()
                .any(|interruption| interruption.is_crash && interruption.hits(run))
        };
        let crashes = message.runs.iter().filter(|run| has_crashed(run)).count();
        let failures =
            crashes + message.failures + usize::from(may_have_died_unstarted(history, message));
        let is_at_fault = !can_finish(message.work) || scenario.exceeds_timeout(message.work);
        if !is_at_fault && failures < MAX_FAILURES {
            return Some(format!("is a dead letter after {failures} failures"));
        }
    }
    let is_settled = message.done_at.is_some() || (is_dead_letter && message.kind == Kind::Job);
    if message.has_error_reply && !is_dead_letter {
        Some("got a dead-letter error, but isn't a dead letter".into())
    } else if message.replies > 1 && scenario.at_least_once {
        Some(format!("got {} replies", message.replies))
    } else if is_settled || !is_guaranteed(scenario, history, message) {
        None
    } else if message.rejected_at.is_some() {
        Some("was rejected, although a broker worked".into())
    } else {
        Some("is lost, or is never answered".into())
    }
}
