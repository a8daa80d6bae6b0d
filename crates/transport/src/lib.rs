//! Carries the messages of @imqueue services over a fleet of Redis brokers, on a thread of its own.
//!
//! A [`Transport`] takes [`Command`]s, and answers with [`Event`]s. It does not know where its brokers come
//! from: a source tells it by [`Command::Source`]. docs/protocol.md has the format in Redis.
//!
//! | file | what it does |
//! | --- | --- |
//! | `api.rs`, `handle.rs` | commands and events, and how they cross between the threads |
//! | `worker/` | executes the commands, and what the router decides |
//! | `routing/` | decides which broker gets a message, without I/O |
//! | `broker/` | a broker, and the one connection to it that all queues write to |
//! | `reader.rs`, `pubsub.rs` | the connections of one queue: messages, and events |
//! | `delivery.rs`, `gate.rs`, `running.rs` | a message from its read to the end of its handlers |
//! | `lease.rs`, `keeper.rs` | `safeDelivery` |
//! | `delay.rs`, `sweep.rs` | delayed messages, and what other processes have left |
//! | `listed.rs`, `resolver.rs`, `readiness.rs` | names and DNS; whether a service can work |
//! | `connection.rs`, `resp.rs` | sockets, login, and the replies of Redis |

mod api;
mod broker;
mod connection;
mod consumer;
mod delay;
mod delivery;
mod gate;
mod handle;
mod keeper;
mod lease;
mod listed;
mod pubsub;
mod reader;
mod readiness;
mod resolver;
mod resp;
mod routing;
mod running;
mod sweep;
mod worker;

use std::io::{self, Read};

pub use api::{
    BrokerAddress, BrokerState, BrokerStats, Command, ConsumerKind, Event, Outgoing, Publication,
    QueueOptions, Request, Settings, Stats,
};
pub use handle::Transport;
pub use routing::{Cause, CircuitState, Config, Counters, Failure, OutboxStats, Presence};

/// Decompresses a zstd frame (RFC 8878). Node.js can do that only from version 22.15.
///
/// # Errors
///
/// The frame is malformed, or its content is longer than the 512 MB that Redis allows for a message.
pub fn decompress_zstd(frame: &[u8]) -> io::Result<Vec<u8>> {
    let decoder = ruzstd::decoding::StreamingDecoder::new(frame).map_err(io::Error::other)?;
    let mut content = Vec::new();
    let limit = resp::MAX_BULK_BYTES as u64;
    match decoder.take(limit).read_to_end(&mut content)? as u64 {
        length if length < limit => Ok(content),
        _ => Err(io::Error::other("the content is too long")),
    }
}
