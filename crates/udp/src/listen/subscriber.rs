//! The state that a port's task publishes to a listener.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use imqueue_membership::{Changes, FleetCounters};

use crate::inbox::{Inbox, LogQueue};

/// Cumulative counters for a [`Listener`](crate::Listener).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListenerStats {
    /// Datagrams received on the port, excluding echoes from our own relay.
    pub datagrams: u64,
    /// Failed attempts to read from the port.
    pub receive_errors: u64,
    /// Datagrams dropped by the kernel because the receive buffer was full. Only reported on Linux.
    pub kernel_drops: u64,
    /// Unicasts relayed to other processes on this host, including failed attempts.
    pub relayed: u64,
    /// Failed attempts to relay a unicast.
    pub relay_errors: u64,
    /// Our own relayed copies that came back to us and were ignored.
    pub relay_echoes: u64,
    /// Fleet counters, which only cover datagrams from the listener's network.
    pub fleet: FleetCounters,
    /// The source of the last malformed datagram.
    pub rejected_from: Option<SocketAddr>,
    /// Why heartbeats have been distrusted since one was last accepted, if any have.
    pub(super) distrust: Option<&'static str>,
}

/// State shared between a listener and its port's task.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) inbox: Inbox<Pending>,
    pub(super) status: Mutex<PortStatus>,
}

#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) changes: Changes,
    pub(super) log_records: LogQueue,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PortStatus {
    pub(super) address: Option<SocketAddr>,
    pub(super) stats: ListenerStats,
}

impl Subscriber {
    pub(super) fn status(&self) -> MutexGuard<'_, PortStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
