//! What a listener knows about one broker.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::keys::KeyId;
use crate::wire::{Datagram, HostPort, Transport};

/// A broker at an endpoint. The public fields come from the broker's first `up` for that endpoint.
///
/// A broker that restarts with another id, or that is removed and added again, gets a new `Server`.
/// Each heartbeat renews [`last_heard`](Self::last_heard) and [`source`](Self::source), which any
/// thread can read.
#[derive(Debug)]
pub struct Server {
    /// The broker's id.
    pub id: Arc<str>,
    /// The announcement name.
    pub name: Arc<str>,
    /// The host to connect to. An IPv6 address has no brackets.
    pub host: Arc<str>,
    /// The port to connect to.
    pub port: u16,
    /// How often the broker announces itself. Zero if the `up` had no interval.
    pub interval: Duration,
    /// Whether the port uses TLS, if the broker announced that.
    pub transport: Option<Transport>,
    last_up: Mutex<LastUp>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LastUp {
    pub(crate) at: Instant,
    pub(crate) source: SocketAddr,
    /// The key that signed the `up`. Set only if signatures are required.
    pub(crate) key: Option<KeyId>,
}

impl Server {
    pub(crate) fn new(up: &Datagram<'_>, last_up: LastUp) -> Self {
        Self {
            id: (*up.id).into(),
            name: (*up.name).into(),
            host: (*up.host).into(),
            port: up.port,
            interval: up.interval,
            transport: up.transport,
            last_up: Mutex::new(last_up),
        }
    }

    pub(crate) fn address(&self) -> HostPort {
        (Arc::clone(&self.host), self.port)
    }

    /// When the last `up` of this broker arrived.
    pub fn last_heard(&self) -> Instant {
        self.last_up().at
    }

    /// The address that the last `up` was sent from.
    pub fn source(&self) -> SocketAddr {
        self.last_up().source
    }

    /// The key that the last `up` was signed with, where signatures are required.
    pub fn key(&self) -> Option<KeyId> {
        self.last_up().key
    }

    /// Records that the last `up` has arrived again. The bytes are the same, so the key stays.
    pub(crate) fn repeat(&self, at: Instant, source: SocketAddr) {
        let mut last_up = self.last_up();
        (last_up.at, last_up.source) = (at, source);
    }

    pub(crate) fn renew(&self, last_up: LastUp) {
        *self.last_up() = last_up;
    }

    fn last_up(&self) -> MutexGuard<'_, LastUp> {
        // No code panics while holding the lock.
        self.last_up.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
