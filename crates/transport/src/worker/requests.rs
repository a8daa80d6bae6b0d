//! Serves [`Request`]s: commands whose completion the user waits for.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use imqueue_common::Level;
use imqueue_redis::keys::{delayed_key, is_reply_queue};
use redis::Cmd;
use tokio::select;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::admission::Admission;
use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::events::EarlierEvents;
use crate::leases::{LeaseTable, QueueSettings};
use crate::receiver::Receiver;
use crate::routing::{Message, Router, Time};
use crate::tasks::broker_io::probe;
use crate::tasks::supervisor::{catch_panic, spawn};
use crate::tasks::{lease_manager, presence, publish, put_back, subscription};
use crate::{Failure, Notification, ReceiverKind, Request};

/// How often a flush checks whether it's done. It's short, because it may be delaying process exit.
const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// How long `queueLength()` waits for a silent broker. Metrics scrapes use it, and time out
/// quickly.
const LENGTH_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a request. Its first step runs immediately, to keep it in order with surrounding
/// messages.
pub(super) fn begin(context: &Rc<Context>, id: u64, request: Request) {
    let context = Rc::clone(context);
    let mut task = Box::pin(async move {
        let bug = || Err((Failure::OutcomeUnknown, "a bug in the transport".to_owned()));
        // Each wrapper would hold its own copy of a future that isn't boxed.
        let served = catch_panic(&context, Box::pin(serve(&context, id, request))).await;
        if let Some(result) = served.unwrap_or_else(|| Some(bug())) {
            context.emit(Notification::Done(id, result));
        }
    });
    if (&mut task).now_or_never().is_none() {
        spawn_local(task);
    }
}

/// Returns the answer, or `None` if it has already been sent.
async fn serve(
    context: &Rc<Context>,
    seq: u64,
    request: Request,
) -> Option<Result<u64, (Failure, String)>> {
    let request_timeout = context.settings.routing.request_timeout;
    match request {
        Request::Connect => {
            let brokers = context.brokers();
            join_all(brokers.iter().map(|broker| {
                broker.unless_silent(context, request_timeout, broker.connected(context))
            }))
            .await;
        }
        Request::Open(id, queue, kind) => {
            let receiver = Rc::new(new_receiver(context, id, queue.into(), kind));
            context
                .receivers
                .borrow_mut()
                .insert(id, Rc::clone(&receiver));
            context
                .brokers()
                .iter()
                .for_each(|broker| receiver.attach(context, broker));
            let opened = Rc::clone(&receiver);
            spawn(context, async move |context| {
                let waiting = presence::enable_after_discovery(context, &opened);
                opened.closed.run_until_cancelled(waiting).await;
            });
            timeout(request_timeout, receiver.ready(context)).await.ok();
            receiver.has_opened.set(true);
        }
        Request::Close(id) => {
            let receiver = context.receivers.borrow().get(&id).cloned();
            if let Some(receiver) = receiver {
                // A message that's still arriving after this is requeued in the background.
                let limit = context.settings.routing.reader_close_timeout();
                timeout(limit, close(context, &receiver)).await.ok();
                context.receivers.borrow_mut().remove(&id);
                subscription::inbox(context, |inbox| inbox.close(id));
                // The result must not overtake the receiver's last replies or events.
                while context.mailbox.has_deliveries(id) {
                    sleep(FLUSH_INTERVAL).await;
                }
            }
        }
        Request::AwaitReceiver(id) => {
            let receiver = context.receivers.borrow().get(&id).cloned();
            if let Some(receiver) = receiver {
                timeout(request_timeout, receiver.ready(context)).await.ok();
            }
        }
        Request::Flush(limit) => {
            let count = match timeout(limit.unwrap_or(Duration::MAX), flushed(context, seq)).await {
                Ok(waiting) => waiting,
                Err(_) => count_outstanding(context, |message| message.seq <= seq),
            };
            return Some(Ok(count as u64));
        }
        Request::FinalFlush => {
            let events = unconfirmed_events(context, |_| true);
            let brokers = context.brokers();
            join_all(brokers.iter().map(|broker| check_on_jobs(context, broker))).await;
            flushed(context, seq).await;
            flush(context, |_, _| events.remaining() == 0).await;
        }
        Request::CloseSender(sender, grace) => {
            let closed_at = (Instant::now(), seq);
            let events = unconfirmed_events(context, |id| id == sender);
            context
                .publishing
                .closed_senders
                .borrow_mut()
                .insert(sender, closed_at);
            let close = |router: &mut Router, now| {
                router.close_sender(sender, seq, grace, now) && events.remaining() == 0
            };
            let mut closed = pin!(flush(context, close));
            select! {
                biased;
                () = &mut closed => {}
                count = stalled(context, sender, seq, &events, grace), if !grace.is_zero() => {
                    context.emit(Notification::Done(seq, Ok(count as u64)));
                    // The sender counts as closing until its messages are settled.
                    closed.await;
                    return None;
                }
            }
            while grace.is_zero() && put_back::holds_up(context, sender, closed_at.0.elapsed()) {
                sleep(FLUSH_INTERVAL).await;
            }
        }
        Request::Publish(event) => {
            publish::publish(context, seq, event).await;
            return None;
        }
        Request::Length(key) => {
            let length = sum(context, command("LLEN", key), LENGTH_TIMEOUT).await;
            return Some(length.ok_or_else(|| (Failure::NoBroker, context.last_failure())));
        }
        Request::Clear(key) => {
            context.route(|router, _| router.clear(&key));
            sum(
                context,
                command("DEL", (&key, delayed_key(&key))),
                request_timeout,
            )
            .await;
        }
        Request::Shutdown { limit, is_error } => {
            debug!(limit_ms = limit.as_millis(), is_error, "shutting down");
            shut_down(context, limit, is_error).await;
            context.route(|router, _| router.abort("the transport has shut down"));
            context.shutdown_waiters.borrow_mut().clear();
        }
    }
    Some(Ok(0))
}

