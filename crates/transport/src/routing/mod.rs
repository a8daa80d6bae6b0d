//! Decides which broker gets a message, and what happens if that broker fails.
//!
//! The [`Router`] does no I/O, so tests can run it in virtual time. Its owner (`worker/`) reports
//! what happened and when, and then executes the resulting [`Action`]s.
//!
//! | If the broker | The router |
//! | --- | --- |
//! | Confirms a write | Records the round trip and the queue's length |
//! | Rejects it | Tries another broker, and opens the circuit unless the request is at fault |
//! | Responds later than the others | Skips that broker, and eventually opens its circuit |
//! | Goes silent or closes the connection | Reports an unknown outcome, or redelivers from the outbox |
//!
//! `router.rs` implements the first row, and `failures.rs` the rest. `balancer.rs` picks brokers
//! based on their responsiveness (`health.rs`), connection state (`state.rs`) and circuit breaker
//! (`circuit.rs`). `senders.rs` limits how long `send()` waits, and `events.rs` routes events.
//! `waiting.rs` limits the messages that no broker can take yet. `outage.rs` suspends the timeouts
//! while no broker answers, and `old_writers.rs` waits for the writes that such an outage held up.
//! Timings are in `config.rs`, and `at_least_once/` has the outbox and its rules.

mod at_least_once;
mod balancer;
mod broker_record;
mod circuit;
mod closing;
mod config;
mod events;
mod failures;
mod health;
mod message;
mod old_writers;
mod outage;
mod outcome;
mod router;
mod senders;
mod state;
#[cfg(test)]
mod tests;
mod waiting;

use std::rc::Rc;
use std::sync::Arc;

pub(crate) use at_least_once::allowance::{Allowance, Room};
pub(crate) use at_least_once::backlog::{Poll, PollResult};
pub(crate) use at_least_once::in_flight_calls::DrainState;
pub use at_least_once::outbox::OutboxStats;
pub(crate) use at_least_once::unread::Readers;
pub use broker_record::BrokerCounters;
pub use circuit::{CircuitCause, CircuitState};
pub use config::RoutingConfig;
pub(crate) use events::SpareRoute;
pub(crate) use failures::is_not_primary;
pub(crate) use health::Health;
pub(crate) use message::{Call, CallId, Delay, Message};
pub(crate) use old_writers::OldWriterId;
pub use outcome::Tracking;
pub(crate) use outcome::{OnFailure, SendState};
pub(crate) use router::Router;
pub use state::Membership;
pub(crate) use state::{ConnectionState, StateInput};

/// The time elapsed since the router was created.
pub(crate) type Time = std::time::Duration;

/// Identifies a broker in the router. IDs are never reused.
pub(crate) type BrokerId = u64;

/// Identifies one run of a Redis server, regardless of its address.
pub(crate) type RedisId = u64;

/// Why a message wasn't confirmed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The message wasn't written, so it's safe to send again.
    NoBroker,
    /// The message may have arrived, or may still arrive. An event that times out waiting for a
    /// broker also fails this way, even though it was never sent.
    OutcomeUnknown,
}

/// Work for the router's owner to execute, in order. The first seven variants each send one request
/// to a broker, and the owner reports the reply with [`Router::on_reply`].
#[derive(Debug)]
pub(crate) enum Action {
    Write(BrokerId, Vec<Rc<Message>>),
    /// Writes replies or rescheduled jobs despite `maxmemory`.
    Force(BrokerId, Vec<Rc<Message>>),
    Poll(BrokerId, Poll),
    /// Asks which of these delayed messages are on the broker.
    Search(BrokerId, Vec<Rc<Message>>),
    Ping(BrokerId),
    AskDrainState(BrokerId),
    Move(BrokerId, MoveStep, Vec<Rc<Message>>),
    /// This queue has readers, but none on this broker.
    QueueUnread(BrokerId, Rc<str>),
    /// These messages have to wait for a broker, but their `send()` may resolve.
    Kept(Vec<Rc<Message>>),
    /// Every broker rejected these replies, so they're waiting for a retry. If the brokers are
    /// full, deleting their requests' leases is the only way to make room.
    RepliesStalled {
        replies: Vec<Rc<Message>>,
        cause: String,
        is_full: bool,
    },
    /// Jobs were parked because of this error reply.
    JobsParked(String),
    /// This many bytes are no longer waiting for their first write.
    Dequeued(usize),
    Confirmed(BrokerId, Vec<Rc<Message>>),
    /// These messages are done: requests that no longer need a reply, rerouted replies that their
    /// clients have taken, and messages that were cleared before they could be written.
    Completed(Vec<Rc<Message>>),
    /// This many in-flight calls are being resent because the Redis at this endpoint was lost.
    Resent(Arc<str>, usize),
    Failed {
        messages: Vec<Rc<Message>>,
        failure: Failure,
        /// `None` if no broker could be tried.
        cause: Option<String>,
        broker: Option<BrokerId>,
    },
    StateChanged(BrokerId, ConnectionState),
    CircuitOpened(BrokerId, CircuitCause),
    CircuitClosed(BrokerId, CircuitCause),
    /// Writes to this broker timed out, and there's no other broker to use.
    LastBrokerTimedOut(BrokerId),
    /// The outbox was full and evicted this many copies.
    OutboxOverflowed(u64),
}

/// A step in moving stranded messages. See `at_least_once/stranded.rs`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MoveStep {
    Find,
    Copy,
    Remove,
}

/// A broker's response to its oldest pending request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The write succeeded. Contains the list's new length, unless the message was delayed.
    Written(u64),
    /// The write failed with this error reply, so Redis definitely didn't store the messages.
    Rejected(String),
    Polled(PollResult),
    Found(Vec<bool>),
    /// How many stranded messages were found or removed.
    Counted(usize),
    Drain(DrainState),
    Other,
}
