//! Helpers for opening connections to a broker, sending commands on its writer and awaiting
//! replies.
//!
//! The *writer* is a single connection per broker, shared by all queues. Readers, subscribers and
//! leases get their own connections, because their commands either block or can't wait behind a
//! large message.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use std::{io, slice};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use imqueue_redis::RedisErrorKind;
use imqueue_redis::keys::{OUTBOX_WRITER, scratch_key};
use redis::{Cmd, cmd};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::broker::replication::Replication;
use crate::broker::{Broker, Purpose};
use crate::client::connection::{
    Connection, HANDSHAKE_TIMEOUT, Target, args, command, describe, even_if_full, within,
};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::routing::{BrokerId, ConnectionState, Router, Time, is_not_primary};
use crate::system::random;
use crate::{Auth, LogCause, Membership};

/// How much longer a silent connection gets once another one to the same broker has worked. The
/// broker may have just woken up, with the old reply still on its way.
pub(crate) const REPLACEMENT_GRACE: Duration = Duration::from_millis(500);

/// How long we keep a connection that we no longer use, if it may have a message's only copy. It
/// outlasts two of TCP's longest pauses between retransmissions.
pub(crate) const OLD_CONNECTION_TIME: Duration = Duration::from_secs(300);

/// Adds a request of some size to the router's list. It's [`Router::begin`] or one like it.
pub(crate) type RecordRequest = fn(&mut Router, BrokerId, usize, Time);

/// Why commands didn't get a reply.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ExecuteError {
    /// They never left, so Redis definitely didn't run them.
    NotSent,
    /// The connection closed, so Redis may or may not have run them.
    Unknown,
}

impl Broker {
    /// Records and logs a failed attempt to connect.
    pub(crate) fn connection_failed(&self, context: &Context, error: &io::Error) {
        let problem = format!("cannot connect ({})", describe(error));
        self.record_error(&problem);
        context
            .last_failure
            .replace(Some(format!("{}: {problem}", self.endpoint)));
        // A broker that has left the fleet is expected to stop.
        if !self.has_left.get() {
            let kind = RedisErrorKind::of(&error.to_string());
            let cause =
                (kind == RedisErrorKind::PasswordMissing).then_some(LogCause::PasswordMissing);
            context.log.connection_failed(self, &problem, cause);
        }
    }

    /// Opens another connection to the same Redis as the writer, and returns it with the reply to
    /// `first`. `queue` and `role` go in the client name.
    pub(crate) async fn connect(
        &self,
        context: &Context,
        queue: &str,
        role: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        let address = self.address.get();
        self.open(context, address.as_slice(), queue, role, first)
            .await
    }

    /// Like [`connect`](Self::connect), but fails if a proxy sends the connection to a replica.
    pub(crate) async fn connect_to_primary(
        &self,
        context: &Context,
        queue: &str,
        role: &str,
    ) -> io::Result<Connection> {
        let (mut connection, info) = self.connect(context, queue, role, &cmd("INFO")).await?;
        if let Some(rejection) = replica_rejection(context, &mut connection, &info).await? {
            return Err(not_the_primary(&rejection));
        }
        self.check_is_writers_redis(&info)?;
        Ok(connection)
    }

    /// Opens a reader's connection, and returns it with the reply to `CLIENT ID`. Fails if a proxy
    /// sends it to a replica. Readers are many, so this avoids a full `INFO`.
    pub(crate) async fn open_reader(
        &self,
        context: &Context,
        queue: &str,
        role: &str,
    ) -> io::Result<(Connection, Reply)> {
        let first = command("CLIENT", "ID");
        let (mut connection, id) = self.connect(context, queue, role, &first).await?;
        let allows_info = self.run_id.borrow().is_some();
        let replication = command("INFO", "replication");
        if self.writes_to_replica.get()
            || (allows_info && is_replica(&ask(&mut connection, &replication).await?))
        {
            self.check_is_writers_redis(&ask(&mut connection, &cmd("INFO")).await?)?;
        }
        Ok((connection, id))
    }

