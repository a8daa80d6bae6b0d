//! Events: a publisher uses one broker, and a subscriber listens to all.

use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::{Cmd, cmd};
use tokio::select;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Broker;
use crate::calls::CallError;
use crate::connection::{Connection, command};
use crate::consumer::{Consumer, Link};
use crate::context::Context;
use crate::resp::Reply;
use crate::{Event, Failure, Publication};

/// An idle subscription gets a PING after this time.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// At the end of a subscription, the events that are on their way have this time.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// While the user has not taken so many bytes of events, the rest waits in Redis.
const MAX_UNTAKEN_BYTES: usize = 32_000_000;

type Published = Result<u64, (Failure, String)>;

pub(crate) async fn publish(context: &Context, event: &Publication) -> Published {
    let (config, publish) = (
        &context.settings.routing,
        command("PUBLISH", (&event.channel, &event.payload)),
    );
    let (mut refused_by, mut refusal) = (Vec::new(), None);
    // A new process may not have heard of a broker yet.
    let deadline = Instant::now() + config.ping_timeout;
    loop {
        let picked =
            context.route(|router, now| router.pick_for_event(&refused_by, event.settle_time, now));
        let Some(broker) = picked.and_then(|id| context.broker(id)) else {
            match refusal {
                Some(refusal) => return Err(refusal),
                None if Instant::now() > deadline => {
                    return Err((Failure::OutcomeUnknown, context.last_failure()));
                }
                None => sleep(config.tick_interval).await,
            }
            continue;
        };
        if event.fans_out {
            return publish_to_all(context, &publish).await;
        }
        refused_by.push(broker.id);
        match publish_to(context, broker, &publish).await {
            Err(failure @ (Failure::NoBroker, _)) => refusal = Some(failure),
            Ok(0) => break,
            result => return result,
        }
    }
    // Nobody has got it. The subscribers may be unable to reach that broker.
    let second =
        context.route(|router, now| router.pick_for_event(&refused_by, event.settle_time, now));
    if let Some(broker) = second.and_then(|id| context.broker(id)) {
        timeout(config.slow_after, publish_to(context, broker, &publish))
            .await
            .ok();
    }
    Ok(0)
}

/// One confirmation is enough, since a subscriber listens to all brokers.
async fn publish_to_all(context: &Context, publish: &Cmd) -> Published {
    let brokers = context.brokers().into_iter();
    let mut results =
        FuturesUnordered::from_iter(brokers.map(|it| publish_to(context, it, publish)));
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

async fn publish_to(context: &Context, broker: Rc<Broker>, publish: &Cmd) -> Published {
    let limit = context.settings.routing.write_timeout;
    let failed = |failure, cause: &str| Err((failure, format!("{}: {cause}", broker.endpoint)));
    match broker
        .unless_silent(context, limit, broker.call_one(context, publish))
        .await
    {
        Some(Ok(Reply::Error(error))) => failed(Failure::NoBroker, &error),
        Some(Ok(receivers)) => Ok(receivers.integer().unwrap_or_default() as u64),
        Some(Err(CallError::NotSent)) => failed(Failure::NoBroker, "not connected"),
        Some(Err(CallError::Unknown)) => {
            failed(Failure::OutcomeUnknown, "the connection was closed")
        }
        None => failed(Failure::OutcomeUnknown, "no reply"),
    }
}

/// Returns when the connection has closed or is given up, or when the consumer has ended.
pub(crate) async fn listen(
    context: &Context,
    consumer: &Consumer,
    link: &Link,
    mut connection: Connection,
    subscribed: &Reply,
) {
    if let Some(error) = subscribed.error() {
        let message = format!(
            "{}: {} cannot subscribe: {error}",
            link.broker.endpoint, consumer.queue
        );
        return context.emit(Event::ConsumerFailed {
            consumer: consumer.id,
            step: "OnSubscribe",
            message,
        });
    }
    let listening = async {
        loop {
            let received = connection.received;
            if timeout(PING_INTERVAL, forward(context, consumer, &mut connection))
                .await
                .is_ok()
            {
                return;
            }
            if connection.received == received
                && !is_alive(context, consumer, link, &mut connection).await
            {
                return;
            }
        }
    };
    if consumer.unless_ended(link, listening).await.is_none() && !link.life.is_cancelled() {
        connection.send(&cmd("QUIT"));
        timeout(CLOSE_TIMEOUT, forward(context, consumer, &mut connection))
            .await
            .ok();
    }
}

/// False if it has closed, or stays silent although its broker replies on another connection.
async fn is_alive(
    context: &Context,
    consumer: &Consumer,
    link: &Link,
    connection: &mut Connection,
) -> bool {
    let (received, limit) = (connection.received, context.settings.routing.ping_timeout);
    connection.send(&cmd("PING"));
    if timeout(limit, forward(context, consumer, connection))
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
        () = forward(context, consumer, connection) => false,
        () = link.broker.replied_a_while_ago(context) => connection.received > received,
    }
}

/// Passes events to the user until the connection closes.
async fn forward(context: &Context, consumer: &Consumer, connection: &mut Connection) {
    while let Ok(reply) = connection.reply().await {
        if let [kind, _, Reply::Text(payload)] = reply.items()
            && kind.text() == Some("message")
        {
            context.emit(Event::Published(consumer.id, payload.clone()));
        }
        while context.mailbox.published_bytes() > MAX_UNTAKEN_BYTES {
            sleep(context.settings.routing.tick_interval).await;
        }
    }
}
