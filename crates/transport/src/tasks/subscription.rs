//! Listens for a channel's events, and for their spare copies, on one broker.
//!
//! Spares double a subscriber's traffic, and Redis disconnects one that falls too far behind. So
//! a subscription with a backlog leaves its spare channel. They all do if the cause is the subscriber's
//! own link or its event loop.

use std::io;
use std::time::Duration;

use redis::{Cmd, cmd};
use tokio::select;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::Notification;
use crate::broker::Broker;
use crate::client::connection::{Connection, HANDSHAKE_TIMEOUT, command, within};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::events::{Inbox, Lag, spare_channel};
use crate::receiver::{Link, Receiver};
use crate::routing::Time;

/// How often an idle subscription is pinged, since nothing else would reveal a broken connection.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How long a closing subscription waits for in-flight events. It delays `unsubscribe()`, so it's
/// short.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// We stop reading while this much per broker is waiting for the event loop. Core spreads its events
/// over the brokers, so each one holds some for it: 32 MiB in Redis, plus the socket's buffers.
const MAX_UNTAKEN_BYTES_PER_BROKER: usize = 40_000_000;

/// The event loop is behind from when this much is waiting for it, until only that much is.
const BEHIND_BYTES: usize = 16_000_000;
const CAUGHT_UP_BYTES: usize = 1_000_000;

/// A connection that delivers early events isn't read while this much is waiting for older ones.
const MAX_EARLY_BYTES: usize = 8_000_000;

/// Subscribes to a channel on a new connection, and returns it with Redis's reply. Leaves out the
/// spare channel if an ACL forbids it.
pub(crate) async fn open(
    context: &Context,
    broker: &Broker,
    queue: &str,
    role: &str,
    channel: &str,
) -> io::Result<(Connection, Reply)> {
    let both = subscribe_to_both(channel);
    let (mut connection, mut reply) = broker.connect(context, queue, role, &both).await?;
    if reply.is_forbidden() {
        connection.send(&command("SUBSCRIBE", channel));
        reply = within(HANDSHAKE_TIMEOUT, "not ready", connection.reply()).await?;
        if reply.error().is_none() {
            warn_spare_forbidden(context, broker);
        }
    }
    Ok((connection, reply))
}

fn subscribe_to_both(channel: &str) -> Cmd {
    command("SUBSCRIBE", (channel, spare_channel(channel)))
}

pub(crate) fn warn_spare_forbidden(context: &Context, broker: &Broker) {
    let consequence = "events can be lost when one broker fails";
    context
        .log
        .forbidden(broker, "a spare channel", consequence);
}

/// Calls the inbox, then passes the events that it has released to the user.
pub(crate) fn inbox<T>(context: &Context, operation: impl FnOnce(&mut Inbox) -> T) -> T {
    let mut inbox = context.subscribing.inbox.borrow_mut();
    let result = operation(&mut inbox);
    if !inbox.ready.is_empty() {
        context.mailbox.emit_events(inbox.ready.drain(..));
    }
    result
}

/// Forwards one connection's events until it closes, it's abandoned or the receiver is closed.
/// Returns the reason for the debug log.
pub(crate) async fn listen(
    context: &Context,
    receiver: &Receiver,
    link: &Link,
    channel: &str,
    connection: Connection,
    subscribed: &Reply,
) -> &'static str {
    if let Some(error) = subscribed.error() {
        let message = format!(
            "{}: {} cannot subscribe: {error}",
            link.broker.endpoint, receiver.queue
        );
        context.emit(Notification::ReceiverFailed {
            receiver: receiver.id,
            step: "OnSubscribe",
            message,
        });
        return "Redis rejected the subscription";
    }
    let mut subscription = Subscription {
        context,
        receiver,
        link,
        channel,
        connection,
        spare: Spare::Unconfirmed,
        lag: Lag::new(context.settings.routing.slow_after),
    };
    if receiver
        .run_until_closed(link, subscription.run())
        .await
        .is_some()
    {
        return "the connection was closed, or did not answer a PING";
    }
    if link.redis_lost.is_cancelled() {
        return "the broker was dropped";
    }
    subscription.connection.send(&cmd("QUIT"));
    let last_events = async {
        while let Ok(reply) = subscription.connection.reply().await {
            subscription.on_reply(&reply);
        }
    };
    timeout(CLOSE_TIMEOUT, last_events).await.ok();
    "the subscription was closed"
}

/// Whether a connection listens on its spare channel.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Spare {
    /// Redis has yet to confirm it, and never will if an ACL forbids it.
    Unconfirmed,
    Joined,
    Left,
}

struct Subscription<'a> {
    context: &'a Context,
    receiver: &'a Receiver,
    link: &'a Link,
    channel: &'a str,
    connection: Connection,
    spare: Spare,
    lag: Lag,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut backlogs = self.context.subscribing.backlogs.borrow_mut();
        backlogs.set(self.link.broker.id, self.receiver.id, false);
    }
}

