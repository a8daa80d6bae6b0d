//! A broker: what we know of its Redis, and how tasks call it and wait for it.

mod commands;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::io::{self};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use std::{mem, slice};

use backon::{BackoffBuilder, ExponentialBuilder};
use imqueue_redis::ConnectionAddr;
use redis::Cmd;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::BrokerAddress;
use crate::connection::{Connection, Target, args, command, even_if_full};
use crate::delay::Timer;
use crate::lease::Jobs;
use crate::resolver::Resolver;
use crate::resp::Reply;
use crate::routing::{BrokerId, State};
use crate::worker::Worker;

/// A new connection replaces a silent one only if that stays silent for this time after the new one works.
pub(crate) const REPLACEMENT_GRACE: Duration = Duration::from_millis(500);

/// Why a call has no replies.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallError {
    NotSent,
    /// Redis may have run it.
    Unknown,
}

/// The connections and tasks of one broker. Its state is in the router.
pub(crate) struct Broker {
    pub(crate) id: BrokerId,
    pub(crate) endpoint: Arc<str>,
    pub(crate) resolver: Rc<Resolver>,
    /// The name in its certificate.
    pub(crate) server_name: RefCell<String>,
    /// Where its last writer has led. All other connections go there, so that they reach the same Redis.
    pub(crate) address: Cell<Option<SocketAddr>>,
    /// Of the Redis of its last writer, if that tells it.
    pub(crate) run_id: RefCell<Option<String>>,
    /// Whether we use its Redis under another address.
    pub(crate) is_duplicate: Cell<bool>,
    /// The error reply to its last probe.
    pub(crate) probe_refusal: RefCell<Option<String>>,
    /// When an ACL has refused its last write.
    pub(crate) denied_at: Cell<Option<Instant>>,
    pub(crate) last_error: RefCell<Option<String>>,
    /// Cancelled when its Redis is lost. The next Redis at this address gets a new one.
    pub(crate) life: RefCell<CancellationToken>,
    pub(crate) state_changed: Notify,
    /// Whether the last attempt to open a writer has failed.
    has_failed: Cell<bool>,
    writer: RefCell<Option<Writer>>,
    /// For the delayed messages that we have sent, by queue.
    pub(crate) timers: RefCell<HashMap<Rc<str>, Rc<Timer>>>,
    /// The keeper of the leases on its Redis, from the first reader with `safeDelivery`.
    pub(crate) keeper: RefCell<Option<Jobs>>,
}

struct Writer {
    connection: Connection,
    /// In step with the requests that the router has for this broker.
    pending: VecDeque<Pending>,
    /// Those of the oldest request, so far.
    replies: Vec<Reply>,
    /// At the last check for progress: the bytes that were delivered, and received.
    seen: (u64, u64),
    waker: Waker,
}

struct Pending {
    commands: usize,
    /// Where its bytes begin and end in the stream.
    span: (u64, u64),
    purpose: Purpose,
}

pub(crate) enum Purpose {
    Write,
    Poll { asks_next_due: bool },
    Search,
    Ping,
    Call(oneshot::Sender<Vec<Reply>>),
}

impl Broker {
    pub(crate) fn new(id: BrokerId, place: BrokerAddress) -> Self {
        Self {
            id,
            endpoint: endpoint(&place).into(),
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
            timers: RefCell::default(),
            keeper: RefCell::default(),
        }
    }

