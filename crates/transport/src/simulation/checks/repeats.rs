//! Safety: a message only runs again for a reason listed in docs/guarantees.md, and never runs
//! before it's due.

use std::collections::BTreeSet;
use std::time::Duration;

use super::MAX_FAILURES;
use crate::routing::RoutingConfig;
use crate::simulation::history::{HandlerRun, History, Kind, Message, MessageId, Outage};
use crate::simulation::scenario::{Fault, Scenario, Work};
use crate::simulation::{Time, ms};

/// How long a sender may take to notice that a message has left a backlog. Until then, the message
/// counts as waiting.
const POLL_TIME: Duration = ms(600);

/// The longest a lease can outlive its reply. A rerouted reply holds it for two polls.
const ACKNOWLEDGMENT_TIME: Duration = ms(600);

/// A rerouted reply holds its lease for a minute if a full outbox evicts it.
const EVICTED_REPLY_TIME: Duration = ms(61_000);

/// The time for the round trips that move one batch of stranded messages.
const MOVE_TIME: Duration = ms(60);

pub(super) fn check_runs(scenario: &Scenario, history: &History, id: MessageId) -> Option<String> {
    let message = &history.messages[id];
    let runs = message.runs.len();
    let processes = BTreeSet::from_iter(message.runs.iter().map(|run| run.pid));
    let has_reason = |position: usize| {
        let mut earlier_runs = message.runs[..position].iter();
        earlier_runs
            .any(|earlier| may_repeat(scenario, history, id, earlier, &message.runs[position]))
    };
    // A job's failure count stays behind when the job moves to another broker.
    let has_lost_count =
        message.failures == MAX_FAILURES && runs == MAX_FAILURES + 1 && !history.drains.is_empty();
    // Timestamps are rounded to whole milliseconds.
    let is_early = |run: &HandlerRun| run.at + ms(2) < message.sent_at + message.delay;
    let has_skew = scenario.has_fault(|fault| matches!(fault, Fault::ClockSkew(..)));

    if message.kind == Kind::Event {
        (runs > processes.len()).then(|| "has reached a subscriber twice".into())
    } else if matches!(message.work, Work::KillsProcess(_)) && scenario.has_leases {
        // An overlapping fault could reset or increment the failure count.
        (runs != MAX_FAILURES && !scenario.faults_overlap)
            .then(|| format!("has killed {runs} processes"))
    } else if !(1 + message.failures.min(MAX_FAILURES - 1)..runs).all(has_reason) && !has_lost_count
    {
        Some(format!("has run {runs} times"))
    } else {
        (message.runs.iter().any(is_early) && !has_skew)
            .then(|| "has run before its delay was over".into())
    }
}

/// Whether something that happened to the `earlier` run justifies the `later` one. The later run's
/// timing proves nothing on its own, since it always starts after the fault.
fn may_repeat(
    scenario: &Scenario,
    history: &History,
    id: MessageId,
    earlier: &HandlerRun,
    later: &HandlerRun,
) -> bool {
    let message = &history.messages[id];
    let leased_until = acknowledged_at(scenario, history, message, earlier);
    let is_interrupted = history
        .interruptions
        .iter()
        .any(|stop| stop.hits(earlier) && stop.from <= leased_until.min(later.at));
    // When a frozen process resumes, it starts the messages it had already popped, even if another
    // consumer has taken them over.
    let resumed_late = history
        .interruptions
        .iter()
        .any(|stop| stop.exited_pid.is_none() && stop.hits(later) && stop.from <= earlier.at);
    // Redis restored the message or its lease from older data.
    let was_restored = history.lost_write_periods.iter().any(|period| {
        *period.start() <= leased_until
            && message.sent_at <= *period.end()
            && *period.end() <= later.at
    });
    // Without an outbox, the service can't resend a lost reply, so it retries the request.
    let has_lost_reply = history.disturbances.iter().any(|fault| {
        let is_broker_fault = fault.broker.is_some() && fault.may_lose;
        is_broker_fault && fault.from <= leased_until.min(later.at) && earlier.at <= fault.until
    });
    let is_retried =
        is_interrupted || resumed_late || has_lost_reply || may_time_out(scenario, message.work);

    was_restored
        || (scenario.has_leases && is_retried)
        || (scenario.at_least_once && may_be_resent(scenario, history, id, earlier, later))
}

