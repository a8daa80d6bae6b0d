//! Owns each message from the moment it's read until it's done or back in Redis.
//!
//! With leases, a pop moves the message to its own key, called a *lease*, instead of deleting it.
//! Each consumer lists its leases in an *index* and writes a *consumer heartbeat* to Redis every
//! second. (This is unrelated to the brokers' UDP heartbeats.) If the heartbeat stops, another
//! consumer takes over the leases in that index. See docs/protocol.md for the keys.
//!
//! | When | The message is | Counts as a failure |
//! | --- | --- | --- |
//! | The handler finishes and its reply is confirmed (see `handlers.rs` for exceptions) | Acknowledged | No |
//! | The process exits cleanly before the handler finishes | Requeued | No |
//! | The handler finishes after `destroy()` without replying | Requeued | No |
//! | The event loop doesn't start the handler in time | Requeued | No |
//! | The broker was unreachable, or a drain moved the lease | Found in the index and resumed | No |
//! | The consumer dies or exits with an error before `stop()`, or exits after an uncaught exception (see `shutdown.rs`) | Retried | Yes |
//! | A job's handler throws or rejects without rescheduling it, with `atLeastOnce` | Retried | Yes |
//! | The handler exceeds `handlerTimeout`, or no broker accepts its reply | Retried | Yes |
//! | The packet can't be decoded | Dead-lettered | |
//!
//! *Requeuing* puts a message at the front of its queue. *Retrying* counts a failure first, and
//! `retry.lua` may then delay the message or dead-letter it, in which case its caller gets an
//! error. Every rule applies to a single message, and none pauses a queue.
//!
//! Messages without leases go through the same states but have no key in Redis, so the same code
//! handles `concurrency`, `handlerTimeout`, duplicates and `stats()` in every mode. The exception
//! is rpc replies, for which the table only tracks one key per batch (`tasks/reader/replies.rs`).
//!
//! The [`LeaseTable`] does no I/O and never reads a clock. `tasks/lease_manager.rs` runs its Redis
//! commands.
//!
//! | File | Contents |
//! | --- | --- |
//! | `lease.rs` | Lease states |
//! | `table.rs` | The table, and transitions triggered by readers |
//! | `handlers.rs` | Transitions triggered by handlers and their replies |
//! | `shutdown.rs` | Transitions triggered by process exit |
//! | `timeouts.rs` | Time-based transitions |
//! | `steps.rs`, `results.rs` | Planning the steps to run on a broker, and applying their results |
//! | `commands.rs`, `*.lua` | The Redis commands for each step |
//! | `indexes.rs`, `index_page.rs` | Takeovers and audits, which read an index page by page |
//! | `limits.rs` | Size limits for pages, steps and rounds |
//! | `backoff.rs` | The schedules for retries |
//! | `failure_count.rs` | The key that counts a message's failures |
//! | `reason.rs` | Why a message became a dead letter |
//! | `peers.rs` | Dead consumer detection |
//! | `duplicates.rs` | Duplicate detection |
//! | `queue.rs` | Per-queue settings, concurrency limits and counters |
//! | `log.rs` | Log records |

mod backoff;
mod commands;
mod duplicates;
mod failure_count;
mod handlers;
mod index_page;
mod indexes;
mod lease;
mod limits;
mod log;
mod peers;
mod queue;
mod reason;
mod results;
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
pub(crate) use log::LogRecord;
pub use queue::QueueStats;
pub(crate) use queue::{ConcurrencyLimiter, QueueSettings, Slot};
pub use reason::ErrorJson;
pub(crate) use results::StepResult;
pub(crate) use steps::Step;
pub(crate) use table::{LeaseTable, Reservation};

/// The time elapsed since the table was created.
type Time = std::time::Duration;

/// A broker's `host:port`. Unlike its ID in the router, this stays the same if it comes back.
type Endpoint = Arc<str>;

/// A lease's number in its table, which also identifies the message to the event loop.
pub(crate) type LeaseId = u64;

/// Work for the table's owner to execute.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum LeaseAction {
    /// [`LeaseTable::next_steps`] has work for this broker.
    Wake(Endpoint),
    /// This message's handler exceeded `handlerTimeout`.
    TimedOut(LeaseId),
    /// A record to log, covering `count` messages from one queue.
    Log {
        queue: Rc<str>,
        record: LogRecord,
        count: usize,
    },
}
