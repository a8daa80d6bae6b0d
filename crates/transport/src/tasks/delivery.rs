//! What happens to the messages that a reader has taken: they go to the event loop, or back to their queue.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use imqueue_redis::keys::scratch_key;
use imqueue_udp_net::Level;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::lease_manager;
use crate::ReceiverKind;
use crate::broker_io::ExecuteError;
use crate::connection::command;
use crate::context::Context;
use crate::leases::{LeaseId, Slot};
use crate::log_code::LogCode;
use crate::receiver::{Link, Receiver};
use crate::resp::Reply;
use crate::routing::Message;
use crate::scripts::PUSH_FRONT;
use crate::system::random;

/// A message that the event loop has not started within this time is requeued, so that another process can take it.
/// The time outlasts the usual pauses of an event loop, such as a garbage collection.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(2);

/// When a blocked event loop goes on, its readers wait for a random part of this time. Otherwise the nearest
/// broker would always deliver first, and a handler that blocks would starve the other brokers.
const MAX_RESUME_DELAY: Duration = Duration::from_millis(100);

/// A message that has left its queue.
pub(crate) struct Taken {
    pub(crate) packet: Bytes,
    /// The lease that holds the message. `None` without leases.
    pub(crate) lease: Option<LeaseId>,
}

impl Taken {
    pub(crate) fn unleased(packet: Bytes) -> Self {
        Self {
            packet,
            lease: None,
        }
    }
}

/// A message that the lease table has accepted: it is no duplicate.
struct Accepted {
    id: LeaseId,
    packet: Bytes,
}

/// Delivers the messages that one reader takes from one broker.
pub(crate) struct Deliverer {
    pub(crate) context: Rc<Context>,
    pub(crate) receiver: Rc<Receiver>,
    pub(crate) link: Rc<Link>,
    /// Whether the event loop needs longer than [`START_TIMEOUT`] for a turn. Each read then takes one message, which
    /// waits for up to `handlerTimeout`. Otherwise a process that computes in long slices would never start a message.
    is_loop_slow: Cell<bool>,
}

impl Deliverer {
    pub(crate) fn new(context: &Rc<Context>, receiver: &Rc<Receiver>, link: &Rc<Link>) -> Self {
        Self {
            context: Rc::clone(context),
            receiver: Rc::clone(receiver),
            link: Rc::clone(link),
            is_loop_slow: Cell::new(false),
        }
    }

    /// A read has found nothing. The next message may come hours later, so it waits only for the usual time.
    pub(crate) fn on_queue_empty(&self) {
        self.is_loop_slow.set(false);
    }

    /// The queue was empty on this broker at that time.
    pub(crate) fn note_empty(&self, time: Instant) {
        self.link.empty_at.set(Some(time));
        self.receiver
            .empty_at
            .update(|latest| latest.max(Some(time)));
    }

    /// Offers messages to the event loop, oldest first, and requeues the messages that no handler starts. `slots` are
    /// the concurrency slots that were reserved for the messages. `emptied_at` is the time of their pop, if that pop
    /// has left the queue empty.
    ///
    /// Returns when the event loop is ready for more. The result sizes the next batch: the number of messages that
    /// were dealt with if the handlers were fast, and otherwise 0.
    pub(crate) async fn deliver(
        &self,
        taken: Vec<Taken>,
        slots: Vec<Slot>,
        emptied_at: Option<Instant>,
    ) -> usize {
        let read_count = taken.len();
        let messages = self.without_duplicates(taken);
        let duplicate_count = read_count - messages.len();
        let offered = &messages[..self.assign_slots(&messages, slots)];
        if offered.is_empty() {
            self.requeue(&messages).await;
            return if self.is_loop_slow.get() {
                0
            } else {
                duplicate_count
            };
        }

        let offered_at = Instant::now();
        let batch = offered[0].id;
        let ids = offered.iter().map(|message| message.id).collect();
        let packets = offered
            .iter()
            .map(|message| message.packet.clone())
            .collect();
        let mut answer = pin!(
            self.context
                .offer(self.receiver.id, &self.link, ids, packets)
        );
        let is_fast = select! {
            biased;
            is_fast = answer.as_mut() => Some(is_fast),
            () = self.start_is_overdue() => None,
        };
        let started_count = offered.len() - self.context.mailbox.withdraw(batch);
        let was_too_late = is_fast.is_none() && started_count < offered.len();
        self.is_loop_slow
            .update(|was_slow| was_too_late || (was_slow && offered_at.elapsed() >= START_TIMEOUT));
        // Not before the offer, since these messages may have waited for long. Requeued ones go on waiting.
        if let Some(time) = emptied_at.filter(|_| started_count == messages.len()) {
            self.note_empty(time);
        }
        self.requeue(&messages[started_count..]).await;

        match is_fast {
            Some(true) if !self.is_loop_slow.get() => duplicate_count + started_count,
            Some(_) => 0,
            // The event loop is blocked. To read on would only hold up more messages.
            None => {
                let resumed = async {
                    answer.await;
                    sleep(MAX_RESUME_DELAY * (random() % 100) as u32 / 100).await;
                };
                self.receiver.unless_ended(&self.link, resumed).await;
                0
            }
        }
    }

