//! Executes the router's actions.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use imqueue_common::Level;
use redis::cmd;

use super::sources::await_return;
use crate::api::log_code::LogCode;
use crate::broker::{Broker, Purpose};
use crate::context::Context;
use crate::routing::{Action, BrokerId, ConnectionState, Message, OnFailure, Tracking};
use crate::tasks::supervisor::spawn;
use crate::tasks::{self, old_writer, timer};
use crate::{Failure, Notification};

const OUTBOX_IS_FULL: &str = "the outbox is full (see \"maxOutboxBytes\")";

pub(super) fn execute(context: &Rc<Context>, action: Action) {
    // An earlier action in the same list may have removed the broker.
    let with_broker = |id, act: &dyn Fn(&Rc<Broker>)| context.broker(id).iter().for_each(act);
    let report_circuit = |id, is_open, cause| {
        if let Some(broker) = context.broker(id) {
            context.emit(Notification::Circuit(
                Arc::clone(&broker.endpoint),
                is_open,
                cause,
            ));
        }
    };
    match action {
        Action::Write(id, messages) => {
            // The writer accepts jobs, once they've left the process.
            if !messages.iter().any(|message| message.is_job) {
                context.accept(&messages);
            }
            with_broker(id, &|broker| broker.write(&messages));
        }
        Action::Force(id, messages) => with_broker(id, &|broker| broker.force(&messages)),
        Action::Poll(id, poll) => with_broker(id, &|broker| broker.poll(&poll)),
        Action::Search(id, messages) => with_broker(id, &|broker| broker.search(&messages)),
        Action::Ping(id) => {
            with_broker(id, &|broker| broker.request(&[cmd("PING")], Purpose::Ping))
        }
        Action::AskDrainState(id) => with_broker(id, &|broker| broker.ask_drain_state()),
        Action::Move(id, step, messages) => {
            with_broker(id, &|broker| broker.move_stranded(step, &messages))
        }
        Action::QueueUnread(id, queue) => {
            with_broker(id, &|broker| log_unread_queue(context, broker, &queue))
        }
        Action::Kept(messages) => context.accept(&messages),
        Action::RepliesStalled {
            replies,
            cause,
            is_full,
        } => on_replies_stalled(context, &replies, &cause, is_full),
        Action::JobsParked(cause) => {
            let line =
                format!("no broker accepts jobs, so they are waiting in this process: {cause}");
            context
                .log
                .write(Level::Warn, LogCode::JobsBlocked, line, 0);
        }
        Action::Dequeued(bytes) => drop(context.mailbox.unsent_bytes.fetch_sub(bytes, Relaxed)),
        Action::Confirmed(id, messages) => on_confirmed(context, id, &messages),
        Action::Completed(messages) => {
            context.accept(&messages);
            confirm(context, messages.iter());
            complete_replies(context, &messages, true);
        }
        Action::Resent(endpoint, count) => log_resent_calls(context, endpoint, count),
        Action::Failed {
            messages,
            failure,
            cause,
            broker,
        } => on_failed(context, &messages, failure, cause, broker),
        Action::StateChanged(id, state) => {
            with_broker(id, &|broker| on_state_changed(context, broker, state))
        }
        Action::CircuitOpened(id, cause) => report_circuit(id, true, cause),
        Action::CircuitClosed(id, cause) => report_circuit(id, false, cause),
        Action::LastBrokerTimedOut(id) => with_broker(id, &|broker| {
            let problem =
                "this broker is not responding, and no other broker is available".to_owned();
            context
                .log
                .about(broker, Level::Warn, LogCode::AllBrokersHung, problem);
        }),
        Action::OutboxOverflowed(count) => log_full_outbox(context, count),
    }
}

fn on_confirmed(context: &Rc<Context>, id: BrokerId, messages: &[Rc<Message>]) {
    context.accept(messages);
    // An in-flight call may be resent, and that write can still fail.
    let finished = messages
        .iter()
        .filter(|message| !message.is_in_flight_call());
    confirm(context, finished);
    confirm_replies(context, messages);
    if let Some(delay) = &messages[0].delay
        && let Some(broker) = context.broker(id)
    {
        timer::schedule(context, &broker, &messages[0].key, delay.score);
    }
}

