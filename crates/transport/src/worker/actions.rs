//! Executes what the router decides.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use imqueue_udp_net::Level;
use redis::cmd;

use super::Worker;
use crate::broker::{Broker, Purpose};
use crate::routing::{Action, Message, State};
use crate::running::End;
use crate::{Event, delay};

impl Worker {
    pub(super) fn execute(self: &Rc<Self>, action: Action) {
        let with = |id, call: &dyn Fn(&Rc<Broker>)| self.broker(id).iter().for_each(call);
        match action {
            Action::Write(id, messages) => {
                self.accept(&messages);
                with(id, &|broker| broker.write(&messages));
            }
            Action::Force(id, replies) => with(id, &|broker| broker.force(&replies)),
            Action::Search(id, messages) => with(id, &|broker| broker.search(&messages)),
            Action::Kept(messages) => self.accept(&messages),
            Action::Stalled { replies, cause, is_full } => {
                if is_full {
                    self.end_replies(&replies, End::Done);
                }
                let line = format!("replies for {} wait, since no broker takes them: {cause}", replies[0].key);
                self.log(Level::Warn, "repliesWait", line);
            }
            Action::Poll(id, poll) => with(id, &|broker| broker.poll(&poll)),
            Action::Ping(id) => with(id, &|broker| broker.request(&[cmd("PING")], Purpose::Ping)),
            Action::Dequeued(bytes) => drop(self.mailbox.unsent_bytes.fetch_sub(bytes, Relaxed)),
            Action::Confirmed(id, messages) => {
                self.mailbox.confirm(tracked_tickets(&messages));
                self.end_replies(&messages, End::Done);
                if let Message { key, delay: Some(delay), .. } = &*messages[0] {
                    with(id, &|broker| delay::schedule(self, broker, key, delay.score));
                }
            }
            Action::Failed { messages, failure, cause, broker } => {
                let at = broker.and_then(|id| self.broker(id)).map(|it| format!(" at {}", it.endpoint));
                self.end_replies(&messages, End::Failed);
                for messages in messages.chunk_by(|a, b| a.key == b.key) {
                    self.emit(Event::Failed {
                        tickets: tracked_tickets(messages).collect(),
                        first_ticket: messages.iter().map(|it| it.ticket).min().unwrap_or_default(),
                        count: messages.len(),
                        failure,
                        target: format!("{}{}", messages[0].key, at.as_deref().unwrap_or_default()),
                        cause: cause.clone().unwrap_or_else(|| self.last_failure()),
                    });
                }
            }
            Action::StateChanged(id, state) => with(id, &|broker| self.on_state_changed(broker, state)),
            Action::CircuitOpened(id, cause) => {
                with(id, &|it| self.emit(Event::Circuit(Arc::clone(&it.endpoint), true, cause.clone())));
            }
            Action::CircuitClosed(id, cause) => {
                with(id, &|it| self.emit(Event::Circuit(Arc::clone(&it.endpoint), false, cause.clone())));
            }
            Action::AllHung(id) => with(id, &|broker| {
                let problem = "it does not reply, and no other broker works".to_owned();
                self.log_about(broker, Level::Warn, "allHung", problem);
            }),
            Action::Forgotten(count) => self.log(
                Level::Warn,
                "outboxFull",
                format!("the outbox is full (option \"maxOutboxBytes\"): {count} messages are not redelivered if their broker crashes"),
            ),
        }
    }

    fn accept(&self, messages: &[Rc<Message>]) {
        let awaited = messages.iter().filter(|it| it.is_awaited.take());
        awaited.for_each(|it| self.emit(Event::Accepted(it.ticket)));
    }

    fn end_replies(&self, messages: &[Rc<Message>], end: End) {
        let answered = messages.iter().filter_map(|it| it.answers.take());
        answered.for_each(|id| self.running.end(id, end));
    }

    fn on_state_changed(self: &Rc<Self>, broker: &Rc<Broker>, state: State) {
        let life = broker.life.borrow().clone();
        match state {
            State::Connected(_) => drop(self.last_failure.take()),
            State::Connecting(_) if life.is_cancelled() => self.connect(broker),
            State::Connecting(_) => {}
            State::Lost | State::Gone => {
                broker.disconnect();
                life.cancel();
                broker.timers.borrow_mut().clear();
                self.emit(Event::Lost(Arc::clone(&broker.endpoint)));
                if state == State::Gone {
                    self.brokers.borrow_mut().remove(&broker.id);
                }
            }
        }
        broker.state_changed.notify_waiters();
        self.update_availability();
    }
}

/// A sender learns only one outcome of a message.
fn tracked_tickets(messages: &[Rc<Message>]) -> impl Iterator<Item = u64> {
    messages
        .iter()
        .filter(|it| it.is_tracked.take())
        .map(|it| it.ticket)
}
