//! Listening to the announcements of brokers.
//!
//! A datagram goes this way: `reader.rs` receives it, `port.rs` gives it to each `tracker.rs` and to
//! `relay.rs`, and the tracker tells its listeners what changed.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use imqueue_udp_core::{Change, Changes, FleetConfig, FleetCounters};
use tokio::sync::mpsc::{self, UnboundedSender, WeakUnboundedSender};

use crate::inbox::{Inbox, Notices, Waker};
use crate::key_file::KeyFile;
use crate::thread::Lease;
use crate::{DEFAULT_PORT, Notice, StartError};

use self::port::{Command, Port};

mod health;
mod neighbors;
mod port;
mod reader;
mod relay;
mod socket;
mod tracker;

pub(crate) use self::socket::Arrival;

/// What to listen to. Listeners of one process share a socket if they have the same port, and a
/// fleet if all their options are equal.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ListenerOptions {
    /// The UDP port, 63000 by default. With 0 the system chooses one, the same for all listeners
    /// of the process that ask for 0.
    pub port: u16,
    /// With 255.255.255.255 (the default) or 0.0.0.0, announcements from all networks count. With a
    /// directed broadcast address, such as 10.0.1.255, only those from that network count. The host need
    /// not have that network yet.
    pub address: Ipv4Addr,
    /// Whether to copy unicast announcements to the other processes of this host, since the system gives
    /// each unicast to only one process. True by default.
    pub relay: bool,
    /// Whether to leave unicasts to the other processes of this host, and to use their copies. For tools,
    /// on Linux only. False by default. Makes no difference while no other process listens.
    pub passive: bool,
    /// The options of the fleet.
    pub fleet: FleetConfig,
    /// The file with the keys of the fleet, for [`FleetConfig::signatures`].
    pub key_file: Option<PathBuf>,
}

impl Default for ListenerOptions {
    fn default() -> Self {
        Self {
            port: DEFAULT_PORT,
            address: Ipv4Addr::BROADCAST,
            relay: true,
            passive: false,
            fleet: FleetConfig::default(),
            key_file: None,
        }
    }
}

/// Follows the brokers of a fleet from its start until it is dropped.
///
/// If the socket fails, the listener reports it in a [`Notice`] and opens another one.
#[derive(Debug)]
pub struct Listener {
    subscriber: Arc<Subscriber>,
    port: UnboundedSender<Command>,
    // Dropped last, since it may wait for the port's task to end.
    _lease: Lease,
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
        let lease = Lease::take()?;
        let subscriber = Arc::new(Subscriber {
            inbox: Inbox::new(waker),
            status: Mutex::default(),
        });
        let port = subscribe(options, Arc::clone(&subscriber), &lease);
        Ok(Self {
            subscriber,
            port,
            _lease: lease,
        })
    }

    /// Takes everything since the last call. The waker is called again when there is more.
    pub fn take(&self) -> Batch {
        self.subscriber.inbox.take(|news| Batch {
            changes: news.changes.take(),
            notices: news.notices.take(),
        })
    }

    /// The address that the socket is bound to. `None` while the port is not bound.
    pub fn local_addr(&self) -> Option<SocketAddrV4> {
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
        self.port.send(Command::Unsubscribe(subscriber)).ok();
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

/// The counters of a [`Listener`]. They only grow.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListenerStats {
    /// Datagrams received on the port, without the copies that this listener sent itself.
    pub datagrams: u64,
    /// How many times receiving failed.
    pub receive_errors: u64,
    /// Datagrams that the system dropped because the socket's buffer was full. Only Linux reports them.
    pub kernel_drops: u64,
    /// Unicast datagrams that were copied to the other processes of this host, failures included.
    pub relayed: u64,
    /// How many times sending such a copy failed.
    pub relay_errors: u64,
    /// Copies that came back to the listener that had sent them, and were ignored.
    pub relay_echoes: u64,
    /// The counters of the fleet. They include only datagrams from the listener's network.
    pub fleet: FleetCounters,
    /// Who sent the last datagram that is not an announcement.
    pub rejected_from: Option<SocketAddr>,
}

/// What a listener and its port's task share.
#[derive(Debug)]
struct Subscriber {
    inbox: Inbox<News>,
    status: Mutex<Status>,
}

#[derive(Debug, Default)]
struct News {
    changes: Changes,
    notices: Notices,
}

#[derive(Clone, Copy, Debug, Default)]
struct Status {
    address: Option<SocketAddrV4>,
    stats: ListenerStats,
}

impl Subscriber {
    fn status(&self) -> MutexGuard<'_, Status> {
        lock(&self.status)
    }
}

/// The task of each port. Passive listeners of a port have a task of their own (`true`).
static PORTS: Mutex<BTreeMap<(u16, bool), WeakUnboundedSender<Command>>> =
    Mutex::new(BTreeMap::new());

/// Subscribes to the port's task. Starts the task if there is none. The task runs until all
/// senders that this returned are dropped.
fn subscribe(
    options: ListenerOptions,
    subscriber: Arc<Subscriber>,
    lease: &Lease,
) -> UnboundedSender<Command> {
    let is_passive = options.passive && cfg!(target_os = "linux");
    let key = (options.port, is_passive);
    let command = Command::Subscribe(options, subscriber);
    let mut ports = lock(&PORTS);
    if let Some(port) = ports.get(&key).and_then(WeakUnboundedSender::upgrade) {
        port.send(command).ok();
        return port;
    }
    let (port, commands) = mpsc::unbounded_channel();
    // Sent before the task starts, since its first step depends on the options.
    port.send(command).ok();
    lease.spawn(Port::new(key.0, is_passive, commands));
    ports.insert(key, port.downgrade());
    port
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No thread panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
