//! Encodes and decodes UDP announcements, and uses them to track which brokers exist.
//!
//! There are no sockets, threads, clocks or logging here. Bytes and times are passed in as
//! arguments, so a test can simulate a day in milliseconds. See `docs/protocol.md` for the wire
//! format and the fleet rules.
//!
//! - A listener feeds datagrams to a [`Fleet`], which emits [`Event`]s. [`Changes`] coalesces them
//!   for a subscriber that only reads occasionally.
//! - An announcer sends an [`Announcement`].
//! - A [`Throttle`] limits how often a log line repeats.
//!
//! ```
//! use imqueue_membership::{Event, Fleet, FleetConfig};
//! use std::net::SocketAddr;
//! use std::time::{Duration, Instant};
//!
//! let mut fleet = Fleet::new(FleetConfig::default());
//! let mut events = Vec::new();
//! let now = Instant::now();
//!
//! let up = b"imq-broker\tid-1\tup\t10.0.4.12:6379\t1";
//! let source: SocketAddr = "10.0.4.12:49152".parse()?;
//! fleet.handle_datagram(now, up, source, &mut events);
//! assert!(matches!(&events[..], [Event::Added(server)] if server.port == 6379));
//!
//! // With no more heartbeats, the broker times out after its interval + 5 s + 1 ms.
//! let deadline = fleet.poll_timeout().expect("there is a broker");
//! assert_eq!(deadline, now + Duration::from_millis(6001));
//! fleet.handle_timeout(deadline, &mut events);
//! assert!(matches!(&events[..], [_, Event::Removed(..)]));
//! # Ok::<(), std::net::AddrParseError>(())
//! ```

#![forbid(unsafe_code)]
#![warn(clippy::missing_errors_doc)]

mod announcement;
mod changes;
mod config;
mod counters;
mod error;
mod event;
mod fleet;
mod keys;
mod outcome;
mod server;
mod throttle;
mod trust;
mod wire;

pub use announcement::Announcement;
pub use changes::{Change, Changes};
pub use config::{FleetConfig, Signatures};
pub use counters::FleetCounters;
pub use error::{AnnouncementError, ParseError};
pub use event::{Event, RemovalReason};
pub use fleet::{Fleet, TOMBSTONE_TTL};
pub use keys::{AuthError, KeyError, KeyId, Keys};
pub use outcome::{IgnoreReason, Outcome};
pub use server::Server;
pub use throttle::Throttle;
pub use trust::{Origin, is_loopback_host};
pub use wire::{Datagram, DatagramKind, MAX_INTERVAL, Scheme, join_host_port, trim_end};
