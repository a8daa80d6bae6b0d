//! Owns each message from the moment it is read until it is done or back in Redis.
//!
//! With leases, a pop does not delete a message. The pop moves the message to a key of its own: a *lease*.
//! Each consumer lists its leases in an *index*, and writes a *consumer heartbeat* to Redis every second. (That
//! heartbeat has nothing to do with the UDP heartbeats of brokers.) If the consumer heartbeat stops, another consumer
//! takes over the leases in that index. docs/protocol.md has the keys.
//!
//! | event | the message is | counts as a crash |
//! | --- | --- | --- |
//! | The handler has ended, and its reply is confirmed. `handlers.rs` has the exceptions | acknowledged | no |
//! | The process ends in order before the handler does | requeued | no |
//! | The handler ends after `destroy()`, without a reply | requeued | no |
//! | The event loop does not start the handler in time | requeued | no |
//! | The broker was away, or a drain has moved the lease | found in the index, and resumed | no |
//! | The consumer dies or exits with an error before `stop()`, or ends after an uncaught exception (`shutdown.rs`) | retried | yes |
//! | The handler exceeds `handlerTimeout`, or no broker takes its reply | retried | yes |
//! | The packet cannot be decoded | a dead letter | |
//!
//! To *requeue* is to put a message at the front of its queue. To *retry* is to count a crash first, which can mean a
//! backoff or a dead letter: `retry.lua` decides that, and has the delays. The caller of such a dead letter gets an
//! error. Each rule acts on one message, and no rule pauses a queue.
//!
//! A message without leases goes through the same states, but has no key in Redis. So `concurrency`,
//! `handlerTimeout`, duplicates and `stats()` have the same owner in each setting. The replies to an rpc client are
//! the exception: the table knows only the key of their batch (`tasks/reader/replies.rs`).
//!
//! The [`LeaseTable`] does no I/O, and gets the time as an argument. `tasks/lease_manager.rs` does its work in Redis.
//!
//! | file | what it has |
//! | --- | --- |
//! | `lease.rs` | the states of a lease |
//! | `table.rs` | the table, and what readers do to a lease |
//! | `handlers.rs` | what a handler and its reply do to a lease |
//! | `shutdown.rs` | what SIGTERM and the end of the process do to a lease |
//! | `timeouts.rs` | what the passing of time does to a lease |
//! | `steps.rs`, `outcomes.rs` | what has to be done on a broker, and what its answers mean |
//! | `commands.rs`, `*.lua` | those steps as commands of Redis |
//! | `indexes.rs`, `index_page.rs` | takeovers and audits, which read an index page by page |
//! | `limits.rs` | how large a page, a step and a round may be |
//! | `peers.rs` | which other consumers are dead |
//! | `duplicates.rs` | which messages this process has seen |
//! | `queue.rs` | the settings, the concurrency limit and the counters of a queue |
//! | `notice.rs` | the lines for the log |

mod commands;
mod duplicates;
mod handlers;
mod index_page;
mod indexes;
mod lease;
mod limits;
mod notice;
mod outcomes;
mod peers;
mod queue;
mod shutdown;
mod steps;
mod table;
#[cfg(test)]
mod tests;
mod timeouts;

use std::rc::Rc;
use std::sync::Arc;

#[cfg(test)]
pub(crate) use commands::SCRIPTS;
pub use lease::HandlerOutcome;
pub use limits::LeaseLimits;
pub(crate) use notice::Notice;
pub(crate) use outcomes::StepOutcome;
pub use queue::QueueStats;
pub(crate) use queue::{ConcurrencyLimiter, QueueSettings, Slot};
pub(crate) use steps::Step;
pub(crate) use table::{LeaseTable, Reservation};

/// The time since the table was made.
type Time = std::time::Duration;

/// A broker, as `host:port`. A broker that returns has the same endpoint, although the router has forgotten it.
type Endpoint = Arc<str>;

/// Numbers the leases of a table. The event loop knows a message by this number, too.
pub(crate) type LeaseId = u64;

/// What the owner of a table has to do.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum LeaseAction {
    /// [`LeaseTable::next_steps`] has work for this broker.
    Wake(Endpoint),
    /// The handler of this message has exceeded `handlerTimeout`.
    TimedOut(LeaseId),
    /// Something has happened to `count` messages of a queue.
    Log {
        queue: Rc<str>,
        notice: Notice,
        count: usize,
    },
}