    /// A writable replica accepts every command, but the primary never hears of them. It only works
    /// if all connections use it, so otherwise, the one that reached it has to reconnect.
    fn check_is_writers_redis(&self, info: &Reply) -> io::Result<()> {
        if info.info_field("run_id") == self.run_id.borrow().as_deref() {
            Ok(())
        } else if is_replica(info) {
            Err(not_the_primary("this connection reached a replica"))
        } else if self.writes_to_replica.get() {
            self.leave_replica.notify_waiters();
            Err(not_the_primary(
                "the connection for writes reached a replica",
            ))
        } else {
            Ok(())
        }
    }

    /// Resolves the broker's name and connects to the first address that's a primary. Returns the
    /// connection and that server's `run_id`.
    pub(crate) async fn open_writer(
        &self,
        context: &Context,
    ) -> io::Result<(Connection, Option<String>)> {
        let mut addresses = self.resolver.addresses().await?;
        let queue = &context.settings.first_queue;
        // The name tells `doctor` whether this process uses `atLeastOnce`.
        let role = match context.settings.routing.is_at_least_once() {
            true => OUTBOX_WRITER,
            false => "writer",
        };
        let mut first_rejection = None;
        loop {
            let opened = self
                .open(context, &addresses, queue, role, &cmd("INFO"))
                .await;
            // If an earlier address was a replica, its rejection is the more useful error.
            let (mut connection, info) =
                opened.map_err(|error| first_rejection.take().unwrap_or(error))?;
            let Some(rejection) = replica_rejection(context, &mut connection, &info).await? else {
                self.writes_to_replica.set(is_replica(&info));
                let run_id = info.info_field("run_id").map(Into::into);
                let state = Replication::from_info(&info).unwrap_or_default();
                if run_id == *self.run_id.borrow() {
                    self.update_replication(context, state);
                } else {
                    self.replication.replace(state);
                }
                return Ok((connection, run_id));
            };
            first_rejection.get_or_insert_with(|| not_the_primary(&rejection));
            if self.writer.borrow().is_none() {
                self.probe_rejection.replace(Some(rejection));
            }
            // Each iteration removes an address, so the loop terminates.
            let tried = addresses
                .iter()
                .position(|address| *address == connection.peer);
            addresses.remove(tried.unwrap_or_default());
        }
    }

    /// Records the state of the writer's Redis. If it may discard our writes, tells the router and
    /// returns true.
    pub(crate) fn update_replication(&self, context: &Context, state: Replication) -> bool {
        let may_discard = state.may_discard_writes_since(&self.replication.borrow());
        self.replication.replace(state);
        if may_discard {
            context.route(|router, now| router.on_writes_discarded(self.id, now));
        }
        may_discard
    }

    /// Whether a new connection could leak our credentials, because the address has left DNS and
    /// there's no certificate to prove who owns it now. We only connect to such a broker while its
    /// old writer still responds.
    pub(crate) fn may_be_stranger(&self, context: &Context) -> bool {
        context.state(self).membership() == Some(Membership::Unlisted)
            && !self.uses_tls.get()
            && !matches!(*self.authenticator.auth.borrow(), Auth::None)
    }

    async fn open(
        &self,
        context: &Context,
        addresses: &[SocketAddr],
        queue: &str,
        role: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        if self.may_be_stranger(context) && self.address.get().is_some() {
            let unproven =
                |_| io::Error::other("it is no longer in DNS, and its last connection has closed");
            self.execute_one(context, &cmd("PING"))
                .await
                .map_err(unproven)?;
        }
        let server_name = self.server_name.borrow().clone();
        let tls = self.uses_tls.get().then(|| context.tls.borrow().clone());
        let tls = tls.transpose().map_err(io::Error::other)?;
        let target = Target {
            addresses,
            server_name: &server_name,
            tls: tls.as_ref(),
            authenticator: &self.authenticator,
            queue,
            role,
        };
        // Box the handshake so that it doesn't inflate the calling task for the rest of its life.
        let opened = Box::pin(Connection::open(target, &context.settings, first)).await;
        let broker = &self.endpoint;
        match &opened {
            Ok((connection, _)) => {
                debug!(%broker, %role, %queue, peer = %connection.peer, "connection opened")
            }
            Err(error) => {
                debug!(%broker, %role, %queue, reason = describe(error), "connection failed")
            }
        }
        opened
    }

