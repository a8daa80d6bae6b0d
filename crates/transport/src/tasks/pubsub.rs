//! Publishes and subscribes to events. Subscribers listen on every broker, so a publisher only
//! needs one.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use imqueue_common::Level;
use redis::cmd;
use tokio::select;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::{Connection, command};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{Link, Receiver};
use crate::routing::BrokerId;
use crate::tasks::broker_io::ExecuteError;
use crate::{Failure, Notification, Publication};

/// How often an idle subscription is pinged, since nothing else would reveal a broken connection.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How long a closing subscription waits for in-flight events. It delays `unsubscribe()`, so it's
/// short.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// How often a waiting event checks for room in its broker's window. Every later event is stuck
/// behind it, so the interval is short.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// We stop reading while this much is waiting for the event loop, which leaves the rest in Redis.
const MAX_UNTAKEN_BYTES: usize = 32_000_000;

/// New events fail immediately if this much is already queued behind a hung broker.
///
/// A larger burst can still wait for a healthy broker, or for `request_timeout` if none is
/// connected.
const MAX_WAITING_BYTES: usize = 16_000_000;

/// A waiting event's memory usage in bytes, on top of its payload.
const EVENT_OVERHEAD: usize = 2000;

/// The number of subscribers that received an event, or why publishing it failed.
type Published = Result<u64, (Failure, String)>;

pub(crate) async fn publish(context: &Context, event: &Publication) -> Published {
    let mut tried = Vec::new();
    let mut rejection = None;
    let subscribers = loop {
        let Some(broker) = wait_for_broker(context, event, &tried).await? else {
            return Err(rejection.unwrap_or_else(|| (Failure::NoBroker, context.last_failure())));
        };
        if event.fans_out {
            break publish_to_all(context, event).await?;
        }
        tried.push(broker.id);
        match publish_to(context, broker, event).await {
            Err(failure @ (Failure::NoBroker, _)) => {
                debug!(channel = %event.channel, reason = failure.1, "event rejected, looking for another broker");
                rejection = Some(failure);
            }
            Ok(0) => break publish_once_more(context, event, &tried).await.unwrap_or(0),
            result => break result?,
        }
    };
    if subscribers == 0 && !event.fans_out {
        let line = format!("an event on {} had no subscriber", event.channel);
        context.log(Level::Warn, LogCode::NoSubscriber, line, 0);
    }
    Ok(subscribers)
}

/// Waits until a broker has room for an event. Events pass through in order, so they can't overtake
/// each other. Returns `None` once every broker has been tried.
async fn wait_for_broker(
    context: &Context,
    event: &Publication,
    tried: &[BrokerId],
) -> Result<Option<Rc<Broker>>, (Failure, String)> {
    let config = &context.settings.routing;
    let unsent = |cause: &str| Err((Failure::OutcomeUnknown, format!("it was not sent: {cause}")));
    let waiting_bytes = &context.waiting_event_bytes;
    let is_stalled = || {
        let awaited = context.awaited_event_broker.get();
        awaited
            .and_then(|id| context.broker(id))
            .is_some_and(|broker| context.health(&broker).is_hung)
    };
    if waiting_bytes.get() > MAX_WAITING_BYTES && is_stalled() {
        return unsent("no broker is responding, and 16 MB of events are already waiting");
    }
    let began_at = Instant::now();
    let bytes = EVENT_OVERHEAD + event.payload.len();
    waiting_bytes.update(|sum| sum + bytes);
    let _turn = context.publish_lock.lock().await;
    let result = loop {
        let picked = context.route(|router, now| {
            router.pick_for_event(&event.channel, event.settle_time, tried, now)
        });
        context.awaited_event_broker.set(picked);
        match picked.and_then(|id| context.broker(id)) {
            Some(broker) if context.router.borrow().has_room(broker.id) => break Ok(Some(broker)),
            Some(broker)
                if began_at.elapsed().min(context.health(&broker).silence)
                    > config.send_timeout =>
            {
                break unsent("no broker is responding");
            }
            Some(_) => sleep(ROOM_POLL_INTERVAL).await,
            None if !tried.is_empty() => break Ok(None),
            // A new process may not have discovered any brokers yet.
            None if began_at.elapsed() > config.request_timeout
                && context.discovery_finished.is_cancelled() =>
            {
                break unsent(&context.last_failure());
            }
            None => sleep(config.tick_interval).await,
        }
    };
    context.awaited_event_broker.set(None);
    waiting_bytes.update(|sum| sum - bytes);
    result
}

