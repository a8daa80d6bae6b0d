//! The I/O side of a broker: its address, credentials, writer connection and pending requests.

pub(crate) mod commands;
pub(crate) mod copy_method;
pub(crate) mod delay;
pub(crate) mod replication;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use imqueue_redis::ConnectionAddr;
use redis::Cmd;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use self::writer::Pending;
pub(crate) use self::writer::{Purpose, Writer};
use crate::BrokerAddress;
use crate::broker::delay::Timer;
use crate::broker::replication::Replication;
use crate::client::connection::Connection;
use crate::client::credentials::{Authenticator, CredentialsProvider};
use crate::client::resolver::Resolver;
use crate::routing::BrokerId;

/// A broker as the tasks see it. Its connection state and health are in the router's
/// `BrokerRecord`.
pub(crate) struct Broker {
    pub(crate) id: BrokerId,
    pub(crate) endpoint: Arc<str>,
    pub(crate) resolver: Rc<Resolver>,
    /// The name to verify the broker's certificate against.
    pub(crate) server_name: RefCell<String>,
    pub(crate) uses_tls: Cell<bool>,
    pub(crate) authenticator: Rc<Authenticator>,
    /// The address that the writer last connected to. Every other connection uses it too, so that
    /// they all reach the same Redis.
    pub(crate) address: Cell<Option<SocketAddr>>,
    /// The `run_id` of the Redis that the writer last connected to. `None` if an ACL forbids INFO.
    pub(crate) run_id: RefCell<Option<String>>,
    /// Whether that Redis is a writable replica.
    pub(crate) writes_to_replica: Cell<bool>,
    /// That Redis's replication state when we last asked.
    pub(crate) replication: RefCell<Replication>,
    pub(crate) replication_asked_at: Cell<Instant>,
    /// Tells the writer to reconnect, because its Redis is a replica and there may be a primary.
    pub(crate) leave_replica: Notify,
    /// Whether we're already using the same Redis under a different address.
    pub(crate) is_duplicate: Cell<bool>,
    /// Whether the source has reported that this broker is leaving the fleet.
    pub(crate) has_left: Cell<bool>,
    /// The error from the last probe, whether it ran on the writer or on a candidate connection.
    pub(crate) probe_rejection: RefCell<Option<String>>,
    /// When the last write was denied by an ACL, if it was.
    pub(crate) denied_at: Cell<Option<Instant>>,
    pub(crate) last_error: RefCell<Option<String>>,
    /// Canceled when the Redis is lost, which stops this broker's tasks. The next Redis at this
    /// address gets a new token.
    pub(crate) redis_lost: RefCell<CancellationToken>,
    pub(crate) state_changed: Notify,
    /// Whether there's no point in waiting for a writer, because the last attempt to connect failed
    /// or this broker is a duplicate on standby.
    pub(crate) has_failed: Cell<bool>,
    pub(crate) writer: RefCell<Option<Writer>>,
    /// Counts the in-flight pops without a lease, so that a shutdown can warn about them. Those on
    /// reply queues don't count, since their clients shut down along with the transport.
    pub(crate) unleased_pops: TaskTracker,
    /// Timers for the delayed messages that we sent to this broker, by queue.
    pub(crate) timers: RefCell<HashMap<Rc<str>, Rc<Timer>>>,
    /// Wakes this broker's lease manager.
    pub(crate) has_lease_work: Notify,
    /// Callers waiting for the lease manager, which drops these senders once it runs out of steps.
    pub(crate) lease_waiters: RefCell<Vec<oneshot::Sender<()>>>,
}

impl Broker {
    pub(crate) fn new(
        id: BrokerId,
        address: BrokerAddress,
        provider: Rc<CredentialsProvider>,
    ) -> Self {
        let endpoint = Arc::from(endpoint(&address));
        Self {
            id,
            uses_tls: Cell::new(address.uses_tls),
            authenticator: Authenticator::new(Arc::clone(&endpoint), address.auth, provider),
            endpoint,
            resolver: Resolver::new(address.host, address.port),
            server_name: RefCell::new(address.server_name),
            address: Cell::new(None),
            run_id: RefCell::default(),
            writes_to_replica: Cell::new(false),
            replication: RefCell::default(),
            replication_asked_at: Cell::new(Instant::now()),
            leave_replica: Notify::new(),
            has_left: Cell::new(false),
            is_duplicate: Cell::new(false),
            probe_rejection: RefCell::default(),
            denied_at: Cell::new(None),
            last_error: RefCell::default(),
            redis_lost: RefCell::default(),
            state_changed: Notify::new(),
            has_failed: Cell::new(false),
            writer: RefCell::new(None),
            unleased_pops: TaskTracker::new(),
            timers: RefCell::default(),
            has_lease_work: Notify::new(),
            lease_waiters: RefCell::default(),
        }
    }

    pub(crate) fn record_error(&self, error: &str) {
        self.last_error.replace(Some(error.to_owned()));
    }

    /// Sends a request on the writer. It must already be in the router's list.
    pub(crate) fn request(&self, commands: &[Cmd], purpose: Purpose) {
        let send = |connection: &mut Connection| {
            commands.iter().for_each(|command| connection.send(command))
        };
        self.request_with(commands.len(), purpose, send);
    }

    /// Like [`request`](Self::request), for one command that's given as its arguments.
    pub(crate) fn request_args(&self, args: &[&[u8]], purpose: Purpose) {
        self.request_with(1, purpose, |connection| connection.send_args(args));
    }

    /// Like [`request`](Self::request), but `send` writes the commands, and `commands` is their
    /// count.
    fn request_with(&self, commands: usize, purpose: Purpose, send: impl FnOnce(&mut Connection)) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            let start = writer.connection.queued();
            send(&mut writer.connection);
            let span = start..writer.connection.queued();
            writer.pending.push_back(Pending {
                commands,
                span,
                purpose,
            });
            writer.waker.wake_by_ref();
        }
    }

    /// Marks the last request as one that has the only copy of a message or event.
    pub(crate) fn mark_only_copy(&self) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            writer.only_copies_end = writer.connection.queued();
        }
    }

    pub(crate) fn has_progressed(&self) -> bool {
        let mut writer = self.writer.borrow_mut();
        writer.as_mut().is_some_and(Writer::has_progressed)
    }

    /// Stops using the writer. Dropping it closes the connection.
    pub(crate) fn take_writer(&self, reason: &str) -> Option<Writer> {
        let mut writer = self.writer.take()?;
        debug!(broker = %self.endpoint, role = %"writer", reason, "connection closed");
        // The broker may be banned while this connection finishes.
        writer.connection.stop_renewing_credentials();
        Some(writer)
    }
}

/// Formats an address as `host:port`, with brackets around IPv6 addresses.
pub(crate) fn endpoint(address: &BrokerAddress) -> String {
    ConnectionAddr::Tcp(address.host.clone(), address.port).to_string()
}