async fn flush(context: &Context, is_done: impl Fn(&mut Router, Time) -> bool) {
    while !context.route(&is_done) {
        sleep(FLUSH_INTERVAL).await;
    }
}

/// Resolves with the number of messages up to `seq` that are waiting for room on a full broker.
async fn flushed(context: &Context, seq: u64) -> usize {
    loop {
        match context.route(|router, _| router.poll_flush(seq)) {
            Some(waiting) => return waiting,
            None => sleep(FLUSH_INTERVAL).await,
        }
    }
}

fn unconfirmed_events(context: &Context, matches: impl Fn(u32) -> bool) -> EarlierEvents {
    context.publishing.unconfirmed.borrow_mut().so_far(matches)
}

/// Waits for a broker that has our jobs to answer. If it doesn't, the router moves them.
async fn check_on_jobs(context: &Context, broker: &Broker) {
    let probe = probe(context);
    let mut answer = pin!(broker.replied(context, &probe));
    let interval = context.settings.routing.tick_interval;
    while context.route(|router, _| router.has_jobs_on(broker.id))
        && timeout(interval, &mut answer).await.is_err()
    {}
}

fn count_outstanding(context: &Context, matches: impl Fn(&Message) -> bool) -> usize {
    context.route(|router, _| router.count_outstanding(matches))
}

/// Resolves once none of a sender's messages has been settled for `limit`, with how many are left.
async fn stalled(
    context: &Context,
    sender: u32,
    seq: u64,
    events: &EarlierEvents,
    limit: Duration,
) -> usize {
    let (mut fewest, mut progress_at) = (usize::MAX, Instant::now());
    loop {
        let count = count_outstanding(context, |message| {
            message.sender == sender && message.seq <= seq
        });
        let count = count + events.remaining();
        if count < fewest {
            (fewest, progress_at) = (count, Instant::now());
        } else if progress_at.elapsed() >= limit {
            return count;
        }
        sleep(context.settings.routing.tick_interval).await;
    }
}

/// Runs a command on every broker and sums the replies, logging any broker that's skipped. Returns
/// `None` if they all are.
async fn sum(context: &Context, command: Cmd, limit: Duration) -> Option<u64> {
    let ask = async |broker: Rc<Broker>| {
        let execution = async {
            broker.connected(context).await;
            broker.execute_one(context, &command).await
        };
        let cause = match broker.unless_silent(context, limit, execution).await {
            Some(Ok(Reply::Integer(count))) => return Some(count as u64),
            Some(Ok(Reply::Error(error))) => error,
            _ => "no reply".to_owned(),
        };
        let problem = format!("queueLength() or clear() skipped this broker: {cause}");
        context
            .log
            .about(&broker, Level::Warn, LogCode::BrokerSkipped, problem);
        None
    };
    join_all(
        context
            .brokers()
            .into_iter()
            .filter(|broker| !broker.is_duplicate.get())
            .map(ask),
    )
    .await
    .into_iter()
    .flatten()
    .reduce(u64::saturating_add)
}