impl Subscription<'_> {
    /// Returns once the connection is closed or broken.
    async fn run(&mut self) {
        let (mut silence, mut is_alive) = (Silence::new(&self.connection), true);
        while is_alive && timeout(PING_INTERVAL, self.forward()).await.is_err() {
            let silent_for = silence.of(&self.connection);
            // Its last bytes may have arrived at any time in the interval before we noticed them.
            let since = self
                .context
                .started_at
                .elapsed()
                .saturating_sub(silent_for + PING_INTERVAL);
            is_alive = silent_for < PING_INTERVAL || self.is_alive(since).await;
            silence.of(&self.connection);
        }
    }

    /// Pings the broker. Returns `false` if the connection is closed, or stays silent even though the
    /// writer gets replies.
    async fn is_alive(&mut self, silent_since: Time) -> bool {
        let Self { context, link, .. } = *self;
        let config = &context.settings.routing;
        let received = self.connection.received;
        self.ping();
        if timeout(config.read_timeout, self.forward()).await.is_ok() {
            return false;
        }
        if self.connection.received > received || is_full(context) || has_too_many_early(context) {
            return true;
        }
        select! {
            biased;
            () = self.forward() => false,
            // After an outage, the events that were published meanwhile are about to be retransmitted.
            () = link.broker.replied_and_grace_passed(context) => {
                self.connection.received > received || context.router.borrow().awaits_retransmission(silent_since)
            }
        }
    }

    fn ping(&mut self) {
        if self.lag.begin_ping(self.context.started_at.elapsed()) {
            self.connection.send(&cmd("PING"));
        }
    }

    /// Forwards events to the user until the connection closes.
    async fn forward(&mut self) {
        let context = self.context;
        let interval = context.settings.routing.tick_interval;
        while let Ok(reply) = self.next_reply().await {
            let is_early = self.on_reply(&reply);
            while is_early && has_too_many_early(context) {
                sleep(interval).await;
            }
            while is_full(context) {
                inbox(context, Inbox::on_paused);
                self.update_spare();
                self.connection.flush_now();
                sleep(interval).await;
            }
        }
    }

    /// Meanwhile, watches for the subscriber to catch up.
    async fn next_reply(&mut self) -> io::Result<Reply> {
        let config = &self.context.settings.routing;
        let mut silence = Silence::new(&self.connection);
        loop {
            if self.lag.needs_ping() {
                self.ping();
            }
            self.update_spare();
            if self.spare != Spare::Left && !self.lag.is_behind {
                return self.connection.reply().await;
            }
            if let Ok(reply) = timeout(config.tick_interval, self.connection.reply()).await {
                return reply;
            }
            // A broker that has gone silent takes up none of the link.
            self.lag.is_behind &= silence.of(&self.connection) < config.hung_after;
        }
    }

    /// Leaves the spare channel if the subscriber is behind, and joins it again if not.
    fn update_spare(&mut self) {
        let context = self.context;
        let mut backlogs = context.subscribing.backlogs.borrow_mut();
        backlogs.set(self.link.broker.id, self.receiver.id, self.lag.is_behind);
        let has_backlog = self.lag.is_behind || backlogs.is_link_full;
        let is_behind = |limit| has_backlog || context.mailbox.event_bytes() > limit;
        let (command, next) = match self.spare {
            Spare::Joined if is_behind(BEHIND_BYTES) => (
                command("UNSUBSCRIBE", spare_channel(self.channel)),
                Spare::Left,
            ),
            // Name both channels, since the connection expects the spare's confirmation as an extra.
            Spare::Left if !is_behind(CAUGHT_UP_BYTES) => {
                (subscribe_to_both(self.channel), Spare::Joined)
            }
            _ => return,
        };
        let (broker, has_left) = (&self.link.broker.endpoint, next == Spare::Left);
        debug!(%broker, queue = %self.receiver.queue, has_left, "spare channel changed");
        self.connection.send(&command);
        self.spare = next;
    }

    /// Returns whether it's an event that has to wait for earlier ones.
    fn on_reply(&mut self, reply: &Reply) -> bool {
        let Self {
            context,
            receiver,
            link,
            ..
        } = *self;
        let now = context.started_at.elapsed();
        match reply.items() {
            [kind, _, Reply::String(payload)] if kind.as_str() == Some("message") => {
                let is_subscribing =
                    !receiver.has_opened.get() || !context.discovery_finished.is_cancelled();
                self.lag.on_event(payload.len(), now);
                return inbox(context, |inbox| {
                    inbox.receive(receiver.id, link.broker.id, payload, is_subscribing)
                });
            }
            [_, channel, Reply::TooLarge(bytes)] => context.log.too_large(
                &link.broker,
                &receiver.queue,
                *bytes,
                "The event is dropped",
                // Only the original counts, and a spare's channel isn't UTF-8.
                channel.as_str().is_some().into(),
            ),
            // The first channel's confirmation came with the handshake.
            [_, _, Reply::Integer(_)] if self.spare == Spare::Unconfirmed => {
                self.spare = Spare::Joined
            }
            [_, _, Reply::Integer(_)] => {}
            // It's an error if an ACL forbids PING.
            _ => self.lag.on_reply(now),
        }
        false
    }
}

/// Measures how long a connection has received nothing.
struct Silence {
    received: u64,
    since: Instant,
}

impl Silence {
    fn new(connection: &Connection) -> Self {
        Self {
            received: connection.received,
            since: Instant::now(),
        }
    }

    fn of(&mut self, connection: &Connection) -> Duration {
        if connection.received > self.received {
            *self = Self::new(connection);
        }
        self.since.elapsed()
    }
}

/// Whether to stop reading, which leaves further events in Redis.
fn is_full(context: &Context) -> bool {
    let limit = MAX_UNTAKEN_BYTES_PER_BROKER * context.brokers.borrow().len();
    context.mailbox.event_bytes() > limit.min(context.settings.routing.max_waiting_bytes)
}

fn has_too_many_early(context: &Context) -> bool {
    context.subscribing.inbox.borrow().early_bytes() > MAX_EARLY_BYTES
}
