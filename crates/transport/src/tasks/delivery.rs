//! What happens to the messages that a reader has taken: they go to the event loop, or back to their queue.

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::join;
use imqueue_redis::keys::scratch_key;
use imqueue_udp_net::Level;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::lease_manager;
use crate::broker_io::ExecuteError;
use crate::connection::command;
use crate::context::Context;
use crate::leases::{LeaseId, Slot};
use crate::log_code::LogCode;
use crate::receiver::{Link, Receiver};
use crate::resp::Reply;
use crate::routing::{Message, Time};
use crate::scripts::PUSH_FRONT;
use crate::{Event, ReceiverKind};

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
}

impl Deliverer {
    pub(crate) fn new(context: &Rc<Context>, receiver: &Rc<Receiver>, link: &Rc<Link>) -> Self {
        Self {
            context: Rc::clone(context),
            receiver: Rc::clone(receiver),
            link: Rc::clone(link),
        }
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
            return duplicate_count;
        }

        let offered_at = self.context.started_at.elapsed();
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
            () = self.start_is_overdue(offered_at) => None,
        };
        let started_count = offered.len() - self.context.mailbox.withdraw(batch);
        // Not before the offer, since these messages may have waited for long. Requeued ones go on waiting.
        if let Some(time) = emptied_at.filter(|_| started_count == messages.len()) {
            self.note_empty(time);
        }
        let finished = async {
            // While the event loop is blocked, reading on would only hold up more messages.
            if is_fast.is_none() {
                self.receiver.unless_ended(&self.link, answer).await;
            }
            self.on_batch_done(offered_at, is_fast.is_none() && started_count == 0);
        };
        join(finished, self.requeue(&messages[started_count..])).await;

        match is_fast {
            Some(true) => duplicate_count + started_count,
            _ => 0,
        }
    }

    /// Resolves when the waiting messages should be requeued: the event loop has not started them in time, and a broker
    /// could take them back.
    async fn start_is_overdue(&self, offered_at: Time) {
        loop {
            let deadline = self.receiver.start_timeout.borrow().deadline(offered_at);
            let remaining = deadline.saturating_sub(self.context.started_at.elapsed());
            if !remaining.is_zero() {
                sleep(remaining).await;
            } else if self.context.is_available() {
                return;
            } else {
                sleep(self.context.settings.routing.tick_interval).await;
            }
        }
    }

    /// Updates the start timeout, and suggests `concurrency: 1` once if the handlers turn out to be CPU-bound.
    fn on_batch_done(&self, offered_at: Time, was_missed: bool) {
        let Self {
            context, receiver, ..
        } = self;
        let mut timeout = receiver.start_timeout.borrow_mut();
        timeout.on_batch_done(offered_at, was_missed, context.started_at.elapsed());

        if let Some(time) = timeout.usual_blocking_time()
            && matches!(&receiver.kind, ReceiverKind::Reader(options) if options.concurrency != Some(1))
            && context.brokers.borrow().len() > 1
            && !receiver.has_advised.replace(true)
        {
            let message = format!(
                "the event loop blocks for about {} ms per message of {}, so messages can wait here while other processes are idle. Set \"concurrency: 1\" if this service is CPU-bound",
                time.as_millis(),
                receiver.queue
            );
            context.emit(Event::Log {
                level: Level::Warn,
                code: LogCode::CpuBound,
                subject: (*receiver.queue).into(),
                message,
                count: 0,
            });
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
                    "{count} messages were put back in {queue}, but the broker did not confirm it"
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
            .execute_even_if_full(&self.context, queue, &command("RPUSH", (queue, &packets)))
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
