//! What must hold after a run.
//!
//! If the setting promises that a fault loses nothing, there is no excuse for a lost message. A fault may
//! delay a message, but only by what `faults.rs` allows for that fault.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use super::history::{Disturbance, History, Job, JobId, Kind, Outage, Run};
use super::scenario::{Fault, Scenario, Work};
use super::world::World;
use super::{Time, ms, seconds};

/// Without a fault, a quick call is answered within this time.
const QUICK: Duration = seconds(2);

/// The handler of a quick call takes at most this time.
pub(super) const QUICK_WORK: Duration = ms(300);

/// A pop that was pending when a fault began can take a message for this much longer.
const IN_FLIGHT_TIME: Duration = ms(1200);

/// The longest backoff after each of the first four crashes.
const BACKOFFS: [Duration; 4] = [Duration::ZERO, seconds(5), seconds(20), seconds(80)];
const MAX_CRASHES: usize = 5;

/// The client may take this time to see that a request has left a backlog. Until then, the request counts as waiting.
const POLL_TIME: Duration = ms(600);

const MAX_SHOWN_VIOLATIONS: usize = 5;
const MAX_SHOWN_LINES: usize = 70;

/// The result of a run.
pub(super) struct Report {
    pub(super) seed: u64,
    pub(super) faults: usize,
    pub(super) messages: usize,
    pub(super) duration: Duration,
    pub(super) digest: u64,
    pub(super) log_codes: BTreeSet<&'static str>,
    /// How many calls have got an error from the transport instead of a reply.
    pub(super) rejected_calls: usize,
    /// The kind of each message that is lost without an error, whether or not the setting allows that.
    pub(super) losses: Vec<Kind>,
    /// The scenario, the violations, and the trace that belongs to the first of them.
    pub(super) failure: Option<String>,
}

/// Whether a message has to be done or a dead letter before the run may end.
pub(super) fn is_promised(scenario: &Scenario, history: &History, job: &Job) -> bool {
    let is_exposed = |fault: &Disturbance| {
        // No setting protects an event.
        let may_lose = fault.may_lose
            || job.kind == Kind::Event
            || (fault.may_lose_plain && job.kind == Kind::Plain);
        let longest_life = job.delay + QUICK + total_delay(history);
        let is_over = is_quick(job) && job.sent_at + longest_life < fault.from;
        may_lose && job.sent_at <= fault.until && !is_over
    };
    // Only overlapping faults can leave no broker that takes a message. An error then keeps the promise.
    !(scenario.faults_overlap && job.is_rejected)
        && job.kind != Kind::InnerCall
        && (scenario.safe_delivery || can_finish(job.work))
        && !history.disturbances.iter().any(is_exposed)
}

/// Checks each message. `dead_letters` has a job once for each of its dead letters.
pub(super) fn check_jobs(world: &World, dead_letters: &[JobId]) {
    let scenario = &world.scenario;
    let mut history = world.history.borrow_mut();
    let mut violations = Vec::new();
    for (id, job) in history.jobs.iter().enumerate() {
        let outcome = check_outcome(scenario, &history, job, dead_letters.contains(&id));
        let problems = match scenario.faults_overlap {
            // Their losses are counted instead.
            true if job.kind != Kind::Call => continue,
            true => vec![outcome],
            false => vec![
                outcome,
                check_runs(scenario, &history, id),
                check_time(scenario, &history, job),
            ],
        };
        let describe = |problem| format!("{:?} {id} ({:?}) {problem}", job.kind, job.work);
        violations.extend(
            problems
                .into_iter()
                .flatten()
                .map(|problem| (Some(id), describe(problem))),
        );
    }
    history.violations.extend(violations);

    let is_orderly = |fault: Fault| fault.spares_handlers() || fault.is_rollout();
    // Without `redeliver`, a fault of a broker can make a reply fail. That counts as a crash.
    let may_count = |fault| !is_orderly(fault) || !scenario.is_safe_against(fault);
    let crashes: usize = world
        .brokers
        .iter()
        .map(|broker| broker.database.borrow().count_keys("*:crashes:*"))
        .sum();
    if crashes > 0
        && !scenario.faults_overlap
        && !scenario.has_fault(may_count)
        && !scenario.has_timeouts()
    {
        history.violate(
            None,
            format!("{crashes} messages have a count of crashes, but nothing has crashed"),
        );
    }
}

