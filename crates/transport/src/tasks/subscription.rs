//! Listens for a channel's events, and for their spare copies, on one broker.

use std::io;
use std::time::Duration;

use redis::cmd;
use tokio::select;
use tokio::time::{sleep, timeout};

use crate::Notification;
use crate::broker::Broker;
use crate::client::connection::{Connection, HANDSHAKE_TIMEOUT, command, within};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::events::{Inbox, spare_channel};
use crate::receiver::{Link, Receiver};

/// How often an idle subscription is pinged, since nothing else would reveal a broken connection.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How long a closing subscription waits for in-flight events. It delays `unsubscribe()`, so it's
/// short.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// We stop reading while this much is waiting for the event loop, which leaves the rest in Redis.
const MAX_UNTAKEN_BYTES: usize = 32_000_000;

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
    let both = command("SUBSCRIBE", (channel, spare_channel(channel)));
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

pub(crate) fn warn_spare_forbidden(context: &Context, broker: &Broker) {
    let consequence = "events can be lost when one broker fails";
    context.warn_forbidden(broker, "a spare channel", consequence);
}

/// Calls the inbox, then passes the events that it has released to the user.
pub(crate) fn inbox<T>(context: &Context, operation: impl FnOnce(&mut Inbox) -> T) -> T {
    let mut inbox = context.inbox.borrow_mut();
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
    mut connection: Connection,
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
    let listening = async {
        loop {
            let received = connection.received;
            if timeout(
                PING_INTERVAL,
                forward(context, receiver, link, &mut connection),
            )
            .await
            .is_ok()
            {
                return;
            }
            if connection.received == received
                && !is_alive(context, receiver, link, &mut connection).await
            {
                return;
            }
        }
    };
    if receiver.run_until_closed(link, listening).await.is_some() {
        return "the connection was closed, or did not answer a PING";
    }
    if link.redis_lost.is_cancelled() {
        return "the broker was dropped";
    }
    connection.send(&cmd("QUIT"));
    let last_events = forward(context, receiver, link, &mut connection);
    timeout(CLOSE_TIMEOUT, last_events).await.ok();
    "the subscription was closed"
}

/// Pings a subscription. Returns `false` if its connection is closed, or stays silent even though
/// the writer gets replies.
async fn is_alive(
    context: &Context,
    receiver: &Receiver,
    link: &Link,
    connection: &mut Connection,
) -> bool {
    let received = connection.received;
    let limit = context.settings.routing.read_timeout;
    connection.send(&cmd("PING"));
    if timeout(limit, forward(context, receiver, link, connection))
        .await
        .is_ok()
    {
        return false;
    }
    if connection.received > received || is_behind(context) || has_too_many_early(context) {
        return true;
    }
    select! {
        biased;
        () = forward(context, receiver, link, connection) => false,
        () = link.broker.replied_and_grace_passed(context) => connection.received > received,
    }
}

/// Forwards events to the user until the connection closes.
async fn forward(context: &Context, receiver: &Receiver, link: &Link, connection: &mut Connection) {
    let interval = context.settings.routing.tick_interval;
    while let Ok(reply) = connection.reply().await {
        match reply.items() {
            [kind, _, Reply::String(payload)] if kind.as_str() == Some("message") => {
                let is_subscribing =
                    !receiver.has_opened.get() || !context.discovery_finished.is_cancelled();
                let is_early = inbox(context, |inbox| {
                    inbox.receive(receiver.id, payload, is_subscribing)
                });
                while is_early && has_too_many_early(context) {
                    sleep(interval).await;
                }
            }
            [_, channel, Reply::TooLarge(bytes)] => context.log_too_large(
                &link.broker,
                &receiver.queue,
                *bytes,
                "The event is dropped",
                // Only the original counts, and a spare's channel isn't UTF-8.
                channel.as_str().is_some().into(),
            ),
            _ => {}
        }
        while is_behind(context) {
            inbox(context, Inbox::on_paused);
            sleep(interval).await;
        }
    }
}

fn is_behind(context: &Context) -> bool {
    context.mailbox.event_bytes() > MAX_UNTAKEN_BYTES
}

fn has_too_many_early(context: &Context) -> bool {
    context.inbox.borrow().early_bytes() > MAX_EARLY_BYTES
}