/// Notifies the senders, with one notification per run of messages that share a queue and a cause.
fn on_failed(
    context: &Context,
    messages: &[Rc<Message>],
    failure: Failure,
    cause: Option<String>,
    broker: Option<BrokerId>,
) {
    let broker = broker.and_then(|id| context.broker(id));
    let at_broker = broker.map_or(String::new(), |broker| format!(" at {}", broker.endpoint));
    complete_replies(context, messages, false);
    let are_alike = |left: &Rc<Message>, right: &Rc<Message>| {
        left.key == right.key && left.lacks_room() == right.lacks_room()
    };
    for messages in messages.chunk_by(are_alike) {
        // As in core, a `send()` doesn't reject if its message may still arrive.
        let resolves = |message: &&Rc<Message>| {
            let rejects = message.on_failure == OnFailure::Reject || message.tracking.get().is_on();
            failure == Failure::OutcomeUnknown || !rejects
        };
        context.accept(&Vec::from_iter(messages.iter().filter(resolves).cloned()));
        let mut cause = cause.clone().unwrap_or_else(|| context.last_failure());
        if messages[0].lacks_room() {
            let line = format!("{OUTBOX_IS_FULL}, so new jobs are being refused: {cause}");
            context.log.write(
                Level::Warn,
                LogCode::JobsRefused,
                line,
                messages.len() as u64,
            );
            cause = format!("{OUTBOX_IS_FULL}, and {cause}");
        }
        let first_seq = messages.iter().map(|message| message.seq).min();
        // Take both states, so that a sender only sees one outcome per message.
        let is_watched = |message: &&Rc<Message>| {
            message.tracking.take().is_on() | message.send.take().is_waiting()
        };
        context.emit(Notification::Failed {
            seqs: messages
                .iter()
                .filter(is_watched)
                .map(|message| message.seq)
                .collect(),
            first_seq: first_seq.unwrap_or_default(),
            count: messages.len(),
            failure,
            target: format!("{}{at_broker}", messages[0].key),
            cause,
        });
    }
}

fn on_replies_stalled(context: &Context, replies: &[Rc<Message>], cause: &str, is_full: bool) {
    // Deleting the requests' leases is the only way to make room for their replies.
    if is_full {
        complete_replies(context, replies, true);
    }
    let queue = &replies[0].key;
    let line = format!("replies for {queue} are waiting because no broker accepts them: {cause}");
    context.log.write(
        Level::Warn,
        LogCode::RepliesBlocked,
        line,
        replies.len() as u64,
    );
}

fn log_resent_calls(context: &Context, endpoint: Arc<str>, count: usize) {
    let message = format!(
        "{endpoint} has restarted or cannot be read, so {count} unanswered calls are being \
         resent. They may run twice"
    );
    context.log.write_for(
        endpoint,
        Level::Warn,
        LogCode::CallsResent,
        message,
        count as u64,
    );
}

fn log_unread_queue(context: &Context, broker: &Broker, queue: &str) {
    let endpoint = &broker.endpoint;
    let subject = format!("{endpoint} {queue}").into();
    let message = format!(
        "{endpoint}: nobody reads {queue} on this broker, so its messages go to other brokers. \
         Check that its consumers can discover and reach this one"
    );
    context
        .log
        .write_for(subject, Level::Warn, LogCode::QueueUnread, message, 0);
}

fn log_full_outbox(context: &Context, count: u64) {
    let line = format!(
        "{OUTBOX_IS_FULL}, so it evicted its copies of {count} messages, which can no longer be \
         resent"
    );
    context
        .log
        .write(Level::Warn, LogCode::OutboxFull, line, count);
}

/// Reports the tracked messages as confirmed, and wakes the event loop if a caller is waiting.
fn confirm<'a>(context: &Context, messages: impl Iterator<Item = &'a Rc<Message>> + Clone) {
    let is_eager = messages
        .clone()
        .any(|message| message.tracking.get() == Tracking::Eager);
    let tracked = messages.filter(|message| message.tracking.take().is_on());
    context
        .mailbox
        .confirm(tracked.map(|message| message.seq), is_eager);
}

/// Tells the lease table that any replies among these messages were confirmed. A rerouted reply
/// keeps its lease until [`Action::Completed`], or until the lease table stops waiting.
fn confirm_replies(context: &Context, messages: &[Rc<Message>]) {
    context.leases(|table, now| {
        for message in messages {
            if let Some(request) = message.answers.get().filter(|_| message.is_rerouted.get()) {
                table.on_reply_rerouted(request, now);
            } else if let Some(request) = message.answers.take() {
                table.on_reply_completed(request, true, now);
            }
        }
    });
}

/// Tells the lease table that any replies among these messages are no longer pending.
fn complete_replies(context: &Context, messages: &[Rc<Message>], is_confirmed: bool) {
    context.leases(|table, now| {
        for request in messages.iter().filter_map(|message| message.answers.take()) {
            table.on_reply_completed(request, is_confirmed, now);
        }
    });
}

fn on_state_changed(context: &Rc<Context>, broker: &Rc<Broker>, state: ConnectionState) {
    let redis_lost = broker.redis_lost.borrow().clone();
    match state {
        ConnectionState::Connected(_) => drop(context.last_failure.take()),
        ConnectionState::Connecting(_) if redis_lost.is_cancelled() => {
            tasks::start(context, broker)
        }
        ConnectionState::Connecting(_) => {}
        ConnectionState::Lost | ConnectionState::Gone => {
            let writer = broker.take_writer("the broker was dropped");
            old_writer::finish_unheard(context, broker, writer);
            redis_lost.cancel();
            broker.timers.borrow_mut().clear();
            broker.lease_waiters.borrow_mut().clear();
            context.leases(|table, _| table.on_broker_lost(&broker.endpoint));
            context.emit(Notification::Lost(Arc::clone(&broker.endpoint)));
            if state == ConnectionState::Gone {
                context.brokers.borrow_mut().remove(&broker.id);
            }
            let endpoint = Arc::clone(&broker.endpoint);
            spawn(context, async move |context| {
                await_return(context, &endpoint).await
            });
        }
    }
    broker.state_changed.notify_waiters();
    context.update_availability();
}
