//! Liveness: a message is done in time. A fault may delay a message only by what `faults.rs` allows for that fault.

use std::time::Duration;

use super::repeats::may_time_out;
use crate::simulation::history::{Disturbance, History, Job, Kind};
use crate::simulation::scenario::{BROKERS, Scenario, Work};
use crate::simulation::{ms, seconds};

/// The maximum time a call may take in the absence of faults, excluding its handler.
const QUICK: Duration = ms(1700);

/// A pop that was pending when a fault began can take a message for this much longer.
const IN_FLIGHT_TIME: Duration = ms(1200);

/// The longest backoff after each of the first four crashes.
const BACKOFFS: [Duration; 4] = [Duration::ZERO, seconds(5), seconds(20), seconds(80)];

/// Longer than any run.
const NO_LIMIT: Duration = seconds(1_000_000);

pub(super) fn check_time(scenario: &Scenario, history: &History, job: &Job) -> Option<String> {
    let took = (job.done_at? - job.sent_at).saturating_sub(job.delay);
    let allowed = allowed_time(scenario, history, job);
    (took > allowed).then(|| format!("has taken {took:.1?}, but may take {allowed:.1?}"))
}

/// How long a message may take after its delay.
pub(super) fn allowed_time(scenario: &Scenario, history: &History, job: &Job) -> Duration {
    faults_met(scenario, history, job).1
}

/// Returns the faults that a message may encounter within its allowed time, along with that time. A
/// late message gets no allowance for faults that it only encounters because it is late.
pub(super) fn faults_met<'a>(
    scenario: &Scenario,
    history: &'a History,
    job: &Job,
) -> (Vec<&'a Disturbance>, Duration) {
    let has_limit = !job.is_in_backlog && !may_time_out(scenario, job.work);
    let mut allowed = match job.work.duration().filter(|_| has_limit) {
        // `repeats.rs` checks that each run has a reason.
        Some(work) => QUICK + work * job.runs.len().max(1) as u32,
        None => NO_LIMIT,
    };
    let mut backoffs = BACKOFFS.into_iter();
    let mut met = Vec::new();
    for fault in &history.disturbances {
        let is_for_others = fault.only_sender.is_some_and(|sender| sender != job.sender);
        if is_for_others
            || fault.until < job.sent_at
            || fault.from > job.sent_at + job.delay + allowed
        {
            continue;
        }
        met.push(fault);
        allowed += delay_by(fault, job);
        let may_be_hit = scenario.faults_overlap
            || job.work == Work::CallsOwnService
            || job.sent_at <= fault.from + IN_FLIGHT_TIME;
        if fault.is_crash && may_be_hit {
            allowed += backoffs.next().unwrap_or_default();
        }
        // While no broker is left, a message waits for the first one that returns.
        let outage_ends = BROKERS.map(|broker| {
            let outages = met
                .iter()
                .filter(|other| other.broker == Some(broker) && other.until >= fault.from);
            outages.map(|other| other.until).max()
        });
        if let Some(Some(first_return)) = outage_ends.into_iter().min() {
            allowed += first_return.saturating_sub(fault.from).min(NO_LIMIT);
        }
    }
    (met, allowed)
}

fn delay_by(fault: &Disturbance, job: &Job) -> Duration {
    let has_started = job.runs.iter().any(|run| run.at <= fault.from + ms(50));
    let is_call = matches!(job.kind, Kind::Call | Kind::InnerCall);
    if job.work == Work::CallsOwnService {
        // The outer and the inner call can both be hit.
        fault.delay_of_started.max(fault.delay_of_confirmed) + fault.delay_of_new
    } else if has_started {
        fault.delay_of_started
    } else if job.kind == Kind::InnerCall && job.sent_at <= fault.from + ms(50) {
        // The caller is a running handler. If its event loop blocks, the reply has to wait.
        fault
            .delay_of_started
            .max(fault.delay_of_confirmed)
            .max(fault.delay_in_flight)
    } else if is_call && job.sent_at <= fault.from + ms(50) {
        fault.delay_of_confirmed.max(fault.delay_in_flight)
    } else if job.sent_at <= fault.from + IN_FLIGHT_TIME {
        fault.delay_in_flight
    } else {
        fault.delay_of_new
    }
}
