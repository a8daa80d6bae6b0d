//! Receives and sends the announcements of brokers, on one background thread of the process. The
//! rules of the fleet are in [`imqueue_membership`].
//!
//! A [`Listener`] follows the fleet on a port. The listener calls your *waker* when the fleet has changed, or when
//! there is a line for the log. Then call [`Listener::take`] to get the news. Heartbeats of known brokers do not call
//! the waker. An [`Announcer`] announces a broker until you stop the announcer.
//!
//! ```
//! use imqueue_membership::{Announcement, Change};
//! use imqueue_udp_net::{Announcer, AnnouncerOptions, Listener, ListenerOptions};
//! use std::sync::{Arc, mpsc};
//! use std::time::Duration;
//!
//! let (news, wait) = mpsc::channel();
//! let options = ListenerOptions { port: 63_999, ..Default::default() };
//! let listener = Listener::start(options, Arc::new(move || drop(news.send(()))))?;
//!
//! let interval = Duration::from_secs(1);
//! let announcement = Announcement::new("imq", "id-1", "127.0.0.1", 6379, interval, None)?;
//! let destinations = vec!["127.255.255.255:63999".parse()?];
//! let options = AnnouncerOptions { announcement, destinations, interface: None, key_file: None };
//! let announcer = Announcer::start(options, Arc::new(|| ()))?;
//!
//! let added = loop {
//!     wait.recv()?;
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
//! The thread starts with the first listener or announcer, and ends with the last. The thread runs one task for each
//! announcer, and one task for each port. If a task panics, its users get a notice, and the task continues with the
//! state that it had.

#![deny(unsafe_code)]
#![warn(clippy::missing_errors_doc)]

mod announce;
mod arrival;
mod clock;
mod error;
mod inbox;
mod interfaces;
mod key_file;
mod listen;
mod loopback;
mod notice;
mod thread;

pub use announce::{Announcer, AnnouncerOptions, AnnouncerStats, DEFAULT_PORT, Destination};
pub use clock::unix_millis;
pub use error::{DestinationError, StartError};
pub use inbox::Waker;
pub use interfaces::{InterfaceAddress, interface_addresses};
pub use key_file::{KeyFile, KeyFileError};
pub use listen::{Batch, Listener, ListenerOptions, ListenerStats};
pub use loopback::is_relayed;
pub use notice::{Level, Notice, NoticeCode};
pub use thread::{panic_text, spawn_without_signals};