/// Safety: a message is done, or is a dead letter for a reason.
fn check_outcome(
    scenario: &Scenario,
    history: &History,
    job: &Job,
    is_dead_letter: bool,
) -> Option<String> {
    if is_dead_letter {
        let crashes = overlapping(history, job)
            .filter(|fault| fault.is_crash)
            .count();
        let is_at_fault = !can_finish(job.work) || scenario.exceeds_timeout(job.work);
        if !is_at_fault && crashes < MAX_CRASHES {
            return Some(format!("is a dead letter after {crashes} crashes"));
        }
    }
    let is_settled = job.done_at.is_some() || (is_dead_letter && job.kind != Kind::Call);
    if job.has_error_reply && !is_dead_letter {
        Some("has got the error of a dead letter, but is none".into())
    } else if job.replies > 1 && scenario.redeliver {
        Some(format!("has got {} replies", job.replies))
    } else {
        (!is_settled && is_promised(scenario, history, job))
            .then(|| "is lost, or is never answered".into())
    }
}

/// Safety: a message runs no more often than its setting allows, and not before its time.
fn check_runs(scenario: &Scenario, history: &History, id: JobId) -> Option<String> {
    let job = &history.jobs[id];
    let runs = job.runs.len();
    let is_default = !scenario.redeliver && !scenario.safe_delivery;
    let is_long = job.is_in_backlog || scenario.special_calls.contains(&job.work);
    let is_special = is_long && !may_time_out(scenario, job.work);
    let is_spared =
        !scenario.has_fault(|fault| !fault.spares_handlers() || !scenario.is_safe_against(fault));
    // The lease is deleted within a few ticks of the answer. If Redis forgets that, the message runs again.
    let is_end_forgotten = job.done_at.is_some_and(|done_at| {
        let mut periods = history.forgotten_periods.iter();
        periods
            .any(|period| *period.start() <= done_at + ms(50) && done_at <= *period.end() + ms(50))
    });
    let processes = BTreeSet::from_iter(job.runs.iter().map(|run| run.pid));
    let has_skew = scenario.has_fault(|fault| matches!(fault, Fault::ClockSkew(..)));

    if job.kind == Kind::Event {
        (runs > processes.len()).then(|| "has reached a subscriber twice".into())
    } else if runs > 1
        && (is_default
            || (is_special
                && is_spared
                && !is_end_forgotten
                && !may_be_resent(scenario, history, id)))
    {
        Some(format!("has run {runs} times"))
    } else if matches!(job.work, Work::KillsProcess(_))
        && scenario.safe_delivery
        && runs != MAX_CRASHES
    {
        Some(format!("has killed {runs} processes"))
    } else {
        // Dates are rounded to whole ms.
        let is_early = job
            .runs
            .iter()
            .any(|run| run.at + ms(2) < job.sent_at + job.delay);
        (is_early && !has_skew).then(|| "has run before its delay was over".into())
    }
}

/// A handler cannot end while its event loop is blocked.
fn may_time_out(scenario: &Scenario, work: Work) -> bool {
    let is_prolonged = |fault| match (fault, work) {
        (Fault::BlockEventLoop(blocked), Work::Takes(time)) => {
            time + blocked >= scenario.handler_timeout
        }
        _ => false,
    };
    scenario.exceeds_timeout(work) || scenario.has_fault(is_prolonged)
}

/// Whether the client had a reason to send this call again. Only the loss of its own broker is one, and after a drain
/// the loss of any broker. A short outage may repeat only a request that was still waiting.
fn may_be_resent(scenario: &Scenario, history: &History, id: JobId) -> bool {
    let job = &history.jobs[id];
    let may_have_moved =
        scenario.has_fault(|fault| matches!(fault, Fault::Drain(_) | Fault::FailedDrain(..)));
    let affects = |outage: &Outage, run: &Run| {
        let is_its_broker =
            may_have_moved || run.broker.starts_with(outage.broker) || outage.waiting.contains(&id);
        // Without LPOS, a service that has requeued a call cannot see it leave a backlog. docs/acl.md says so.
        let seems_waiting = scenario.has_core_acl && job.is_in_backlog;
        is_its_broker && (outage.is_loss || seems_waiting || run.at + POLL_TIME > outage.from)
    };
    scenario.redeliver
        && history
            .outages
            .iter()
            .any(|outage| job.runs.iter().any(|run| affects(outage, run)))
}

