//! Listening to the announcements of brokers.
//!
//! A datagram goes this way: `reader.rs` receives it, `port.rs` gives it to each `tracker.rs` and to
//! `relay.rs`, and the tracker tells its listeners what changed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use imqueue_membership::Change;
use tokio::sync::mpsc::{self, UnboundedSender, WeakUnboundedSender};

use crate::inbox::{Inbox, Waker};
use crate::key_file::KeyFile;
use crate::thread::RuntimeGuard;
use crate::{Notice, StartError};

use self::port::{Port, PortCommand};
use self::subscriber::Subscriber;

pub use self::options::ListenerOptions;
pub use self::subscriber::ListenerStats;

mod diagnostics;
mod neighbors;
mod options;
mod port;
mod reader;
mod receive;
mod relay;
mod socket;
mod subscriber;
mod tracker;

/// Follows the brokers of a fleet from its start until it is dropped.
///
/// If the socket fails, the listener reports it in a [`Notice`] and opens another one.
#[derive(Debug)]
pub struct Listener {
    subscriber: Arc<Subscriber>,
    port: UnboundedSender<PortCommand>,
    // Dropped last, since it may wait for the port's task to end.
    _guard: RuntimeGuard,
}

impl Listener {
    /// Starts to listen.
    ///
    /// If another listener has equal options, the brokers that it knows are the first changes. The
    /// port is not bound yet when this returns. The notice `listening` says when it is.
    ///
    /// # Errors
    ///
    /// The network thread could not be started, or the key file cannot be used.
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

    /// Takes everything since the last call. The waker is called again when there is more.
    pub fn take(&self) -> Batch {
        self.subscriber.inbox.take(|pending| Batch {
            changes: pending.changes.take(),
            notices: pending.notices.take(),
        })
    }

    /// The address that the IPv4 socket is bound to. `None` while the port is not bound.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.subscriber.status().address
    }

    /// The counters. Listeners on one port share the counters of the port, and those with equal options
    /// also the counters of the fleet.
    pub fn stats(&self) -> ListenerStats {
        self.subscriber.status().stats
    }
}

impl Drop for Listener {
    /// When this returns, the waker is not called any more. The last user of the network thread
    /// waits for it to end.
    fn drop(&mut self) {
        self.subscriber.inbox.close();
        let subscriber = Arc::clone(&self.subscriber);
        self.port.send(PortCommand::Unsubscribe(subscriber)).ok();
    }
}

/// What is new since the last [`Listener::take`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Batch {
    /// How the fleet has changed: removes, then updates, then adds.
    pub changes: Vec<Change>,
    /// Lines for the log, at most one of each code.
    pub notices: Vec<Notice>,
}

/// The task of each port. Passive listeners of a port have a task of their own (`true`).
static PORTS: Mutex<BTreeMap<(u16, bool), WeakUnboundedSender<PortCommand>>> =
    Mutex::new(BTreeMap::new());

/// Subscribes to the port's task. Starts the task if there is none. The task runs until all
/// senders that this returned are dropped.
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
    // Sent before the task starts, since its first step depends on the options.
    port.send(command).ok();
    guard.spawn(Port::new(key.0, is_passive, commands));
    ports.insert(key, port.downgrade());
    port
}
