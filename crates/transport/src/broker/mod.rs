//! A broker: what we know of its Redis, and the requests that wait for its replies.

pub(crate) mod commands;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::mem;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use imqueue_redis::ConnectionAddr;
use redis::Cmd;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::BrokerAddress;
use crate::connection::{Connection, MAX_LARGE_REPLIES};
use crate::delay::Timer;
use crate::login::{BrokerLogin, CredentialsProvider};
use crate::resolver::Resolver;
use crate::resp::Reply;
use crate::routing::BrokerId;

/// After this time, further bytes of one reply count as silence. Otherwise a peer whose reply never ends would hold
/// our writes for ever.
const MAX_REPLY_TIME: Duration = Duration::from_secs(30);

/// One broker. Its state is in the router.
pub(crate) struct Broker {
    pub(crate) id: BrokerId,
    pub(crate) endpoint: Arc<str>,
    pub(crate) resolver: Rc<Resolver>,
    /// The name in its certificate.
    pub(crate) server_name: RefCell<String>,
    pub(crate) uses_tls: Cell<bool>,
    pub(crate) login: Rc<BrokerLogin>,
    /// Where its last writer has led. All other connections go there, so that they reach the same Redis.
    pub(crate) address: Cell<Option<SocketAddr>>,
    /// Of the Redis of its last writer, if that tells it.
    pub(crate) run_id: RefCell<Option<String>>,
    /// Whether we use its Redis under another address.
    pub(crate) is_duplicate: Cell<bool>,
    /// The error reply to its last probe, on the writer or on a connection that was to become the writer.
    pub(crate) probe_refusal: RefCell<Option<String>>,
    /// When an ACL has refused its last write.
    pub(crate) denied_at: Cell<Option<Instant>>,
    pub(crate) last_error: RefCell<Option<String>>,
    /// Cancelled when its Redis is lost. The next Redis at this address gets a new one.
    pub(crate) life: RefCell<CancellationToken>,
    pub(crate) state_changed: Notify,
    /// Whether the last attempt to open a writer has failed.
    pub(crate) has_failed: Cell<bool>,
    pub(crate) writer: RefCell<Option<Writer>>,
    /// Its connections share these permits to read a large reply.
    pub(crate) large_replies: Arc<Semaphore>,
    /// For the delayed messages that we have sent, by queue.
    pub(crate) timers: RefCell<HashMap<Rc<str>, Rc<Timer>>>,
    /// Wakes its lease manager.
    pub(crate) has_lease_work: Notify,
    /// Each is dropped when the next round of the lease manager is done.
    pub(crate) lease_waiters: RefCell<Vec<oneshot::Sender<()>>>,
}

pub(crate) struct Writer {
    pub(crate) connection: Connection,
    /// In step with the requests that the router has for this broker.
    pub(crate) pending: VecDeque<Pending>,
    /// Those of the oldest request, so far.
    pub(crate) replies: Vec<Reply>,
    /// The sum of their sizes.
    pub(crate) reply_bytes: usize,
    /// When the first bytes of those replies were seen.
    pub(crate) replying_since: Option<Instant>,
    /// At the last check for progress: the bytes that were delivered, and received.
    pub(crate) seen: (u64, u64),
    pub(crate) waker: Waker,
}

pub(crate) struct Pending {
    pub(crate) commands: usize,
    /// Where its bytes begin and end in the stream.
    pub(crate) span: (u64, u64),
    pub(crate) purpose: Purpose,
}

pub(crate) enum Purpose {
    Write,
    Poll { asks_next_due: bool },
    Search,
    Ping,
    DrainState,
    Call(oneshot::Sender<Vec<Reply>>),
}

impl Broker {
    pub(crate) fn new(
        id: BrokerId,
        place: BrokerAddress,
        provider: Rc<CredentialsProvider>,
    ) -> Self {
        let endpoint = Arc::from(endpoint(&place));
        Self {
            id,
            uses_tls: Cell::new(place.uses_tls),
            login: BrokerLogin::new(Arc::clone(&endpoint), place.login, provider),
            endpoint,
            resolver: Resolver::new(place.host, place.port),
            server_name: RefCell::new(place.server_name),
            address: Cell::new(None),
            run_id: RefCell::default(),
            is_duplicate: Cell::new(false),
            probe_refusal: RefCell::default(),
            denied_at: Cell::new(None),
            last_error: RefCell::default(),
            life: RefCell::default(),
            state_changed: Notify::new(),
            has_failed: Cell::new(false),
            writer: RefCell::new(None),
            large_replies: Arc::new(Semaphore::new(MAX_LARGE_REPLIES)),
            timers: RefCell::default(),
            has_lease_work: Notify::new(),
            lease_waiters: RefCell::default(),
        }
    }

    pub(crate) fn note_error(&self, error: &str) {
        self.last_error.replace(Some(error.to_owned()));
    }

    /// Sends a request that the router knows of.
    pub(crate) fn request(&self, commands: &[Cmd], purpose: Purpose) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            let start = writer.connection.queued();
            commands.iter().for_each(|it| writer.connection.send(it));
            let span = (start, writer.connection.queued());
            writer.pending.push_back(Pending {
                commands: commands.len(),
                span,
                purpose,
            });
            writer.waker.wake_by_ref();
        }
    }

    /// Whether bytes of the oldest request have left, or bytes of its reply have come, since the last call.
    /// Later requests do not count: the kernel of a frozen Redis still takes them.
    pub(crate) fn has_progressed(&self) -> bool {
        let mut writer = self.writer.borrow_mut();
        let Some(Writer {
            connection,
            pending,
            seen,
            replying_since,
            ..
        }) = &mut *writer
        else {
            return false;
        };
        let Some(oldest) = pending.front() else {
            return false;
        };
        let before = mem::replace(seen, (connection.delivered(), connection.received));
        let is_replying = seen.1 > before.1
            && replying_since.get_or_insert_with(Instant::now).elapsed() < MAX_REPLY_TIME;
        seen.0.min(oldest.span.1) > before.0.max(oldest.span.0) || is_replying
    }

    /// Closes the writer. Returns how many of its requests have surely not reached Redis.
    pub(crate) fn disconnect(&self) -> usize {
        self.writer.take().map_or(
            0,
            |Writer {
                 connection,
                 pending,
                 ..
             }| {
                pending
                    .iter()
                    .filter(|it| it.span.0 >= connection.written)
                    .count()
            },
        )
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub(crate) fn endpoint(place: &BrokerAddress) -> String {
    ConnectionAddr::Tcp(place.host.clone(), place.port).to_string()
}
