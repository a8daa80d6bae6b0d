//! What happens to the messages that a reader has taken: they go to the user, or back to their queue.

use std::rc::Rc;

use bytes::Bytes;
use imqueue_redis::keys::{dead_letter_key, deaths, is_reply_queue};
use imqueue_udp_net::Level;

use crate::calls::CallError;
use crate::connection::command;
use crate::consumer::{Consumer, Link};
use crate::context::Context;
use crate::gate::{Pause, Slot};
use crate::lease::{ALONE_AFTER, Change, Lease, MAX_DEATHS};
use crate::resp::Reply;
use crate::routing::Message;
use crate::running::Delivery;

/// A message that has left its queue.
pub(crate) struct Taken {
    pub(crate) packet: Bytes,
    pub(crate) lease: Option<Rc<Lease>>,
}

/// One consumer on one broker.
pub(crate) struct Courier {
    pub(crate) context: Rc<Context>,
    pub(crate) consumer: Rc<Consumer>,
    pub(crate) link: Rc<Link>,
}

impl Courier {
    /// Takes messages, oldest first, and the slots that were reserved for them. Returns how many the handlers
    /// have got, if that was fast. Else 0.
    pub(crate) async fn deliver(&self, mut taken: Vec<Taken>, mut slots: Vec<Slot>) -> usize {
        let is_suspect = |it: &Taken| it.lease.is_some() && deaths(&it.packet) >= ALONE_AFTER;
        let mut count = taken.len();
        if !is_reply_queue(&self.consumer.queue) {
            count = taken.iter().position(is_suspect).unwrap_or(count);
        }
        if count == 0 {
            drop(slots);
            self.put_back(taken.split_off(1)).await;
            self.deliver_alone(taken).await;
            return 0;
        }
        if let Some(gate) = &self.consumer.gate {
            gate.fill(&mut slots, count);
            count = slots.len();
        }
        let rest = taken.split_off(count);
        let (fast_count, mut left) = self.dispatch(taken, slots, None).await;
        left.extend(rest);
        self.put_back(left).await;
        fast_count
    }

    /// Takes one message, whose consumer has died before.
    async fn deliver_alone(&self, mut taken: Vec<Taken>) {
        let (context, broker, queue) = (&self.context, &self.link.broker, &self.consumer.queue);
        let (Some(lease), Some(gate)) = (taken[0].lease.clone(), &self.consumer.gate) else {
            return;
        };
        let deaths = deaths(&taken[0].packet);
        if deaths >= MAX_DEATHS {
            if lease.change(Change::Bury).await {
                let list = dead_letter_key(queue);
                let line = format!(
                    "a message is now in {list}, since its consumer has died {deaths} times"
                );
                context.log_about(broker, Level::Error, "deadLetter", line);
            }
            return;
        }
        let Some(pause) = gate.pause() else {
            return self.put_back(taken).await;
        };
        if let Some(slot) = self.consumer.unless_ended(&self.link, pause.enter()).await {
            let line = format!(
                "a message of {queue} runs alone, since its consumer has died {deaths} times"
            );
            context.log_about(broker, Level::Warn, "runsAlone", line);
            let counted = lease.change(Change::Count(deaths + 1));
            broker
                .unless_silent(context, context.settings.routing.ping_timeout, counted)
                .await;
            drop(lease);
            (_, taken) = self.dispatch(taken, vec![slot], Some(pause)).await;
        }
        self.put_back(taken).await;
    }

    /// Returns the result of [`deliver`](Self::deliver), and the messages that no handler has got.
    async fn dispatch(
        &self,
        taken: Vec<Taken>,
        slots: Vec<Slot>,
        mut pause: Option<Rc<Pause>>,
    ) -> (usize, Vec<Taken>) {
        if taken.is_empty() || self.consumer.closed.is_cancelled() {
            return (0, taken);
        }
        let (context, mut slots) = (&self.context, slots.into_iter());
        let (first, mut packets) = (context.new_message_ids(taken.len()), Vec::new());
        for (id, Taken { packet, lease }) in (first..).zip(taken) {
            let delivery = Delivery {
                lease,
                slot: slots.next(),
                pause: pause.take(),
            };
            // Only then does the user tell us when its handlers have ended.
            if delivery.lease.is_some()
                || self
                    .consumer
                    .gate
                    .as_ref()
                    .is_some_and(|it| it.is_limited())
            {
                context.running.add(id, delivery);
            }
            packets.push(packet);
        }
        let (count, is_fast) = context
            .dispatch(self.consumer.id, first, &self.link.broker, packets.clone())
            .await;
        let left = (first..)
            .zip(packets)
            .skip(count)
            .map(|(id, packet)| Taken {
                packet,
                lease: context.running.withdraw(id).and_then(|it| it.lease),
            });
        (if is_fast { count } else { 0 }, left.collect())
    }

    /// To the front of their queue, in their order. If that fails, any broker will do.
    async fn put_back(&self, taken: Vec<Taken>) {
        if taken.is_empty() {
            return;
        }
        let (context, broker, queue) = (&self.context, &self.link.broker, &self.consumer.queue);
        let config = &context.settings.routing;
        let is_back = match config.outbox_bytes {
            None => self.push_back(&taken).await,
            // A duplicate is better than a wait.
            Some(_) => {
                let pushed =
                    broker.unless_silent(context, config.redeliver_after, self.push_back(&taken));
                Some(pushed.await == Some(Some(true)))
            }
        };
        let count = taken.len();
        let messages = taken.into_iter().map(|it| Message {
            key: Rc::clone(queue),
            packet: it.packet,
            ..Message::default()
        });
        match is_back {
            // Their sender has seen them leave the queue, so the backup is now ours.
            Some(true) => context
                .route(|router, now| router.adopt(broker.id, messages.map(Rc::new).collect(), now)),
            Some(false) => context.send(messages),
            None => {
                let problem = format!(
                    "{count} messages of {queue} were put back, but it did not confirm that"
                );
                context.log_about(broker, Level::Error, "putBackFailed", problem);
            }
        }
    }

    /// Whether they are back in their queue. `None` if that is unknown.
    async fn push_back(&self, taken: &[Taken]) -> Option<bool> {
        let (queue, newest_first) = (&*self.consumer.queue, taken.iter().rev());
        if let Some(lease) = &taken[0].lease {
            let leases = newest_first.filter_map(|it| it.lease.clone());
            return Some(lease.holder.change(leases.collect(), Change::PutBack).await);
        }
        let push = command(
            "RPUSH",
            (queue, Vec::from_iter(newest_first.map(|it| &it.packet[..]))),
        );
        match self
            .link
            .broker
            .move_data(&self.context, queue, &push)
            .await
        {
            Err(CallError::Unknown) => None,
            reply => Some(matches!(reply, Ok(Reply::Integer(_)))),
        }
    }
}
