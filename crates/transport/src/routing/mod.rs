//! Decides which broker gets a message. It does no I/O, and gets the time as an argument.
//!
//! | what happens to a write | what the router does |
//! | --- | --- |
//! | The broker confirms it | notes the round trip, and the length of the queue |
//! | The broker replies with an error | writes to another broker. Opens the circuit, unless the request is at fault |
//! | The reply is later than those of other brokers | skips the broker, and later opens its circuit |
//! | The broker is silent, or the connection closes | reports an unknown outcome. Only a message in the outbox is written again |
//!
//! `router.rs` is the first row of this table, and `failures.rs` the others.
//! `balancer.rs` picks brokers, and `state.rs` says whether one is usable.
//! The rest matters only with `redeliver`, when the sender keeps its messages in an outbox (`outbox.rs`).
//! `redelivery.rs`, `backlog.rs` and `strays.rs` keep a message until a consumer has taken it. `open_calls.rs` then
//! keeps an rpc request until its reply has arrived.

mod backlog;
mod balancer;
mod broker;
mod circuit;
mod config;
mod failures;
mod message;
mod open_calls;
mod outbox;
mod redelivery;
mod router;
mod state;
mod strays;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::sync::Arc;

pub(crate) use backlog::{Poll, PollResult};
pub use broker::Counters;
pub use circuit::{Cause, CircuitState};
pub use config::Config;
pub(crate) use failures::{is_fault_of_request, is_not_primary};
pub(crate) use message::{Call, CallId, Delay, Message};
pub(crate) use open_calls::DrainState;
pub use outbox::OutboxStats;
pub(crate) use router::Router;
pub use state::Presence;
pub(crate) use state::{Input, State};

/// The time since the router was made.
pub(crate) type Time = std::time::Duration;

/// It is never used again for another broker.
pub(crate) type BrokerId = u64;

/// Names one run of a Redis server, under whichever address.
pub(crate) type RedisId = u64;

/// Why a message was not confirmed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// It was not written, so it is safe to send it again.
    NoBroker,
    /// It may still arrive.
    OutcomeUnknown,
}

/// What the owner of a router has to do, in this order. Each of the first six is one request.
#[derive(Debug)]
pub(crate) enum Action {
    Write(BrokerId, Vec<Rc<Message>>),
    /// Replies, which even a full broker has to take if their client keeps reading.
    Force(BrokerId, Vec<Rc<Message>>),
    Poll(BrokerId, Poll),
    /// Which of these delayed messages does it have?
    Search(BrokerId, Vec<Rc<Message>>),
    Ping(BrokerId),
    AskDrainState(BrokerId),
    /// These go on waiting, in the outbox. Their senders need not wait with them.
    Kept(Vec<Rc<Message>>),
    /// All brokers refuse these replies, which wait. If the brokers are full, only the end of a lease helps.
    Stalled {
        replies: Vec<Rc<Message>>,
        cause: String,
        is_full: bool,
    },
    /// So many bytes no longer wait for their first write.
    Dequeued(usize),
    Confirmed(BrokerId, Vec<Rc<Message>>),
    /// Calls that are over, so their senders need no error any more. And diverted replies that their clients have taken.
    Closed(Vec<Rc<Message>>),
    /// So many open calls are sent again, because the Redis at this endpoint is lost.
    Resent(Arc<str>, usize),
    Failed {
        messages: Vec<Rc<Message>>,
        failure: Failure,
        /// `None` if no broker could be tried.
        cause: Option<String>,
        broker: Option<BrokerId>,
    },
    StateChanged(BrokerId, State),
    CircuitOpened(BrokerId, Cause),
    CircuitClosed(BrokerId, Cause),
    /// This broker has been silent for `write_timeout`, and no other one works.
    AllHung(BrokerId),
    /// The outbox was full, and has forgotten so many messages.
    Forgotten(u64),
}

/// How a broker has answered its oldest request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// With the reply to LPUSH, or any number for a delayed message.
    Written(u64),
    /// A write got this error reply, so it surely did not happen.
    Refused(String),
    Polled(PollResult),
    Found(Vec<bool>),
    Drain(DrainState),
    Other,
}