    /// Sends commands on the writer immediately, and returns a future for their replies. To add a
    /// timeout, wrap it in [`unless_silent`](Self::unless_silent).
    pub(crate) fn execute(
        &self,
        context: &Context,
        commands: &[Cmd],
    ) -> impl Future<Output = Result<Vec<Reply>, ExecuteError>> + use<> {
        let bytes = commands.iter().flat_map(args).map(<[u8]>::len).sum();
        let request = |purpose| self.request(commands, purpose);
        receive(self.begin(context, Router::begin, bytes, request))
    }

    /// Like [`execute`](Self::execute) for one command, but avoids the copy that a [`Cmd`] makes.
    pub(crate) fn execute_args(
        &self,
        context: &Context,
        record: RecordRequest,
        args: &[&[u8]],
    ) -> impl Future<Output = Result<Vec<Reply>, ExecuteError>> + use<> {
        let bytes = args.iter().map(|arg| arg.len()).sum();
        let request = |purpose| self.request_args(args, purpose);
        receive(self.begin(context, record, bytes, request))
    }

    /// Makes a request on the writer, if there is one.
    fn begin(
        &self,
        context: &Context,
        record: RecordRequest,
        bytes: usize,
        request: impl FnOnce(Purpose),
    ) -> Option<oneshot::Receiver<Vec<Reply>>> {
        let has_writer = self.writer.borrow().is_some();
        has_writer.then(oneshot::channel).map(|(sender, replies)| {
            context.route(|router, now| record(router, self.id, bytes, now));
            request(Purpose::Task(sender));
            replies
        })
    }

    pub(crate) async fn execute_one(
        &self,
        context: &Context,
        command: &Cmd,
    ) -> Result<Reply, ExecuteError> {
        let mut replies = self.execute(context, slice::from_ref(command)).await?;
        replies.pop().ok_or(ExecuteError::Unknown)
    }

    /// Waits for a writer, then runs a command on one of this queue's keys even if Redis is out of
    /// memory. Only use it to add very little, or to restore data that just left the same Redis.
    pub(crate) async fn execute_even_if_full(
        &self,
        context: &Context,
        queue: &str,
        command: &Cmd,
    ) -> Result<Reply, ExecuteError> {
        self.connected(context).await;
        match self.execute_one(context, command).await? {
            reply if reply.is_out_of_memory() => {
                self.execute_one(context, &even_if_full(queue, command))
                    .await
            }
            reply => Ok(reply),
        }
    }

    /// Waits until the broker has a writer. Returns `false` if it's lost or gone instead.
    pub(crate) async fn connected(&self, context: &Context) -> bool {
        loop {
            match context.state(self) {
                ConnectionState::Connecting(_) => self.state_changed.notified().await,
                state => return state.is_connected(),
            }
        }
    }

    /// Sends a command on the writer, retrying after each reconnect until Redis replies or the
    /// broker is lost or gone.
    pub(crate) async fn replied(&self, context: &Context, command: &Cmd) -> Option<Reply> {
        while self.connected(context).await {
            if let Ok(reply) = self.execute_one(context, command).await {
                return Some(reply);
            }
        }
        None
    }

    /// Waits for the writer to answer a probe, then for [`REPLACEMENT_GRACE`]. After that, any
    /// other connection to this broker that's still silent is considered broken.
    pub(crate) async fn replied_and_grace_passed(&self, context: &Context) {
        self.replied(context, &probe(context)).await;
        sleep(REPLACEMENT_GRACE).await;
    }