fn new_receiver(context: &Context, id: u32, queue: Rc<str>, kind: ReceiverKind) -> Receiver {
    let mut receiver = Receiver {
        id,
        is_reply_queue: is_reply_queue(&queue),
        queue,
        kind,
        admission: Admission::new(None),
        closed: CancellationToken::new(),
        links: RefCell::default(),
        empty_at: Cell::new(None),
        start_timeout: RefCell::default(),
        has_opened: Cell::new(false),
        has_presence: Cell::new(false),
    };
    if let ReceiverKind::Reader(options) = &receiver.kind {
        let name = receiver.queue.strip_prefix(&format!("{}:", options.prefix));
        let settings = QueueSettings {
            name: name.unwrap_or(&receiver.queue).to_owned(),
            prefix: options.prefix.as_str().into(),
            is_reply_queue: receiver.is_reply_queue,
            lease_ttl: options.lease_ttl,
            concurrency: options.concurrency,
            handler_timeout: options.handler_timeout,
            retries_after_timeout: options.retries_after_timeout,
            retries_failed_jobs: options.retries_failed_jobs,
            retry_delays: options.retry_delays.as_slice().into(),
        };
        let limiter = context.leases(|table, _| table.open_reader(&receiver.queue, settings));
        receiver.admission = Admission::new(limiter);
    }
    receiver
}

/// Closes a receiver, and sets our consumer heartbeat for its queue to "stopped". If the process is
/// killed after that, its messages are requeued without counting as a failure.
async fn close(context: &Context, receiver: &Receiver) {
    let was_open = !receiver.closed.is_cancelled();
    receiver.closed.cancel();
    let ReceiverKind::Reader(options) = &receiver.kind else {
        return receiver.close(context).await;
    };
    if was_open {
        context.leases(|table, _| table.close_reader(&receiver.queue));
    }
    receiver.close(context).await;
    if options.lease_ttl.is_some() {
        flush_leases(context, context.settings.routing.request_timeout).await;
    }
}

/// Waits for the lease table's current steps to run, skipping brokers that are silent for `limit`.
async fn flush_leases(context: &Context, limit: Duration) {
    let brokers = context.brokers();
    join_all(
        brokers
            .iter()
            .map(|broker| lease_manager::flush(context, broker, limit)),
    )
    .await;
}

/// Stops the readers, writes the remaining messages and requeues the leases, all within `limit`.
/// `is_error` is whether the process is exiting with an error. See `leases/shutdown.rs`.
pub(super) async fn shut_down(context: &Context, limit: Duration, is_error: bool) {
    let start = Instant::now();
    let receivers = context.receivers();
    context.leases(|table, now| table.abandon_handlers(is_error, now));
    // Make readers stop waiting for the event loop and requeue the rest of their batches.
    context.batches.borrow_mut().clear();

    // Reserve the last quarter for leases, so that a silent broker can't use up all the time.
    let flush_deadline = start + limit * 3 / 4;
    let closed = join_all(receivers.iter().map(|receiver| close(context, receiver)));
    let flushed = async {
        closed.await;
        // A requeue that its broker rejects becomes a message for the router.
        while put_back::is_pending(context) {
            sleep(FLUSH_INTERVAL).await;
        }
        flush(context, |router, _| {
            router.shut_down() && unconfirmed_events(context, |_| true).remaining() == 0
        })
        .await;
    };
    timeout_at(flush_deadline, flushed).await.ok();

    context.leases(LeaseTable::close);
    let silence_limit = context.settings.routing.final_requeue_timeout();
    let brokers = context.brokers();
    let finished = brokers
        .iter()
        .map(|broker| lease_manager::flush(context, broker, silence_limit));
    timeout_at(start + limit, join_all(finished)).await.ok();
    context.leases(|table, _| table.report_leftovers());
    put_back::log_leftovers(context);
    for broker in brokers
        .iter()
        .filter(|broker| !broker.unleased_pops.is_empty())
    {
        let problem =
            "a pop got no reply before shutdown. If Redis had handed out messages, they are lost";
        context.log.about(
            broker,
            Level::Warn,
            LogCode::PopUnanswered,
            problem.to_owned(),
        );
    }
    if let count @ 1.. = unconfirmed_events(context, |_| true).remaining() as u64 {
        let line = format!("{count} events were still unconfirmed at shutdown");
        context
            .log
            .write(Level::Error, LogCode::PublishFailed, line, count);
    }
}

#[cfg(test)]
mod tests {
    use std::mem;

    use super::*;
    use crate::Publication;

    #[tokio::test(start_paused = true)]
    async fn event_whose_task_panics_holds_up_nothing() {
        let context = Context::for_test();
        context.discovery_finished.cancel();
        // With no broker, the task waits for one, and then panics on this borrow.
        mem::forget(context.publishing.closed_senders.borrow_mut());
        let event = Publication {
            sender: 1,
            channel: "imq:Orders".to_owned(),
            payload: "{}".to_owned(),
            fans_out: false,
            settle_time: Duration::ZERO,
        };
        let published = serve(&context, 1, Request::Publish(event));
        assert!(catch_panic(&context, published).await.is_none());

        assert_eq!(context.router.borrow().waiting_bytes.events, 0);
        let flushed = serve(&context, 2, Request::FinalFlush);
        assert!(timeout(Duration::from_secs(1), flushed).await.is_ok());
    }
}