/// Retries an event on a second broker after it reached no subscribers, in case they just can't
/// connect to the first. Returns the subscriber count, or `None` if it isn't confirmed in time.
async fn publish_once_more(
    context: &Context,
    event: &Publication,
    tried: &[BrokerId],
) -> Option<u64> {
    let second = context.route(|router, now| {
        router
            .pick_for_event(&event.channel, event.settle_time, tried, now)
            .filter(|id| router.has_room(*id))
    });
    let Some(broker) = second.and_then(|id| context.broker(id)) else {
        return Some(0);
    };
    let limit = context.settings.routing.second_publish_timeout();
    timeout(limit, publish_to(context, broker, event))
        .await
        .ok()?
        .ok()
}

/// Publishes an event on every broker. Subscribers listen on all of them, so one confirmation is
/// enough.
async fn publish_to_all(context: &Context, event: &Publication) -> Published {
    let has_room = |broker: &Rc<Broker>| context.router.borrow().has_room(broker.id);
    let brokers = context.brokers().into_iter().filter(has_room);
    let mut results =
        FuturesUnordered::from_iter(brokers.map(|broker| publish_to(context, broker, event)));
    let mut failure = (Failure::NoBroker, context.last_failure());
    while let Some(result) = results.next().await {
        match result {
            Err(next) if failure.0 == Failure::NoBroker => failure = next,
            Err(_) => {}
            confirmed => return confirmed,
        }
    }
    Err(failure)
}

/// Writes the event immediately, and returns a future for the reply.
fn publish_to(
    context: &Context,
    broker: Rc<Broker>,
    event: &Publication,
) -> impl Future<Output = Published> {
    let replies = broker.execute(
        context,
        &[command("PUBLISH", (&event.channel, &event.payload))],
    );
    async move {
        let limit = context.settings.routing.write_timeout;
        let failed = |failure, cause: &str| Err((failure, format!("{}: {cause}", broker.endpoint)));
        match broker.unless_silent(context, limit, replies).await {
            Some(Ok(replies)) => match &replies[0] {
                Reply::Error(error) => failed(Failure::NoBroker, error),
                subscribers => Ok(subscribers.integer().unwrap_or_default() as u64),
            },
            Some(Err(ExecuteError::NotSent)) => failed(Failure::NoBroker, "not connected"),
            Some(Err(ExecuteError::Unknown)) => {
                failed(Failure::OutcomeUnknown, "the connection was closed")
            }
            None => failed(Failure::OutcomeUnknown, "no reply"),
        }
    }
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
    if connection.received > received || context.mailbox.published_bytes() > MAX_UNTAKEN_BYTES {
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
    while let Ok(reply) = connection.reply().await {
        match reply.items() {
            // Copy the payload, since it may pin a much larger buffer that the limit wouldn't
            // count.
            [kind, _, Reply::String(payload)] if kind.as_str() == Some("message") => {
                context.emit(Notification::Published(
                    receiver.id,
                    Bytes::copy_from_slice(payload),
                ));
            }
            [_, _, Reply::TooLarge(bytes)] => context.log_too_large(
                &link.broker,
                &receiver.queue,
                *bytes,
                "The event is dropped",
            ),
            _ => {}
        }
        while context.mailbox.published_bytes() > MAX_UNTAKEN_BYTES {
            sleep(context.settings.routing.tick_interval).await;
        }
    }
}
