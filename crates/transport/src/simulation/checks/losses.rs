//! Safety: no message is lost, and none becomes a dead letter without a reason.

use std::time::Duration;

use super::times::{allowed_time, faults_met};
use super::{MAX_CRASHES, can_finish};
use crate::simulation::history::{Disturbance, History, Job, Kind};
use crate::simulation::scenario::{BROKERS, Scenario};
use crate::simulation::seconds;

/// A sender hears of a refusal within this time: a refused batch waits for a broker that is still connecting.
const REJECTION_TIME: Duration = seconds(6);

/// Whether a message has to be done or a dead letter before the run may end.
pub(in crate::simulation) fn is_promised(
    scenario: &Scenario,
    history: &History,
    job: &Job,
) -> bool {
    let is_exposed = |fault: &&Disturbance| {
        let may_lose = match job.kind {
            Kind::Event => fault.may_lose_events,
            Kind::Plain => fault.may_lose || fault.may_lose_plain,
            Kind::Call | Kind::InnerCall => fault.may_lose,
        };
        may_lose && job.sent_at <= fault.noticed_at.min(fault.until)
    };
    // An error keeps the promise only if no broker was left that could take the message.
    let is_rightly_rejected = job.rejected_at.is_some_and(|rejected_at| {
        let period = rejected_at.saturating_sub(REJECTION_TIME)..=rejected_at;
        BROKERS
            .iter()
            .all(|broker| history.is_broker_disturbed(broker, &period))
    });
    let may_time_out = job
        .timeout
        .is_some_and(|timeout| timeout < allowed_time(scenario, history, job));

    !is_rightly_rejected
        && !may_time_out
        && !history.has_sender_ended(job)
        && (scenario.has_leases || can_finish(job.work))
        && !faults_met(scenario, history, job).0.iter().any(is_exposed)
}

/// Checks that a message either completed or was dead-lettered for a valid reason.
pub(super) fn check_outcome(
    scenario: &Scenario,
    history: &History,
    job: &Job,
    is_dead_letter: bool,
) -> Option<String> {
    if is_dead_letter {
        let has_crashed = |run| {
            history
                .interruptions
                .iter()
                .any(|end| end.is_crash && end.hits(run))
        };
        let crashes = job.runs.iter().filter(|run| has_crashed(run)).count();
        let is_at_fault = !can_finish(job.work) || scenario.exceeds_timeout(job.work);
        if !is_at_fault && crashes < MAX_CRASHES {
            return Some(format!("is a dead letter after {crashes} crashes"));
        }
    }
    let is_settled = job.done_at.is_some() || (is_dead_letter && job.kind == Kind::Plain);
    if job.has_error_reply && !is_dead_letter {
        Some("has got the error of a dead letter, but is none".into())
    } else if job.replies > 1 && scenario.at_least_once {
        Some(format!("has got {} replies", job.replies))
    } else if is_settled || !is_promised(scenario, history, job) {
        None
    } else if job.rejected_at.is_some() {
        Some("was rejected, although a broker worked".into())
    } else {
        Some("is lost, or is never answered".into())
    }
}