    /// Resolves when the waiting messages should be requeued: the event loop has not started them in time, and a broker
    /// could take them back.
    async fn start_is_overdue(&self) {
        let timeout = match &self.receiver.kind {
            ReceiverKind::Reader(options) if self.is_loop_slow.get() => options.handler_timeout,
            _ => Duration::ZERO,
        };
        sleep(timeout.max(START_TIMEOUT)).await;
        while !self.context.is_available() {
            sleep(START_TIMEOUT).await;
        }
    }

    fn without_duplicates(&self, taken: Vec<Taken>) -> Vec<Accepted> {
        self.context.leases(|table, now| {
            let accept = |Taken { packet, lease }| {
                let id = table.on_message(
                    &self.receiver.queue,
                    &self.link.broker.endpoint,
                    lease,
                    &packet,
                    now,
                )?;
                Some(Accepted { id, packet })
            };
            taken.into_iter().filter_map(accept).collect()
        })
    }

    /// Gives a concurrency slot to as many messages as possible. Returns how many messages may start.
    fn assign_slots(&self, messages: &[Accepted], mut slots: Vec<Slot>) -> usize {
        if self.receiver.closed.is_cancelled() {
            return 0;
        }
        let Some(limiter) = &self.receiver.limiter else {
            return messages.len();
        };
        limiter.resize(&mut slots, messages.len());
        let count = slots.len();
        self.context.leases(|table, _| {
            for (message, slot) in messages.iter().zip(slots) {
                table.assign_slot(message.id, slot);
            }
        });
        count
    }

    /// Puts messages back at the front of their queue, in their order. If their own broker fails to do that, the
    /// messages are sent to any broker.
    async fn requeue(&self, messages: &[Accepted]) {
        if messages.is_empty() {
            return;
        }
        let context = &self.context;
        let broker = &self.link.broker;
        let queue = &self.receiver.queue;
        let is_leased = context.lease_table.borrow().is_in_redis(messages[0].id);
        context.leases(|table, now| {
            messages
                .iter()
                .for_each(|message| table.on_not_started(message.id, now))
        });

        let config = &context.settings.routing;
        let is_back = if is_leased {
            lease_manager::flush(context, broker, config.requeue_timeout()).await;
            let table = context.lease_table.borrow();
            Some(!messages.iter().any(|message| table.is_in_redis(message.id)))
        } else if config.outbox_bytes.is_some() {
            // The broker has lost the leases, so the messages go through the outbox.
            Some(false)
        } else {
            self.push_to_front(messages).await
        };

        let copies = messages.iter().map(|message| Message {
            key: Rc::clone(queue),
            // A copy, since the packet may share a much larger buffer, which the outbox would not count.
            packet: Bytes::copy_from_slice(&message.packet),
            may_be_parked: true,
            ..Message::default()
        });
        match is_back {
            // The sender has seen the messages leave the queue, and discards its copies. So our outbox has to protect
            // them now.
            Some(true) if config.outbox_bytes.is_some() => context
                .route(|router, now| router.adopt(broker.id, copies.map(Rc::new).collect(), now)),
            Some(true) => {}
            Some(false) => context.send(copies),
            None => {
                let count = messages.len();
                let problem = format!(
                    "{count} messages of {queue} were put back, but it did not confirm that"
                );
                context.log_about(broker, Level::Error, LogCode::PutBackFailed, problem);
            }
        }
    }

    /// Requeues messages that have no lease. Returns whether Redis has taken the messages, or `None` if the outcome
    /// is unknown.
    async fn push_to_front(&self, messages: &[Accepted]) -> Option<bool> {
        let queue = &*self.receiver.queue;
        let newest_first = messages.iter().rev().map(|message| &message.packet[..]);
        let packets = Vec::from_iter(newest_first);
        let broker = &self.link.broker;
        let mut reply = broker
            .move_data(&self.context, queue, &command("RPUSH", (queue, &packets)))
            .await;
        if reply.as_ref().is_ok_and(Reply::is_forbidden) {
            let script = PUSH_FRONT.eval((queue, scratch_key(queue)), &packets);
            reply = broker.execute_one(&self.context, &script).await;
        }
        match reply {
            Err(ExecuteError::Unknown) => None,
            reply => Some(matches!(reply, Ok(Reply::Integer(_)))),
        }
    }
}
