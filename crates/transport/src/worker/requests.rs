//! The commands that the user waits for.

use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use imqueue_redis::keys::{delayed_key, is_reply_queue};
use imqueue_udp_net::Level;
use redis::{Cmd, cmd};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::broker::Broker;
use crate::connection::command;
use crate::consumer::Consumer;
use crate::context::Context;
use crate::gate::Gate;
use crate::lease::Job;
use crate::resp::Reply;
use crate::routing::{Router, Time};
use crate::tasks::pubsub;
use crate::{ConsumerKind, Event, Failure, Request};

/// How often a flush looks whether it is done.
const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// How long a count of messages waits for a silent broker. A scrape of metrics may be behind it.
const LENGTH_TIMEOUT: Duration = Duration::from_secs(1);

/// The first step of a request runs at once, so that it keeps its place among the messages.
pub(super) fn begin(context: &Rc<Context>, id: u64, request: Request) {
    let context = Rc::clone(context);
    let mut task = Box::pin(async move {
        let result = context.catch_panic(serve(&context, id, request)).await;
        let bug = || Err((Failure::OutcomeUnknown, "a bug in the transport".to_owned()));
        context.emit(Event::Done(id, result.unwrap_or_else(bug)));
    });
    if (&mut task).now_or_never().is_none() {
        spawn_local(task);
    }
}

async fn serve(
    context: &Rc<Context>,
    ticket: u64,
    request: Request,
) -> Result<u64, (Failure, String)> {
    let patience = context.settings.routing.ping_timeout;
    match request {
        Request::Connect => {
            let brokers = context.brokers();
            join_all(
                brokers
                    .iter()
                    .map(|it| it.unless_silent(context, patience, it.connected(context))),
            )
            .await;
        }
        Request::Open(id, queue, kind) => {
            let gate = gate(context, &queue, &kind);
            let consumer = Rc::new(Consumer::new(id, queue.into(), kind, gate));
            context
                .consumers
                .borrow_mut()
                .insert(id, Rc::clone(&consumer));
            context
                .brokers()
                .iter()
                .for_each(|broker| consumer.attach(context, broker));
            timeout(patience, consumer.ready(context)).await.ok();
        }
        Request::Close(id) => {
            let consumer = context.consumers.borrow().get(&id).cloned();
            if let Some(consumer) = consumer {
                consumer.close(context).await;
                context.consumers.borrow_mut().remove(&id);
            }
        }
        Request::Flush => flush(context, |router, _| router.is_flushed(ticket)).await,
        Request::CloseSender(sender) => {
            flush(context, |router, now| {
                router.close_sender(sender, ticket, now)
            })
            .await
        }
        Request::Publish(event) => return pubsub::publish(context, &event).await,
        Request::Length(key) => {
            return Ok(sum(context, command("LLEN", key), LENGTH_TIMEOUT).await);
        }
        Request::Clear(key) => {
            sum(context, command("DEL", (&key, delayed_key(&key))), patience).await;
        }
        Request::Shutdown(limit) => {
            timeout(limit, wind_down(context)).await.ok();
            context.route(|router, _| router.abort("the transport has ended"));
            context.watchers.borrow_mut().clear();
        }
    }
    Ok(0)
}

async fn flush(context: &Context, is_done: impl Fn(&mut Router, Time) -> bool) {
    while !context.route(&is_done) {
        sleep(FLUSH_INTERVAL).await;
    }
}

/// Runs a command on all brokers, and adds up the replies. The log names a broker that has none.
async fn sum(context: &Context, command: Cmd, limit: Duration) -> u64 {
    let ask = async |broker: Rc<Broker>| {
        let call = async {
            broker.connected(context).await;
            broker.call_one(context, &command).await
        };
        let cause = match broker.unless_silent(context, limit, call).await {
            Some(Ok(Reply::Integer(count))) => return count as u64,
            Some(Ok(Reply::Error(error))) => error,
            _ => "no reply".to_owned(),
        };
        let problem = format!("queueLength() or clear() leaves this broker out: {cause}");
        context.log_about(&broker, Level::Warn, "brokerSkipped", problem);
        0
    };
    join_all(
        context
            .brokers()
            .into_iter()
            .filter(|it| !it.is_duplicate.get())
            .map(ask),
    )
    .await
    .into_iter()
    .sum()
}

pub(super) async fn wind_down(context: &Context) {
    let consumers = context.consumers();
    consumers.iter().for_each(|it| it.closed.cancel());
    for batch in context.mailbox.withdraw_batches() {
        context.answer(batch, 0, false);
    }
    context.batches.borrow_mut().clear();
    join_all(consumers.iter().map(|it| it.close(context))).await;
    flush(context, |router, _| router.is_flushed(u64::MAX)).await;
    context.running.clear();

    let finish = async |broker: Rc<Broker>| {
        let (sender, leases_ended) = oneshot::channel();
        broker
            .keeper
            .borrow()
            .clone()
            .map(|jobs| jobs.send(Job::Finish(sender)));
        let finished = async {
            leases_ended.await.ok();
            // Its reply shows that the events have arrived.
            broker.call_one(context, &cmd("PING")).await
        };
        broker
            .unless_silent(context, context.settings.routing.slow_after, finished)
            .await;
    };
    join_all(context.brokers().into_iter().map(finish)).await;
}

fn gate(context: &Context, queue: &str, kind: &ConsumerKind) -> Option<Rc<Gate>> {
    let ConsumerKind::Reader(options) = kind else {
        return None;
    };
    if is_reply_queue(queue) {
        return None;
    }
    let mut gates = context.gates.borrow_mut();
    gates.retain(|_, it| it.strong_count() > 0);
    let gate = gates.get(queue).and_then(Weak::upgrade);
    let gate = gate.unwrap_or_else(|| Rc::new(Gate::new(options.concurrency)));
    gates.insert(queue.to_owned(), Rc::downgrade(&gate));
    Some(gate)
}
