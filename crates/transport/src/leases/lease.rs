//! The state machine for a single lease.
//!
//! ```text
//! Reserved ──▶ Read ──▶ Running ──▶ Replying ──▶ Completed
//!  │    │       │          │           ▲           ▲
//!  │    │       │          ├▶ TimedOut ┘           │
//!  │    │       │          ├▶ Abandoned            │
//!  │    │       │          └─ failure, shutdown ───┤
//!  │    │       │             or undecodable       │
//!  │    │       └────────── not started ───────────┤
//!  │    └▶ Duplicate ── first copy completes ──────┤
//!  └▶ InDoubt ─────────────────────────────────────┘
//! ```

use std::mem;
use std::rc::Rc;

use tracing::{debug, field};

use super::backoff::RetryCause;
use super::duplicates::Fingerprint;
use super::queue::RunningToken;
use super::reason::{Cause, ErrorJson};
use super::{Endpoint, LeaseId, Slot, Time};
use crate::packet::Marker;

#[derive(Debug)]
pub(super) enum LeaseState {
    /// A pending pop may move a message into the key.
    Reserved,
    /// The pop's reply was lost. Redis may have filled the key, or may still do so.
    InDoubt { since: Time },
    /// The message is waiting for the event loop.
    Read { slot: Option<Slot> },
    /// The handler is running. It's overdue if it exceeded `handlerTimeout` but kept its lease.
    Running {
        since: Time,
        is_overdue: bool,
        slot: Option<Slot>,
        token: Option<RunningToken>,
    },
    /// The handler exceeded `handlerTimeout`, so the message is retried. It may still finish.
    TimedOut { since: Time },
    /// The handler finished, but its reply is still pending.
    Replying,
    /// We already hold the same message under another lease, and the two complete together.
    Duplicate,
    /// The process is crashing mid-handler. The lease stays in Redis for another consumer to retry.
    Abandoned,
    /// The outcome is final, and the table keeps the lease until Redis has applied it.
    Completed { since: Time, outcome: Outcome },
}

impl LeaseState {
    fn name(&self) -> &'static str {
        match self {
            Self::Reserved => "Reserved",
            Self::InDoubt { .. } => "InDoubt",
            Self::Read { .. } => "Read",
            Self::Running { .. } => "Running",
            Self::TimedOut { .. } => "TimedOut",
            Self::Replying => "Replying",
            Self::Duplicate => "Duplicate",
            Self::Abandoned => "Abandoned",
            Self::Completed { .. } => "Completed",
        }
    }
}

/// What to do with a message once this process is done with it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Outcome {
    /// Deletes the message.
    Acknowledge,
    /// Puts the message at the front of its queue.
    Requeue,
    /// Counts a failure. `retry.lua` then decides whether to requeue, delay or dead-letter it.
    Retry(RetryCause),
    /// Moves the message to the dead letter queue.
    DeadLetter,
}

/// The result of running a message's handlers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HandlerOutcome {
    /// There's no reason to run the handlers again.
    Finished,
    /// The handlers finished after `destroy()` without replying. Core 3.5.2 and later reject
    /// replies at that point.
    FinishedAfterDestroy,
    /// The handlers weren't called because the packet couldn't be decoded.
    Undecodable(ErrorJson),
    /// A handler threw or rejected, and the message should be retried.
    Failed(ErrorJson),
}

/// A Redis key that holds a leased message.
#[derive(Debug)]
pub(super) struct StoredKey {
    pub(super) broker: Endpoint,
    pub(super) name: String,
    /// When to next renew the key, or to retry a step that Redis rejected.
    pub(super) due_at: Time,
}

