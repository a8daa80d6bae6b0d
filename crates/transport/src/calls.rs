//! How tasks call a broker, and wait for it.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use std::{io, slice};

use backon::{BackoffBuilder, ExponentialBuilder};
use imqueue_redis::keys::scratch_key;
use redis::{Cmd, cmd};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::{Broker, Purpose};
use crate::connection::{
    Connection, HANDSHAKE_TIMEOUT, Target, args, command, even_if_full, within,
};
use crate::context::Context;
use crate::resp::Reply;
use crate::routing::{State, is_not_primary};
use crate::system::random;

/// A new connection replaces a silent one only if that stays silent for this time after the new one works.
pub(crate) const REPLACEMENT_GRACE: Duration = Duration::from_millis(500);

/// Why a call has no replies.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallError {
    NotSent,
    /// Redis may have run it.
    Unknown,
}

impl Broker {
    /// Opens another connection to the Redis of its writer, with the reply to its first command.
    pub(crate) async fn connect(
        &self,
        context: &Context,
        queue: &str,
        channel: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        let address = self.address.get();
        self.open(context, address.as_slice(), queue, channel, first)
            .await
    }

    /// Looks up its name anew, and connects to the first address that leads to a primary. Returns the connection,
    /// and the `run_id` of its Redis.
    pub(crate) async fn open_writer(
        &self,
        context: &Context,
    ) -> io::Result<(Connection, Option<String>)> {
        let mut addresses = self.resolver.addresses().await?;
        let queue = &context.settings.first_queue;
        let mut first_refusal = None;
        loop {
            let opened = self
                .open(context, &addresses, queue, "writer", &cmd("INFO"))
                .await;
            // If an earlier address had a replica, that refusal explains more than the error of this attempt.
            let (mut connection, info) =
                opened.map_err(|error| first_refusal.take().unwrap_or(error))?;
            let Some(refusal) = refusal_of_replica(context, &mut connection, &info).await? else {
                return Ok((connection, info.info_field("run_id").map(Into::into)));
            };
            first_refusal.get_or_insert_with(|| {
                io::Error::other(format!("it is not the primary: {refusal}"))
            });
            if self.writer.borrow().is_none() {
                self.probe_refusal.replace(Some(refusal));
            }
            // Each round removes one address, so the last round fails for want of any.
            let tried = addresses
                .iter()
                .position(|address| *address == connection.peer);
            addresses.remove(tried.unwrap_or_default());
        }
    }

    async fn open(
        &self,
        context: &Context,
        addresses: &[SocketAddr],
        queue: &str,
        channel: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        let server_name = self.server_name.borrow().clone();
        let target = Target {
            addresses,
            server_name: &server_name,
            uses_tls: self.uses_tls.get(),
            login: &self.login,
            queue,
            channel,
            large_replies: &self.large_replies,
        };
        // Boxed, so that the task that waits here stays small afterwards.
        Box::pin(Connection::open(target, &context.settings, first)).await
    }

    /// Sends commands at once, and waits for their replies. It has no timeout.
    pub(crate) fn call(
        &self,
        context: &Context,
        commands: &[Cmd],
    ) -> impl Future<Output = Result<Vec<Reply>, CallError>> + use<> {
        let has_writer = self.writer.borrow().is_some();
        let replies = has_writer.then(oneshot::channel).map(|(sender, receiver)| {
            let bytes = commands.iter().flat_map(args).map(<[u8]>::len);
            context.route(|router, now| router.begin(self.id, bytes.sum(), now));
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
        context: &Context,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        let mut replies = self.call(context, slice::from_ref(command)).await?;
        replies.pop().ok_or(CallError::Unknown)
    }

    /// Runs a command that moves data of this list, even if Redis is full. It waits for a writer.
    pub(crate) async fn move_data(
        &self,
        context: &Context,
        list: &str,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        self.connected(context).await;
        match self.call_one(context, command).await? {
            reply if reply.is_out_of_memory() => {
                self.call_one(context, &even_if_full(list, command)).await
            }
            reply => Ok(reply),
        }
    }

    /// Waits until it has a writer. Returns false if it is lost or gone instead.
    pub(crate) async fn connected(&self, context: &Context) -> bool {
        loop {
            match context.state(self) {
                State::Connecting(_) => self.state_changed.notified().await,
                state => return state.is_connected(),
            }
        }
    }

    /// Waits until its writer has replied to this command, or until it is lost or gone.
    pub(crate) async fn replied(&self, context: &Context, command: &Cmd) {
        while self.connected(context).await && self.call_one(context, command).await.is_err() {}
    }

    /// Another connection to it that is still silent after this is broken.
    pub(crate) async fn replied_a_while_ago(&self, context: &Context) {
        self.replied(context, &probe(context)).await;
        sleep(REPLACEMENT_GRACE).await;
    }

    /// Waits for some work on this broker, but gives up if the broker is silent for `limit`, or cannot be
    /// reached.
    pub(crate) async fn unless_silent<T>(
        &self,
        context: &Context,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut work, mut connected_at) = (pin!(work), Instant::now());
        loop {
            if let Ok(result) = timeout(context.settings.routing.tick_interval, &mut work).await {
                return Some(result);
            }
            if context.state(self).is_connected() {
                connected_at = Instant::now();
            }
            if self.has_failed.get() || context.silence(self).max(connected_at.elapsed()) > limit {
                return None;
            }
        }
    }
}

/// Finds out whether a new connection leads to a primary that has our keys. If not, returns the error reply that says so.
///
/// # Errors
///
/// The connection has failed, or leads to a Sentinel.
async fn refusal_of_replica(
    context: &Context,
    connection: &mut Connection,
    info: &Reply,
) -> io::Result<Option<String>> {
    let mode = info
        .info_field("redis_mode")
        .or_else(|| info.info_field("server_mode"));
    if mode == Some("sentinel") {
        return Err(io::Error::other(
            "this is a Sentinel, not a Redis with queues. See docs/managed-redis.md#sentinel",
        ));
    }
    if info.info_field("role") == Some("master") && mode != Some("cluster") {
        return Ok(None);
    }
    // INFO may be forbidden, a replica may be writable, and a primary of a cluster may have other slots.
    connection.send(&probe(context));
    let reply = within(HANDSHAKE_TIMEOUT, "not ready", connection.reply()).await?;
    Ok(reply
        .error()
        .filter(|error| is_not_primary(error))
        .map(Into::into))
}

/// A connection that has lasted so long is reopened without a delay.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The delays between attempts to connect: from 20 ms to 1 s. Jitter adds up to 100 %.
pub(crate) fn backoff() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(20))
        .with_max_delay(Duration::from_secs(1))
        .with_jitter()
        .with_jitter_seed(random())
        .without_max_times()
        .build()
}

/// A write that changes nothing, since it may only update a member that does not exist. Unlike PING, it waits
/// during `CLIENT PAUSE WRITE`, and a full Redis refuses it.
pub(crate) fn probe(context: &Context) -> Cmd {
    command(
        "ZADD",
        (scratch_key(&context.settings.first_queue), "XX", 0, ""),
    )
}
