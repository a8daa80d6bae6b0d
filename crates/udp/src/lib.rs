//! Sends and receives broker announcements on a single background thread. The membership rules are
//! in [`imqueue_membership`].
//!
//! A [`Listener`] tracks the fleet on a port. It calls your *waker* when the fleet changes or there
//! is something to log, and you collect the updates with [`Listener::take`]. Heartbeats from known
//! brokers don't wake you, and a waker isn't called again until you've taken its updates. An
//! [`Announcer`] announces a broker until you stop it.
//!
//! ```
//! use imqueue_membership::{Announcement, Change};
//! use imqueue_udp::{Announcer, AnnouncerOptions, Listener, ListenerOptions};
//! use std::sync::{Arc, mpsc};
//! use std::time::Duration;
//!
//! let (wake, wakeups) = mpsc::channel();
//! let options = ListenerOptions { port: 63_999, ..Default::default() };
//! let listener = Listener::start(options, Arc::new(move || drop(wake.send(()))))?;
//!
//! let interval = Duration::from_secs(1);
//! let announcement = Announcement::new("imq", "id-1", "127.0.0.1", 6379, interval, None)?;
//! let destinations = vec!["127.255.255.255:63999".parse()?];
//! let options = AnnouncerOptions { announcement, destinations, interface: None, key_file: None };
//! let announcer = Announcer::start(options, Arc::new(|| ()))?;
//!
//! let added = loop {
//!     wakeups.recv()?;
//!     if let Some(change) = listener.take().changes.pop() {
//!         break change;
//!     }
//! };
//! assert!(matches!(added, Change::Added(server) if server.port == 6379));
//! announcer.stop(); // sends "down"
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # The network thread
//!
//! The thread starts with the first listener or announcer and exits with the last. It runs one task
//! per announcer and one per port. If a task panics, it logs the panic and resumes with its
//! existing state.

#![deny(unsafe_code)]
#![warn(clippy::missing_errors_doc)]

mod announce;
mod arrival;
mod clock;
mod error;
mod inbox;
mod interfaces;
mod key_file;
mod key_lines;
mod listen;
mod log;
mod loopback;
mod route;
mod thread;

pub use announce::{Announcer, AnnouncerOptions, AnnouncerStats, DEFAULT_PORT, Destination};
pub use error::{DestinationError, StartError};
pub use interfaces::{InterfaceAddress, interface_addresses};
pub use key_file::{KeyFile, KeyFileError};
pub use listen::{Batch, Listener, ListenerOptions, ListenerStats};
pub use log::{LogCode, LogRecord};
pub use loopback::is_relayed;
pub use route::source_address;