/// Whether the message would survive a crash of this process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Protection {
    /// The message isn't leased, or its outcome has been applied.
    NotNeeded,
    /// Redis holds the message in a lease key.
    Held,
    /// A failed round may have acknowledged the message, so a missing key doesn't count as a loss.
    /// We still need to remember that it's done, in case a drain moved the key instead.
    ProbablyAcknowledged,
    /// The key or its broker is gone, possibly because a drain is moving it.
    Missing { since: Time },
    /// The key has been missing long enough to be logged as lost.
    Lost,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) queue: Rc<str>,
    pub(super) state: LeaseState,
    /// The keys that hold the message. There's usually one, or none without leases. During a drain,
    /// both brokers may briefly have one.
    pub(super) keys: Vec<StoredKey>,
    pub(super) protection: Protection,
    /// Set if we need to recognize duplicates of this message.
    pub(super) fingerprint: Option<Fingerprint>,
    /// The key to delete along with the lease if the message succeeds.
    pub(super) failure_count_key: Option<Rc<str>>,
    /// What to say if the message becomes a dead letter.
    pub(super) cause: Cause,
    /// The highest redelivery marker among the message's copies, i.e. the client's resend count.
    pub(super) marker: Marker,
    /// Where the client expects the reply: the broker of the copy with the highest marker.
    pub(super) reply_broker: Option<Endpoint>,
    pub(super) has_replied: bool,
    /// The `Duplicate` leases that are waiting for this one.
    pub(super) duplicates: Vec<LeaseId>,
    /// How many of the handler's replies are still unconfirmed.
    pub(super) pending_replies: u32,
    pub(super) has_failed_reply: bool,
    /// When a broker other than `reply_broker` confirmed the reply, which then stays pending until
    /// the client takes it.
    pub(super) rerouted_at: Option<Time>,
    /// Whether there was an uncaught exception while the handler was running.
    pub(super) has_seen_exception: bool,
}

impl Lease {
    pub(super) fn new(queue: &Rc<str>, keys: Vec<StoredKey>) -> Self {
        Self {
            queue: Rc::clone(queue),
            state: LeaseState::Reserved,
            keys,
            protection: Protection::NotNeeded,
            fingerprint: None,
            failure_count_key: None,
            cause: Cause::default(),
            marker: 0,
            reply_broker: None,
            has_replied: false,
            duplicates: Vec::new(),
            pending_replies: 0,
            has_failed_reply: false,
            rerouted_at: None,
            has_seen_exception: false,
        }
    }

    /// Changes the state and logs the transition.
    pub(super) fn set_state(&mut self, id: LeaseId, state: LeaseState, reason: &str) {
        let before = mem::replace(&mut self.state, state);
        // Don't log unleased messages or an idle reader's empty pops.
        let is_leased = self.protection != Protection::NotNeeded;
        if is_leased || matches!(self.state, LeaseState::InDoubt { .. }) {
            debug!(
                lease = id,
                queue = %self.queue,
                broker = self.keys.first().map(|key| field::display(&key.broker)),
                from = %before.name(),
                to = %self.state.name(),
                outcome = self.outcome().map(field::debug),
                reason,
                "lease changed"
            );
        }
    }

    pub(super) fn set_protection(&mut self, id: LeaseId, protection: Protection) {
        if mem::replace(&mut self.protection, protection) != protection {
            let reason = match protection {
                Protection::NotNeeded => "the outcome was executed",
                Protection::Held => "a broker has the key again",
                Protection::ProbablyAcknowledged => "the acknowledgement got no reply",
                Protection::Missing { .. } => "the key or its broker is gone",
                Protection::Lost => "the key is still missing, so the lease is lost",
            };
            debug!(lease = id, queue = %self.queue, reason, "lease protection changed");
        }
    }

    /// What Redis should do with the message, or `None` while this process still needs the lease.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        match self.state {
            LeaseState::TimedOut { .. } => Some(Outcome::Retry(RetryCause::Interrupted)),
            LeaseState::Completed { outcome, .. } => Some(outcome),
            _ => None,
        }
    }

    /// Whether the lease can be removed from the table.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, LeaseState::Completed { .. })
            && self.keys.is_empty()
            && self.protection == Protection::NotNeeded
    }

    pub(super) fn key_mut(&mut self, broker: &Endpoint, name: &str) -> Option<&mut StoredKey> {
        let mut keys = self.keys.iter_mut();
        keys.find(|key| key.broker == *broker && key.name == name)
    }
}
