//! Sends the heartbeats of one Redis. The Redis modules and `imq-announcer` share this crate.
//!
//! - `announcer.rs`: an announcer for each address of one Redis, and their common id;
//! - `health.rs`: which heartbeat is sent for each state of a Redis;
//! - `drain.rs`: the keys of a drain, and the recovery after a drain was killed;
//! - `address.rs`: which addresses of this host to announce, and whether a program listens there;
//! - `selection.rs`: `SELECTED_INTERFACES`;
//! - `settings.rs`: reads the other settings.

#![forbid(unsafe_code)]

mod address;
mod announcer;
pub mod drain;
mod health;
mod selection;
pub mod settings;

pub use address::{
    Address, AddressError, address_towards, broadcast_addresses, is_listened_on, source,
};
pub use announcer::{LogLine, RedisAnnouncer, broker_id};
pub use health::{HealthStatus, RESPONSE_TIMEOUT};
pub use selection::{NoPattern, Pattern, Selection};