    /// Opens another connection to the Redis of its writer, with the reply to its first command.
    pub(crate) async fn connect(
        &self,
        worker: &Worker,
        queue: &str,
        channel: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        let (address, server_name) = (self.address.get(), &self.server_name.borrow().clone());
        let target = Target {
            addresses: address.as_slice(),
            server_name,
            queue,
            channel,
        };
        // Boxed, so that the task that waits here stays small afterwards.
        Box::pin(Connection::open(target, &worker.settings, first)).await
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

    /// Sends commands at once, and waits for their replies. It has no timeout.
    pub(crate) fn call(
        &self,
        worker: &Worker,
        commands: &[Cmd],
    ) -> impl Future<Output = Result<Vec<Reply>, CallError>> + use<> {
        let has_writer = self.writer.borrow().is_some();
        let replies = has_writer.then(oneshot::channel).map(|(sender, receiver)| {
            let bytes = commands.iter().flat_map(args).map(<[u8]>::len);
            worker.route(|router, now| router.begin(self.id, bytes.sum(), now));
            self.request(commands, Purpose::Call(sender));
            receiver
        });
        async {
            replies
                .ok_or(CallError::NotSent)?
                .await
                .or(Err(CallError::Unknown))
        }
    }

    pub(crate) async fn call_one(
        &self,
        worker: &Worker,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        let mut replies = self.call(worker, slice::from_ref(command)).await?;
        replies.pop().ok_or(CallError::Unknown)
    }

    /// Runs a command that moves data of this list, even if Redis is full. It waits for a writer.
    pub(crate) async fn move_data(
        &self,
        worker: &Worker,
        list: &str,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        self.connected(worker).await;
        match self.call_one(worker, command).await? {
            reply if reply.is_out_of_memory() => {
                self.call_one(worker, &even_if_full(list, command)).await
            }
            reply => Ok(reply),
        }
    }

    /// Waits until it has a writer. Returns false if it is lost or gone instead.
    pub(crate) async fn connected(&self, worker: &Worker) -> bool {
        loop {
            match worker.state(self) {
                State::Connecting(_) => self.state_changed.notified().await,
                state => return state.is_connected(),
            }
        }
    }

    /// Waits until its writer has replied to this command, or until it is lost or gone.
    pub(crate) async fn replied(&self, worker: &Worker, command: &Cmd) {
        while self.connected(worker).await && self.call_one(worker, command).await.is_err() {}
    }

    /// Another connection to it that is still silent after this is broken.
    pub(crate) async fn replied_a_while_ago(&self, worker: &Worker) {
        self.replied(worker, &probe(worker)).await;
        sleep(REPLACEMENT_GRACE).await;
    }

    /// Waits for some work on this broker, but gives up if the broker is silent for `limit`, or cannot be
    /// reached.
    pub(crate) async fn unless_silent<T>(
        &self,
        worker: &Worker,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut work, mut connected_at) = (pin!(work), Instant::now());
        loop {
            if let Ok(result) = timeout(worker.settings.routing.tick_interval, &mut work).await {
                return Some(result);
            }
            if worker.state(self).is_connected() {
                connected_at = Instant::now();
            }
            if self.has_failed.get() || worker.silence(self).max(connected_at.elapsed()) > limit {
                return None;
            }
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
            ..
        }) = &mut *writer
        else {
            return false;
        };
        let Some(oldest) = pending.front() else {
            return false;
        };
        let before = mem::replace(seen, (connection.delivered(), connection.received));
        seen.0.min(oldest.span.1) > before.0.max(oldest.span.0) || seen.1 > before.1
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

/// A connection that has lasted so long is reopened without a delay.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The delays between attempts to connect: from 20 ms to 1 s. Jitter adds up to 100 %.
pub(crate) fn backoff() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(20))
        .with_max_delay(Duration::from_secs(1))
        .with_jitter()
        .without_max_times()
        .build()
}

/// `host:port`, with an IPv6 address in brackets.
pub(crate) fn endpoint(place: &BrokerAddress) -> String {
    ConnectionAddr::Tcp(place.host.clone(), place.port).to_string()
}

/// It writes nothing, since its key does not exist. But unlike PING, it waits during `CLIENT PAUSE WRITE`.
pub(crate) fn probe(worker: &Worker) -> Cmd {
    command(
        "LPUSHX",
        (format!("{}:probe", worker.settings.first_queue), ""),
    )
}