/// Liveness: a quick message is done in time.
fn check_time(scenario: &Scenario, history: &History, job: &Job) -> Option<String> {
    let took = (job.done_at? - job.sent_at).saturating_sub(job.delay);
    if !is_quick(job) || !is_promised(scenario, history, job) {
        return None;
    }
    let mut allowed = QUICK;
    let mut backoffs = BACKOFFS.into_iter();
    // A message that is late must not earn more time from the faults that it meets only because it is late.
    for fault in &history.disturbances {
        if fault.until < job.sent_at || fault.from > job.sent_at + job.delay + allowed {
            continue;
        }
        let has_started = job.runs.iter().any(|run| run.at <= fault.from + ms(50));
        let is_chain = job.work == Work::CallsOwnService;
        let is_in_flight = job.sent_at <= fault.from + IN_FLIGHT_TIME;
        allowed += if is_chain {
            // The outer and the inner call can both be hit.
            fault.delay_of_started.max(fault.delay_of_confirmed) + fault.delay_of_new
        } else if has_started {
            fault.delay_of_started
        } else if job.kind == Kind::Call && job.sent_at <= fault.from + ms(50) {
            fault.delay_of_confirmed.max(fault.delay_in_flight)
        } else if is_in_flight {
            fault.delay_in_flight
        } else {
            fault.delay_of_new
        };
        if fault.is_crash && (is_chain || is_in_flight) {
            allowed += backoffs.next().unwrap_or_default();
        }
    }
    (took > allowed).then(|| format!("has taken {took:.1?}, but may take {allowed:.1?}"))
}

fn is_quick(job: &Job) -> bool {
    job.work == Work::CallsOwnService || matches!(job.work, Work::Takes(time) if time <= QUICK_WORK)
}

fn can_finish(work: Work) -> bool {
    !matches!(
        work,
        Work::NeverEnds | Work::KillsProcess(_) | Work::Undecodable
    )
}

fn overlapping<'a>(history: &'a History, job: &Job) -> impl Iterator<Item = &'a Disturbance> {
    let sent_at = job.sent_at;
    history
        .disturbances
        .iter()
        .filter(move |fault| fault.until >= sent_at)
}

fn total_delay(history: &History) -> Duration {
    history
        .disturbances
        .iter()
        .map(|fault| fault.delay_of_started)
        .sum()
}

pub(super) fn report(world: &World, duration: Time) -> Report {
    let history = world.history.borrow();
    let dead_letters = world.dead_letters();
    let is_lost = |(id, job): &(JobId, &Job)| {
        job.done_at.is_none()
            && !job.is_rejected
            && (job.kind == Kind::Call || !dead_letters.contains(id))
    };
    let is_rejected_call =
        |job: &&Job| job.kind == Kind::Call && job.is_rejected && job.done_at.is_none();
    Report {
        rejected_calls: history.jobs.iter().filter(is_rejected_call).count(),
        losses: history
            .jobs
            .iter()
            .enumerate()
            .filter(is_lost)
            .map(|(_, job)| job.kind)
            .collect(),
        seed: world.scenario.seed,
        faults: world.scenario.faults.len(),
        messages: history.jobs.len(),
        duration,
        digest: history.digest(),
        log_codes: history.log_codes.clone(),
        failure: (!history.violations.is_empty())
            .then(|| describe_failure(&world.scenario, &history)),
    }
}

fn describe_failure(scenario: &Scenario, history: &History) -> String {
    let violations = &history.violations;
    let mut text = format!(
        "Seed {} has {} violations.\n{scenario:?}\n\n",
        scenario.seed,
        violations.len()
    );
    for (_, violation) in violations.iter().take(MAX_SHOWN_VIOLATIONS) {
        writeln!(text, "  - {violation}").unwrap();
    }
    text.push_str("\nThe faults, the logs, and the message of the first violation:\n");
    let mut shown = BTreeSet::new();
    let lines = history.lines.iter().filter(|line| match line.job {
        // As the real logger does, this leaves out a line that repeats.
        None => shown.insert((&line.text, line.at.as_secs() / 10)),
        job => job == violations[0].0,
    });
    for line in lines.take(MAX_SHOWN_LINES) {
        writeln!(text, "{line}").unwrap();
    }
    text
}
