//! Listens for broker announcements.
//!
//! `reader.rs` receives datagrams, `original.rs` works out where they came from, and `port.rs`
//! passes them to each tracker (`tracker.rs`) and the relay (`relay.rs`). A tracker maintains one
//! fleet and reports changes to its listeners.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use imqueue_common::Waker;
use imqueue_membership::Change;
use tokio::sync::mpsc::{self, UnboundedSender, WeakUnboundedSender};

use crate::inbox::Inbox;
use crate::key_file::KeyFile;
use crate::thread::RuntimeGuard;
use crate::{LogRecord, StartError};

use self::port::{Port, PortCommand};
use self::subscriber::Subscriber;

pub use self::options::ListenerOptions;
pub use self::subscriber::ListenerStats;

mod causes;
mod diagnostics;
mod echoes;
mod neighbors;
mod options;
mod original;
mod port;
mod reader;
mod receive;
mod relay;
mod socket;
mod subscriber;
mod tracker;

/// Tracks a fleet's brokers until it's dropped.
///
/// If the socket fails, the listener emits a [`LogRecord`] and opens a new one.
#[derive(Debug)]
pub struct Listener {
    subscriber: Arc<Subscriber>,
    port: UnboundedSender<PortCommand>,
    // Dropped last, because the guard may wait for the port's task to exit.
    _guard: RuntimeGuard,
}

impl Listener {
    /// Starts listening.
    ///
    /// If a listener with the same options already exists, its brokers are reported as the first
    /// changes. The port is bound in the background, and `listening` is logged on success.
    ///
    /// # Errors
    ///
    /// Fails if the key file is unusable or the network thread can't be started.
    pub fn start(options: ListenerOptions, waker: Waker) -> Result<Self, StartError> {
        if let Some(path) = &options.key_file {
            KeyFile::check(path)?;
        }
        let guard = RuntimeGuard::acquire()?;
        let subscriber = Arc::new(Subscriber {
            inbox: Inbox::new(waker),
            status: Mutex::default(),
        });
        let port = subscribe(options, Arc::clone(&subscriber), &guard);
        Ok(Self {
            subscriber,
            port,
            _guard: guard,
        })
    }

    /// Takes the pending changes and log records, and rearms the waker.
    pub fn take(&self) -> Batch {
        self.subscriber.inbox.take(|pending| Batch {
            changes: pending.changes.take(),
            log_records: pending.log_records.take(),
        })
    }

    /// Returns the IPv4 socket's local address, or `None` if the port isn't bound.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.subscriber.status().address
    }

    /// Returns a snapshot of the counters. Port counters are shared by all listeners on the port,
    /// and fleet counters by all listeners with the same options.
    pub fn stats(&self) -> ListenerStats {
        self.subscriber.status().stats
    }

    /// Returns the most likely reason why no broker is announced, for a caller that has none.
    ///
    /// If one ever was, or the caller also `has_list`, heartbeats may not be the problem, so this
    /// only reports those that weren't trusted.
    pub fn why_no_brokers(&self, has_list: bool) -> Option<&'static str> {
        let stats = self.stats();
        if has_list || stats.fleet.added > 0 {
            stats.distrust
        } else if self.local_addr().is_none() {
            Some(causes::NOT_LISTENING)
        } else {
            Some(causes::of_no_brokers(&stats))
        }
    }
}

impl Drop for Listener {
    /// The waker is never called after this returns. If this is the network thread's last user, it
    /// also waits for the thread to exit.
    fn drop(&mut self) {
        self.subscriber.inbox.close();
        let subscriber = Arc::clone(&self.subscriber);
        self.port.send(PortCommand::Unsubscribe(subscriber)).ok();
    }
}

/// The updates since the last call to [`Listener::take`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Batch {
    /// Changes to the fleet: removals first, then updates, then additions.
    pub changes: Vec<Change>,
    /// Pending log records, at most one per code.
    pub log_records: Vec<LogRecord>,
}

/// Each port's task, keyed by `(port, is_passive)`. Passive listeners get a separate task.
static PORTS: Mutex<BTreeMap<(u16, bool), WeakUnboundedSender<PortCommand>>> =
    Mutex::new(BTreeMap::new());

/// Subscribes to the port's task, starting it if necessary. Returns a command sender, which keeps
/// the task running until it's dropped.
fn subscribe(
    options: ListenerOptions,
    subscriber: Arc<Subscriber>,
    guard: &RuntimeGuard,
) -> UnboundedSender<PortCommand> {
    let is_passive = options.passive && cfg!(target_os = "linux");
    let key = (options.port, is_passive);
    let command = PortCommand::Subscribe(options, subscriber);
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(port) = ports.get(&key).and_then(WeakUnboundedSender::upgrade) {
        port.send(command).ok();
        return port;
    }
    let (port, commands) = mpsc::unbounded_channel();
    // Queue the command before spawning, because the task's first step depends on the options.
    port.send(command).ok();
    guard.spawn(Port::new(key.0, is_passive, commands));
    ports.insert(key, port.downgrade());
    port
}
