//! Carries the messages of @imqueue services over a fleet of Redis brokers, on a thread of its own.
//!
//! A [`Transport`] takes [`Command`]s, and answers with [`Event`]s. It does not know where its brokers come
//! from: a source tells it by [`Command::Source`]. docs/protocol.md has the format in Redis.
//!
//! Each row uses only the rows below it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `handle.rs` | the side of the user, and the thread |
//! | `worker/` | executes the user's commands, and what the router decides |
//! | `tasks/` | what runs for each broker: the writer, readers, subscriptions, leases and delays |
//! | `calls.rs` | how tasks call a broker, and wait for it |
//! | `context.rs` | what the tasks share |
//! | `broker/`, `consumer.rs`, `delay.rs` | the state of a broker and of a consumer, and their commands |
//! | `leases/` | owns each message that was read: `safeDelivery`, `concurrency`, timeouts and duplicates. Its rules do no I/O |
//! | `connection.rs`, `login.rs`, `resp.rs`, `resolver.rs` | sockets, passwords and tokens, the replies of Redis, and names |
//! | `api.rs`, `mailbox.rs` | commands and events, and how they cross between the threads |
//! | `routing/` | decides which broker gets a message, and when a message is sent again. It does no I/O |
//! | `packet.rs`, `recent.rs` | the mark of a repeated request, the error for a dead letter, and a map with a limit |
//! | `scripts/`, `system/` | Lua scripts, and all that comes from the operating system |
//!
//! `simulation/` tests all of this together, under faults and in virtual time.

mod api;
mod broker;
mod calls;
mod connection;
mod consumer;
mod context;
mod delay;
mod handle;
mod leases;
mod login;
mod mailbox;
mod packet;
mod recent;
mod resolver;
mod resp;
mod routing;
mod scripts;
#[cfg(test)]
mod simulation;
mod system;
mod tasks;
mod worker;

pub use api::{
    BrokerAddress, BrokerState, BrokerStats, CallOptions, Command, ConsumerKind, Credentials,
    CredentialsQuery, Event, HeartbeatAge, Login, Outgoing, Publication, QueueOptions, Request,
    Settings, Stats,
};
pub use handle::Transport;
pub use leases::{HandlerEnd, QueueStats};
pub use packet::decompress_zstd;
pub use routing::{Cause, CircuitState, Config, Counters, Failure, OutboxStats, Presence};
