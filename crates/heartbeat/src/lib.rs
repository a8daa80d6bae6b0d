//! Sends heartbeats for one Redis server. Shared by the Redis modules and `imq-announcer`.
//!
//! - `announcer.rs` runs one announcer per address, all with the same broker ID.
//! - `health.rs` decides what to send in each Redis state.
//! - `drain.rs` defines the drain's keys, and recovery from a killed drain.
//! - `address.rs` picks the local addresses to announce.
//! - `selection.rs` implements `SELECTED_INTERFACES`.
//! - `settings.rs` parses the shared settings.

#![forbid(unsafe_code)]

mod address;
mod announcer;
pub mod drain;
mod health;
mod selection;
pub mod settings;

pub use address::{
    Address, AddressError, PortStatus, address_towards, address_towards_any, broadcast_addresses,
    port_status,
};
pub use announcer::{LogLine, RedisAnnouncer, broker_id};
pub use health::{HealthStatus, RESPONSE_TIMEOUT};
pub use selection::{InvalidPattern, Pattern, Selection};
