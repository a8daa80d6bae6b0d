//! Writes and looks up *presence keys*, which tell senders where a queue is being read. Only runs
//! with `atLeastOnce`.
//!
//! A reader keeps an expiring key alive on every broker that it reads, however busy it is. A sender
//! whose messages have stalled looks for that key, and `routing/at_least_once/unread.rs` acts on
//! the result.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use imqueue_redis::RedisErrorKind;
use imqueue_redis::keys::presence_key;
use redis::Cmd;
use tokio::time::{sleep, timeout};

use crate::ReceiverKind;
use crate::broker::Broker;
use crate::client::connection::{command, even_if_full};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::Receiver;
use crate::routing::Readers;
use crate::tasks::supervisor::spawn_for;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Outlasts one missed refresh.
const TTL: Duration = Duration::from_secs(3);

/// The pause between lookups. It's much longer than one refresh takes to reach all brokers.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps each request small, however many queues a process has.
const KEYS_PER_REQUEST: usize = 100;

/// Enables a new reader's presence key once it has tried every broker. Any earlier, its
/// key would be missing from the brokers it hasn't found yet.
pub(crate) async fn enable_after_discovery(context: &Context, receiver: &Receiver) {
    context.discovery_finished.cancelled().await;
    let limit = context.settings.routing.request_timeout;
    timeout(limit, receiver.ready(context)).await.ok();
    receiver.has_presence.set(true);
}

/// Refreshes the presence keys for this process's readers, on all brokers concurrently.
pub(crate) async fn keep_refreshing(context: &Rc<Context>) {
    loop {
        sleep(REFRESH_INTERVAL).await;
        let callers = context.router.borrow().senders_with_in_flight_calls();
        // A process can have thousands of idle rpc clients, and nobody needs to find those.
        let needs_key = |receiver: &Rc<Receiver>| {
            let ReceiverKind::Reader(options) = &receiver.kind else {
                return false;
            };
            receiver.has_presence.get()
                && !receiver.closed.is_cancelled()
                && (!receiver.is_reply_queue || callers.contains(&options.sender))
        };
        let mut queues_by_broker = BTreeMap::<_, Vec<_>>::new();
        for receiver in context.receivers().into_iter().filter(needs_key) {
            let links = receiver.links.borrow();
            for link in links.iter().filter(|link| link.is_reading.get()) {
                let queues = queues_by_broker.entry(link.broker.id).or_default();
                queues.push(Rc::clone(&receiver.queue));
            }
        }
        for (id, queues) in queues_by_broker {
            // Refreshes would pile up behind a hung broker.
            if let Some(broker) = context.broker(id)
                && !context.health(&broker).is_hung
            {
                spawn_for(context, &broker, async move |context, broker| {
                    let chunks = queues.chunks(KEYS_PER_REQUEST);
                    join_all(chunks.map(|queues| refresh(context, broker, queues))).await;
                });
            }
        }
    }
}

async fn refresh(context: &Context, broker: &Broker, queues: &[Rc<str>]) -> Option<()> {
    let ttl_ms = TTL.as_millis() as u64;
    let set = |queue: &Rc<str>| command("SET", (presence_key(queue), "", "PX", ttl_ms));
    let mut replies = ask(context, broker, queues.iter().map(set)).await?;
    if replies.iter().any(Reply::is_out_of_memory) {
        let forced = queues.iter().map(|queue| even_if_full(queue, &set(queue)));
        replies = ask(context, broker, forced).await?;
    }
    warn_if_forbidden(context, broker, &replies);
    Some(())
}

/// Looks up the presence keys for queues that the router suspects aren't being read.
pub(crate) async fn keep_looking_up(context: &Rc<Context>) {
    loop {
        sleep(LOOKUP_INTERVAL).await;
        let queues = Vec::from_iter(context.router.borrow().queues_to_look_up());
        let mut brokers = context.brokers();
        brokers.retain(|broker| !context.health(broker).is_suspect);
        let requests = brokers.iter().flat_map(|broker| {
            let chunks = queues.chunks(KEYS_PER_REQUEST);
            chunks.map(async |queues| Some((broker.id, look_up(context, broker, queues).await?)))
        });

        let mut lookup = BTreeMap::<_, Readers>::new();
        for (broker, answers) in join_all(requests).await.into_iter().flatten() {
            for (queue, is_present) in answers {
                let readers = lookup.entry(Rc::clone(queue)).or_default();
                match is_present {
                    true => readers.present_on.push(broker),
                    false => readers.missing_on.push(broker),
                }
            }
        }
        context.route(|router, _| router.on_readers(lookup));
    }
}

/// Returns whether each queue's key exists, omitting those where the answer is inconclusive.
async fn look_up<'a>(
    context: &Context,
    broker: &Broker,
    queues: &'a [Rc<str>],
) -> Option<Vec<(&'a Rc<str>, bool)>> {
    let keys = Vec::from_iter(queues.iter().map(|queue| presence_key(queue)));
    // One command is usually enough, because the queues tend to belong either all to busy services
    // or all to clients that have exited.
    let total = ask(context, broker, [command("EXISTS", &keys)]).await?;
    let replies = match total[0].integer() {
        Some(count) if count == 0 || count == keys.len() as i64 => {
            Vec::from_iter(keys.iter().map(|_| Reply::Integer(count)))
        }
        _ => {
            ask(
                context,
                broker,
                keys.iter().map(|key| command("EXISTS", key)),
            )
            .await?
        }
    };
    warn_if_forbidden(context, broker, &replies);

    let may_be_evicted = is_evicting(context, broker).await?;
    let answers = queues.iter().zip(replies).filter_map(|(queue, reply)| {
        let is_present = reply.integer()? > 0;
        (is_present || !may_be_evicted).then_some((queue, is_present))
    });
    Some(answers.collect())
}

/// Whether a broker is full and allowed to evict keys, in which case presence keys are among the
/// first to go. Returns `None` if it doesn't respond.
async fn is_evicting(context: &Context, broker: &Broker) -> Option<bool> {
    let rejection = broker
        .probe_rejection
        .borrow()
        .as_deref()
        .map(RedisErrorKind::of);
    if rejection != Some(RedisErrorKind::OutOfMemory) {
        return Some(false);
    }
    let info = ask(context, broker, [command("INFO", "memory")]).await?;
    Some(info[0].info_field("maxmemory_policy") != Some("noeviction"))
}

/// Returns `None` if the broker is disconnected or hung.
async fn ask(
    context: &Context,
    broker: &Broker,
    commands: impl IntoIterator<Item = Cmd>,
) -> Option<Vec<Reply>> {
    let replies = broker.execute(context, &Vec::from_iter(commands));
    let limit = context.settings.routing.hung_after;
    broker.unless_silent(context, limit, replies).await?.ok()
}

fn warn_if_forbidden(context: &Context, broker: &Broker, replies: &[Reply]) {
    if replies.iter().any(Reply::is_forbidden) {
        let consequence = "\"atLeastOnce\" can't detect a broker that nobody reads";
        context
            .log
            .forbidden(broker, "SET or EXISTS on a presence key", consequence);
    }
}