    /// Runs `work`, but returns `None` if the broker is silent or disconnected for `limit`, or if a
    /// connection attempt has failed.
    pub(crate) async fn unless_silent<T>(
        &self,
        context: &Context,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        let mut connected_at = Instant::now();
        loop {
            if let Ok(result) = timeout(context.settings.routing.tick_interval, &mut work).await {
                return Some(result);
            }
            if context.state(self).is_connected() {
                connected_at = Instant::now();
            }
            if self.has_failed.get()
                || context.health(self).silence.max(connected_at.elapsed()) > limit
            {
                return None;
            }
        }
    }
}

async fn receive(
    replies: Option<oneshot::Receiver<Vec<Reply>>>,
) -> Result<Vec<Reply>, ExecuteError> {
    let replies = replies.ok_or(ExecuteError::NotSent)?;
    match replies.await {
        Ok(replies) if replies.is_empty() => Err(ExecuteError::NotSent),
        replies => replies.or(Err(ExecuteError::Unknown)),
    }
}

/// Checks that a new connection reached a primary that serves our keys. If it didn't, returns the
/// error reply.
///
/// # Errors
///
/// Fails if the connection breaks or the server is a Sentinel.
async fn replica_rejection(
    context: &Context,
    connection: &mut Connection,
    info: &Reply,
) -> io::Result<Option<String>> {
    let mode = info
        .info_field("redis_mode")
        .or_else(|| info.info_field("server_mode"));
    if mode == Some("sentinel") {
        return Err(io::Error::other(
            "this is a Sentinel, which holds no queues. See docs/managed-redis.md#sentinel",
        ));
    }
    if info.info_field("role") == Some("master") && mode != Some("cluster") {
        return Ok(None);
    }
    // Try a write: INFO may be forbidden, a replica may be writable, and a cluster primary may not
    // own our slots.
    let reply = ask(connection, &probe(context)).await?;
    Ok(reply
        .error()
        .filter(|error| is_not_primary(error))
        .map(Into::into))
}

/// Runs a command on a connection that's still being set up.
async fn ask(connection: &mut Connection, command: &Cmd) -> io::Result<Reply> {
    connection.send(command);
    within(HANDSHAKE_TIMEOUT, "not ready", connection.reply()).await
}

fn is_replica(info: &Reply) -> bool {
    info.info_field("role") == Some("slave")
}

fn not_the_primary(rejection: &str) -> io::Error {
    io::Error::other(format!("it is not the primary: {rejection}"))
}

/// A connection that lasts this long counts as a success, so we reconnect without a backoff.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The first [`Backoff`] delay. It's short because most connections can be reopened right away.
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// The longest [`Backoff`] delay before jitter, so a recovered broker is in use within two seconds.
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Exponential backoff for reconnecting to a broker. Jitter adds up to 100% to each delay.
pub(crate) struct Backoff(ExponentialBackoff);

impl Backoff {
    pub(crate) fn new() -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(MIN_RECONNECT_DELAY)
            .with_max_delay(MAX_RECONNECT_DELAY)
            .with_jitter()
            .with_jitter_seed(random())
            .without_max_times();
        Self(delays.build())
    }

    /// Sleeps before the next attempt. `role` and `reason` are only used in the debug log.
    pub(crate) async fn wait(&mut self, broker: &Broker, role: &str, reason: &str) {
        let delay = self.0.next().unwrap_or(MAX_RECONNECT_DELAY);
        debug!(broker = %broker.endpoint, %role, reason, delay_ms = delay.as_millis(), "retrying after a backoff");
        sleep(delay).await;
    }
}

/// A no-op write that tests whether Redis accepts writes. It can only update a member that doesn't
/// exist. Unlike PING, it blocks during `CLIENT PAUSE WRITE` and fails when Redis is full.
pub(crate) fn probe(context: &Context) -> Cmd {
    command(
        "ZADD",
        (scratch_key(&context.settings.first_queue), "XX", 0, ""),
    )
}