/// Returns the latest time at which a run can be acknowledged, allowing for faults on its broker.
fn acknowledged_at(
    scenario: &Scenario,
    history: &History,
    message: &Message,
    run: &HandlerRun,
) -> Time {
    let Some(done_at) = message.done_at else {
        return Time::MAX;
    };
    // Another copy may have been answered before this run finished.
    let finished_at = done_at.max(run.at + message.work.duration().unwrap_or_default());
    let mut time = finished_at + ACKNOWLEDGMENT_TIME;
    for fault in &history.disturbances {
        if fault
            .broker
            .is_some_and(|broker| run.broker.starts_with(broker))
            && fault.from <= time
        {
            time = time.max(fault.until);
            if scenario.at_least_once && !scenario.keeps_copies() && finished_at <= fault.until {
                time = time.max(finished_at + EVICTED_REPLY_TIME);
            }
        }
    }
    time
}

/// Whether the handler can exceed `handlerTimeout`, including time lost to a blocked event loop.
pub(super) fn may_time_out(scenario: &Scenario, work: Work) -> bool {
    let is_prolonged = |fault| match (fault, work) {
        (Fault::BlockEventLoop(blocked), Work::Takes(time)) => {
            time + blocked >= scenario.handler_timeout
        }
        _ => false,
    };
    scenario.exceeds_timeout(work) || scenario.has_fault(is_prolonged)
}

/// Whether the sender had a valid reason to resend this message: an outage of the message's own
/// broker or, after a drain, the loss of any broker. A short outage may only repeat a message that
/// was still waiting.
fn may_be_resent(
    scenario: &Scenario,
    history: &History,
    id: MessageId,
    earlier: &HandlerRun,
    later: &HandlerRun,
) -> bool {
    let message = &history.messages[id];
    let was_in_flight_at = |time: Time| {
        message
            .done_at
            .is_none_or(|done_at| time <= done_at + ms(50))
    };
    let may_have_moved = history.drains.iter().any(|drain| {
        message.sent_at <= drain.until && drain.from <= later.at && was_in_flight_at(drain.from)
    });
    // While the message was waiting, a poll couldn't tell how far the queue had advanced.
    let had_blind_poll = |broker| {
        let waiting = message.sent_at + message.delay..earlier.at + POLL_TIME;
        message.is_in_backlog
            && history
                .blind_polls
                .iter()
                .any(|(host, at)| *host == broker && waiting.contains(at))
    };
    let explains = |outage: &Outage| {
        let is_its_broker = may_have_moved
            || outage.waiting.contains(&id)
            || [earlier, later]
                .iter()
                .any(|run| run.broker.starts_with(outage.broker));
        // A sender doesn't expect a delayed message to leave until it's due, but a consumer with a
        // fast clock takes it early. The sender then waits to see whether it was drained.
        let due_at = message.sent_at + message.delay;
        let missed_from = match earlier.at + ms(2) < due_at {
            true => due_at.max(earlier.at + POLL_TIME + RoutingConfig::default().down_within),
            false => earlier.at,
        };
        // Stalled backlogs are polled less often.
        let poll_time = match earlier.at >= due_at + RoutingConfig::default().stalled_after {
            true => POLL_TIME + RoutingConfig::default().slow_poll_interval,
            false => POLL_TIME,
        };
        // Core's ACL forbids LPOS, so a service that requeues a call can't see it leave the
        // backlog. See docs/acl.md.
        let seems_waiting = missed_from + poll_time
            > history.last_awake(message.sender, outage.from)
            || (scenario.has_core_acl && message.is_in_backlog)
            || had_blind_poll(outage.broker);
        // Under core's ACL, a sender can't search, so it rewrites the message to the original
        // broker. That's only harmless for a job that's still there.
        let is_found_again = outage.is_clean_restart
            && earlier.at.min(message.sent_at + message.delay) > outage.until + POLL_TIME
            && message.sent_at + POLL_TIME < outage.from
            && !(scenario.has_core_acl && (message.kind == Kind::Call || may_have_moved));
        // A service that requeues a message becomes a second sender of that message.
        let is_its_sender = outage
            .sender
            .is_none_or(|sender| sender == message.sender || message.is_in_backlog);
        is_its_broker
            && !is_found_again
            && is_its_sender
            && message.sent_at <= outage.until
            && outage.from <= later.at
            && (seems_waiting || (outage.is_loss && was_in_flight_at(outage.from)))
    };
    // A consumer connected after the sender found a stranded message, but before it was removed.
    let raced_with_move = history.removals.iter().any(|(broker, at)| {
        [earlier, later]
            .iter()
            .any(|run| run.broker.starts_with(broker) && run.at.abs_diff(*at) <= MOVE_TIME)
    });
    raced_with_move || history.outages.iter().any(explains)
}
