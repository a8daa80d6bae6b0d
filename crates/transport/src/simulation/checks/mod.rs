//! The invariants that every run must satisfy.
//!
//! If the settings guarantee no loss under a fault, any lost message is a failure. Otherwise, only
//! messages that the fault could have affected may be lost. `../planted.rs` shows that each check
//! can fail.
//!
//! | File | Invariant |
//! | --- | --- |
//! | `losses.rs` | Every message completes, or becomes a dead letter for a valid reason |
//! | `unconfirmed.rs` | A job whose `send()` has resolved is kept until it's confirmed |
//! | `repeats.rs` | No message runs twice without a reason |
//! | `times.rs` | Every message completes in time |
//! | `order.rs` | Each publisher's events stay in order, unless faults overlap |
//! | `memory.rs` | Senders hold no messages outside their outbox, and give back all of its room |

mod losses;
mod memory;
mod order;
mod repeats;
mod times;
mod unconfirmed;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

pub(super) use self::losses::is_guaranteed;
pub(super) use self::memory::{leaked_messages, watch_memory};
use super::Time;
use super::history::{History, Kind, Message, MessageId};
use super::scenario::{Fault, Scenario, Work};
use super::world::World;
use crate::api::log_code::LogCode;

/// A message becomes a dead letter when it fails this many times.
pub(super) const MAX_FAILURES: usize = 5;

const MAX_SHOWN_VIOLATIONS: usize = 5;
const MAX_SHOWN_LINES: usize = 70;

/// The result of a run.
pub(super) struct Report {
    pub(super) seed: u64,
    pub(super) faults: usize,
    pub(super) messages: usize,
    pub(super) duration: Duration,
    pub(super) digest: u64,
    pub(super) log_codes: BTreeSet<LogCode>,
    /// The number of calls that got a transport error instead of a reply.
    pub(super) rejected_calls: usize,
    /// The kind of each message that was silently lost, even if the settings allowed it.
    pub(super) losses: Vec<Kind>,
    pub(super) dead_letters: usize,
    pub(super) violations: Vec<String>,
    /// The scenario, the violations, and the trace of the first violation.
    pub(super) failure: Option<String>,
}

/// Checks every message. `dead_letters` may list the same message more than once.
pub(super) fn check_messages(world: &World, dead_letters: &[MessageId]) {
    let scenario = &world.scenario;
    let mut history = world.history.borrow_mut();
    let mut violations = order::check_order(scenario, &history);
    for (id, message) in history.messages.iter().enumerate() {
        let problems = [
            losses::check_outcome(scenario, &history, message, dead_letters.contains(&id)),
            unconfirmed::check_kept(scenario, &history, message),
            repeats::check_runs(scenario, &history, id),
            times::check_time(scenario, &history, message)
                .filter(|_| is_guaranteed(scenario, &history, message)),
        ];
        let describe = |problem| format!("{:?} {id} ({:?}) {problem}", message.kind, message.work);
        violations.extend(
            problems
                .into_iter()
                .flatten()
                .map(|problem| (Some(id), describe(problem))),
        );
    }
    history.violations.extend(violations);

    let is_clean = |fault: Fault| fault.spares_handlers() || fault.is_rollout();
    // Without `atLeastOnce`, a broker fault can make a reply fail, which counts as a failure.
    let may_count = |fault| !is_clean(fault) || !scenario.is_safe_against(fault);
    let counts: usize = world
        .brokers
        .iter()
        .map(|broker| broker.database.borrow().count_keys("*:failures:*"))
        .sum();
    if counts > 0
        && history.messages.iter().all(|message| message.failures == 0)
        && !scenario.faults_overlap
        && !scenario.has_fault(may_count)
        && !scenario.has_timeouts()
    {
        history.violate(
            None,
            format!("{counts} messages have a failure count, but nothing failed"),
        );
    }
}

fn can_finish(work: Work) -> bool {
    !matches!(
        work,
        Work::Hangs | Work::KillsProcess(_) | Work::Undecodable
    )
}

pub(super) fn report(world: &World, duration: Time) -> Report {
    let history = world.history.borrow();
    let dead_letters = world.dead_letters();
    let is_lost = |(id, message): &(MessageId, &Message)| {
        message.done_at.is_none()
            && message.rejected_at.is_none()
            && message.timeout.is_none()
            && !history.has_sender_exited(message)
            && (message.kind == Kind::Call || !dead_letters.contains(id))
    };
    let is_rejected_call = |message: &&Message| {
        message.kind == Kind::Call && message.rejected_at.is_some() && message.done_at.is_none()
    };
    Report {
        rejected_calls: history.messages.iter().filter(is_rejected_call).count(),
        losses: history
            .messages
            .iter()
            .enumerate()
            .filter(is_lost)
            .map(|(_, message)| message.kind)
            .collect(),
        dead_letters: BTreeSet::from_iter(&dead_letters).len(),
        violations: history
            .violations
            .iter()
            .map(|(_, text)| text.clone())
            .collect(),
        seed: world.scenario.seed,
        faults: world.scenario.faults.len(),
        messages: history.messages.len(),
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
    let lines = history.lines.iter().filter(|line| match line.message_id {
        // Skip repeated lines, as the real logger does.
        None => shown.insert((&line.text, line.at.as_secs() / 10)),
        id => id == violations[0].0,
    });
    for line in lines.take(MAX_SHOWN_LINES) {
        writeln!(text, "{line}").unwrap();
    }
    text
}
