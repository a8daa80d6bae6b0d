//! Delivers @imqueue messages over a fleet of Redis brokers, on a dedicated thread.
//!
//! A [`Transport`] accepts [`Command`]s and emits [`Notification`]s. It doesn't discover brokers
//! itself: a *source* (heartbeats, a list or DNS) reports them through [`Command::SetBroker`]. See
//! docs/concepts.md for terminology, docs/architecture.md for a message's path through the code,
//! and docs/protocol.md for the Redis format.
//!
//! # Layout
//!
//! Each layer only calls the ones below it, although plain types such as `LeaseId` and `Time` are
//! shared freely.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `handle.rs` | The public [`Transport`] handle, which runs on the user's thread |
//! | `worker/` | The main loops, which execute the user's commands and the router's actions |
//! | `tasks/` | Network I/O: writers, readers, subscriptions, lease commands and timers |
//! | `context.rs`, `log.rs` | State shared by all tasks, and the user's log |
//! | `receiver.rs`, `broker/` | Per-receiver and per-broker state, and the commands sent for the router |
//! | `admission.rs`, `start_timeout.rs` | How many messages may start, and how long they wait for a blocked event loop |
//! | `leases/` | Owns each message once it's read: leases, `concurrency`, timeouts and duplicates. Does no I/O |
//! | `events/` | Numbers events, drops their extra copies and keeps them in order. Does no I/O |
//! | `client/` | A minimal Redis client: connections, credentials, replies and DNS |
//! | `api/` | Commands, notifications, log codes and the mailbox between the two threads |
//! | `routing/` | Picks a broker for each message, and decides when to redeliver it. Does no I/O |
//! | `packet.rs` | Redelivery markers, message IDs and error replies for dead letters |
//! | `scripts/`, `system/`, `recent_map.rs` | Lua scripts, the interface to the OS, and a bounded map |
//!
//! `simulation/` tests all of this together, with injected faults and in virtual time.
//!
//! # Terms
//!
//! *Core* is `@imqueue/core`, and a *stock service* uses core without this package. *Core's ACL* is
//! the one that @imqueue published for core 3.5, and the least that we need (docs/acl.md). A *drain*
//! moves one broker's messages to the others.
//!
//! As in the docs, a *consumer* is a process that reads a queue, a *call* is an rpc call, and an
//! *event* is a pub/sub message. Within a process, a *receiver* is either one queue's reader or one
//! channel's subscriber.
//!
//! # Retry delays
//!
//! | What's retried | Where the delay is set |
//! | --- | --- |
//! | A message whose handler failed or whose consumer crashed | `leases/backoff.rs` |
//! | A connection, or a round of lease commands | `Backoff` in `tasks/broker_io.rs` |
//! | A lost broker | `worker/sources.rs`: its next heartbeat, or `LISTED_RETRY_DELAY` |
//! | A broker with an open circuit | `open_for` in `routing/config.rs` |
//! | A write that one broker rejected | No delay, since it goes to another broker. `retry_after` applies if a replica rejects it twice |
//! | A reply or redelivery that every broker rejected | `retry_after` in `routing/config.rs` |
//! | A hung or disconnected broker's messages, with `atLeastOnce` | `hung_after` and `reconnect_within` in `routing/config.rs` |
//! | A lost broker's in-flight calls, with `atLeastOnce` | `resend_after` in `routing/config.rs` |
//! | A job that every broker rejected, with `atLeastOnce` | `retry_after` in `routing/config.rs` |
//! | An unverified delayed message, with `atLeastOnce` | `search_after` in `routing/config.rs` |
//! | A rejected pop | `REJECTED_POP_DELAY` in `tasks/reader/mod.rs` |
//! | A requeue without leases, or the restore of a lost batch | `RETRY_DELAY` in `tasks/put_back.rs` |
//! | A rejected lease command | `REPEAT_INTERVAL` in `leases/results.rs`, or `renewal_interval` in `leases/table.rs` for renewals |
//! | A task that panicked | `RESTART_DELAY` in `tasks/supervisor.rs` |
//! | A token renewal | `renewal_delay` in `client/credentials.rs` |
//! | A `dns+` lookup | `lib/discovery/broker-list.js` |
//! | A broker that core failed to add | The reconcile timer in `lib/manager.js` |
//!
//! # The debug log
//!
//! Every retry, and every change to a broker, connection or lease, is logged with
//! `tracing::debug!`, and written out by the addon's `src/debug_log.rs`. Never include packets,
//! payloads or credentials. Log error messages as plain string fields, so that control characters
//! are escaped.

mod admission;
mod api;
mod broker;
mod client;
mod context;
mod events;
mod handle;
mod leases;
mod log;
mod packet;
mod receiver;
mod recent_map;
mod routing;
mod scripts;
#[cfg(test)]
mod simulation;
mod start_timeout;
mod system;
mod tasks;
mod worker;

pub use api::log_code::LogCode;
pub use api::{
    Auth, BrokerAddress, BrokerState, BrokerStats, CallOptions, Command, Credentials,
    CredentialsQuery, Dispatch, HeartbeatAge, LogCause, Notification, Outgoing, Publication,
    QueueOptions, ReceiverKind, Request, Settings, Stats,
};
pub use handle::Transport;
pub use leases::{ErrorJson, HandlerOutcome, LeaseLimits, QueueStats};
pub use packet::decompress_zstd;
pub use routing::{
    BrokerCounters, CircuitCause, CircuitState, Failure, Membership, OutboxStats, RoutingConfig,
    Tracking,
};
