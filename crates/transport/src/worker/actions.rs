//! Executes what the router decides.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use imqueue_redis::keys::is_reply_queue;
use imqueue_udp_net::Level;
use redis::cmd;

use super::sources::await_return;
use crate::Event;
use crate::broker::{Broker, Purpose};
use crate::context::Context;
use crate::routing::{Action, Message, State};
use crate::tasks::{self, timer};

pub(super) fn execute(context: &Rc<Context>, action: Action) {
    let with = |id, call: &dyn Fn(&Rc<Broker>)| context.broker(id).iter().for_each(call);
    match action {
            Action::Write(id, messages) => {
                accept(context, &messages);
                with(id, &|broker| broker.write(&messages));
            }
            Action::Force(id, replies) => with(id, &|broker| broker.force(&replies)),
            Action::Search(id, messages) => with(id, &|broker| broker.search(&messages)),
            Action::Kept(messages) => accept(context, &messages),
            Action::Stalled { replies, cause, is_full } => {
                // The end of their leases is the only thing that makes room.
                if is_full {
                    end_replies(context, &replies, true);
                }
                let line = format!("replies for {} wait, since no broker takes them: {cause}", replies[0].key);
                context.log(Level::Warn, "repliesWait", line, replies.len() as u64);
            }
            Action::Poll(id, poll) => with(id, &|broker| broker.poll(&poll)),
            Action::Ping(id) => with(id, &|broker| broker.request(&[cmd("PING")], Purpose::Ping)),
            Action::AskDrainState(id) => with(id, &|broker| broker.ask_drain_state()),
            Action::Dequeued(bytes) => drop(context.mailbox.unsent_bytes.fetch_sub(bytes, Relaxed)),
            Action::Confirmed(id, messages) => {
                // An open call may be sent again, and that can still fail.
                let finished = messages.iter().filter(|message| !message.is_open_call());
                context.mailbox.confirm(tracked_tickets(finished));
                confirm_replies(context, &messages);
                if let Message { key, delay: Some(delay), .. } = &*messages[0] {
                    with(id, &|broker| timer::schedule(context, broker, key, delay.score));
                }
            }
            Action::Closed(messages) => {
                context.mailbox.confirm(tracked_tickets(&messages));
                end_replies(context, &messages, true);
            }
            Action::Resent(endpoint, count) => {
                let message = format!(
                    "{endpoint} has restarted or cannot be read, so {count} unanswered calls are sent again. They may run twice"
                );
                context.emit(Event::Log { level: Level::Warn, code: "callsResent", subject: endpoint, message, count: count as u64 });
            }
            Action::Failed { messages, failure, cause, broker } => {
                let at = broker.and_then(|id| context.broker(id)).map(|it| format!(" at {}", it.endpoint));
                end_replies(context, &messages, false);
                for messages in messages.chunk_by(|a, b| a.key == b.key) {
                    // A service of rpc 1.x would crash if the `send()` of its reply rejected.
                    if is_reply_queue(&messages[0].key) {
                        accept(context, messages);
                    }
                    context.emit(Event::Failed {
                        tickets: tracked_tickets(messages).collect(),
                        first_ticket: messages.iter().map(|it| it.ticket).min().unwrap_or_default(),
                        count: messages.len(),
                        failure,
                        target: format!("{}{}", messages[0].key, at.as_deref().unwrap_or_default()),
                        cause: cause.clone().unwrap_or_else(|| context.last_failure()),
                    });
                }
            }
            Action::StateChanged(id, state) => with(id, &|broker| on_state_changed(context, broker, state)),
            Action::CircuitOpened(id, cause) => {
                with(id, &|it| context.emit(Event::Circuit(Arc::clone(&it.endpoint), true, cause.clone())));
            }
            Action::CircuitClosed(id, cause) => {
                with(id, &|it| context.emit(Event::Circuit(Arc::clone(&it.endpoint), false, cause.clone())));
            }
            Action::AllHung(id) => with(id, &|broker| {
                let problem = "it does not reply, and no other broker works".to_owned();
                context.log_about(broker, Level::Warn, "allHung", problem);
            }),
            Action::Forgotten(count) => context.log(
                Level::Warn,
                "outboxFull",
                format!("the outbox is full (option \"maxOutboxBytes\"): {count} messages are not sent again if their broker is lost"),
                count,
            ),
        }
}

fn accept(context: &Context, messages: &[Rc<Message>]) {
    for message in messages.iter().filter(|message| message.is_awaited.take()) {
        message.start_call_timer(context.started_at.elapsed());
        context.emit(Event::Accepted(message.ticket));
    }
}

/// A diverted reply holds its lease until [`Action::Closed`], or until the lease table stops waiting.
fn confirm_replies(context: &Context, messages: &[Rc<Message>]) {
    context.leases(|table, now| {
        for message in messages {
            if let Some(request) = message.answers.get().filter(|_| message.is_diverted.get()) {
                table.on_reply_diverted(request, now);
            } else if let Some(request) = message.answers.take() {
                table.on_reply_ended(request, true, now);
            }
        }
    });
}

/// Tells the lease table of those messages that are replies.
fn end_replies(context: &Context, messages: &[Rc<Message>], is_confirmed: bool) {
    context.leases(|table, now| {
        for request in messages.iter().filter_map(|message| message.answers.take()) {
            table.on_reply_ended(request, is_confirmed, now);
        }
    });
}

fn on_state_changed(context: &Rc<Context>, broker: &Rc<Broker>, state: State) {
    let life = broker.life.borrow().clone();
    match state {
        State::Connected(_) => drop(context.last_failure.take()),
        State::Connecting(_) if life.is_cancelled() => tasks::start(context, broker),
        State::Connecting(_) => {}
        State::Lost | State::Gone => {
            broker.disconnect();
            life.cancel();
            broker.timers.borrow_mut().clear();
            broker.lease_waiters.borrow_mut().clear();
            context.leases(|table, _| table.on_broker_lost(&broker.endpoint));
            context.emit(Event::Lost(Arc::clone(&broker.endpoint)));
            if state == State::Gone {
                context.brokers.borrow_mut().remove(&broker.id);
            }
            let endpoint = Arc::clone(&broker.endpoint);
            context.spawn(async move |context| await_return(context, &endpoint).await);
        }
    }
    broker.state_changed.notify_waiters();
    context.update_availability();
}

/// A sender learns only one outcome of a message.
fn tracked_tickets<'a>(
    messages: impl IntoIterator<Item = &'a Rc<Message>>,
) -> impl Iterator<Item = u64> {
    messages
        .into_iter()
        .filter(|it| it.is_tracked.take())
        .map(|it| it.ticket)
}
