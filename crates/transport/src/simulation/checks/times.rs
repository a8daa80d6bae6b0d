//! Liveness: every message completes in time, given the delays that `faults.rs` allows.

use std::time::Duration;

use super::repeats::may_time_out;
use crate::routing::RoutingConfig;
use crate::simulation::history::{Disturbance, History, Kind, Message};
use crate::simulation::process::TAKEOVER_TIME;
use crate::simulation::scenario::{BROKERS, Scenario, Work};
use crate::simulation::{ms, seconds};

/// The maximum time a call may take in the absence of faults, excluding its handler.
const QUICK: Duration = ms(1700);

/// How long a pending pop can keep taking messages after a fault begins.
const IN_FLIGHT_TIME: Duration = ms(1200);

/// The longest backoff after each of the first four failures, whether they're crashes or errors.
const BACKOFFS: [Duration; 4] = [Duration::ZERO, seconds(5), seconds(20), seconds(80)];

/// Longer than any run.
const NO_LIMIT: Duration = seconds(1_000_000);

pub(super) fn check_time(
    scenario: &Scenario,
    history: &History,
    message: &Message,
) -> Option<String> {
    let took = (message.done_at? - message.sent_at).saturating_sub(message.delay);
    let allowed = allowed_time(scenario, history, message);
    (took > allowed).then(|| format!("has taken {took:.1?}, but may take {allowed:.1?}"))
}

/// Returns how long a message may take to complete once it's due.
pub(super) fn allowed_time(scenario: &Scenario, history: &History, message: &Message) -> Duration {
    faults_encountered(scenario, history, message).1
}

/// Returns the faults that a message may encounter within its allowed time, along with that time. A
/// late message gets no allowance for faults that it only encounters because it is late.
pub(super) fn faults_encountered<'a>(
    scenario: &Scenario,
    history: &'a History,
    message: &Message,
) -> (Vec<&'a Disturbance>, Duration) {
    let has_limit = !message.is_in_backlog && !may_time_out(scenario, message.work);
    let mut allowed = match message.work.duration().filter(|_| has_limit) {
        // `repeats.rs` checks that each run has a reason.
        Some(work) => QUICK + work * message.runs.len().max(1) as u32,
        None => NO_LIMIT,
    };
    let mut backoffs = BACKOFFS.into_iter();
    allowed += backoffs.by_ref().take(message.failures).sum::<Duration>();
    allowed += QUICK * message.failures as u32;
    let mut encountered = Vec::new();
    for fault in &history.disturbances {
        let is_for_others = fault
            .only_sender
            .is_some_and(|sender| sender != message.sender);
        if is_for_others
            || fault.until < message.sent_at
            || fault.from > message.sent_at + message.delay + allowed
        {
            continue;
        }
        encountered.push(fault);
        allowed += delay_by(fault, message);
        // A confirmed job waits for a silent broker for `writeTimeout` instead of `hungAfter`.
        if message.kind == Kind::Job && fault.broker.is_some() && scenario.at_least_once {
            allowed += RoutingConfig::default().write_timeout - RoutingConfig::default().hung_after;
        }
        // No sender has a copy of a job that's being retried, so it waits for its own broker.
        if message.failures > 0 {
            allowed += (fault.until - fault.from).min(NO_LIMIT) + TAKEOVER_TIME;
        }
        let may_be_hit = scenario.faults_overlap
            || message.work == Work::CallsOwnService
            || message.sent_at <= fault.from + IN_FLIGHT_TIME;
        if fault.is_crash && may_be_hit {
            allowed += backoffs.next().unwrap_or_default();
        }
        // If every broker is affected, the message waits for the first one to recover.
        let outage_ends = BROKERS.map(|broker| {
            let outages = encountered
                .iter()
                .filter(|other| other.broker == Some(broker) && other.until >= fault.from);
            outages.map(|other| other.until).max()
        });
        if let Some(Some(first_return)) = outage_ends.into_iter().min() {
            allowed += first_return.saturating_sub(fault.from).min(NO_LIMIT);
        }
    }
    (encountered, allowed)
}

fn delay_by(fault: &Disturbance, message: &Message) -> Duration {
    let has_started = message.runs.iter().any(|run| run.at <= fault.from + ms(50));
    let is_call = matches!(message.kind, Kind::Call | Kind::InnerCall);
    if message.work == Work::CallsOwnService {
        // The fault can hit both the outer and the inner call.
        fault.delay_if_started.max(fault.delay_if_confirmed) + fault.delay_if_new
    } else if has_started {
        fault.delay_if_started
    } else if message.kind == Kind::InnerCall && message.sent_at <= fault.from + ms(50) {
        // The caller is a running handler. If its event loop blocks, the reply has to wait.
        fault
            .delay_if_started
            .max(fault.delay_if_confirmed)
            .max(fault.delay_if_in_flight)
    } else if is_call && message.sent_at <= fault.from + ms(50) {
        fault.delay_if_confirmed.max(fault.delay_if_in_flight)
    } else if message.sent_at <= fault.from + IN_FLIGHT_TIME {
        fault.delay_if_in_flight
    } else {
        fault.delay_if_new
    }
}
