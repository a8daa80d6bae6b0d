//! The lease keys that one pop moves its messages into.

use std::mem;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use imqueue_redis::keys::register_leases;
use redis::Cmd;

use crate::context::Context;
use crate::leases::Reservation;
use crate::system::unix_millis;
use crate::tasks::delivery::{Deliverer, Taken};

/// Any key that's dropped without a reply is in doubt, and the lease table recovers its message.
pub(super) struct Reservations {
    context: Rc<Context>,
    unanswered: Vec<Reservation>,
}

impl Reservations {
    pub(super) fn new(deliverer: &Deliverer, count: usize, block_time: Duration) -> Self {
        let context = Rc::clone(&deliverer.context);
        let (queue, broker) = (&deliverer.receiver.queue, &deliverer.link.broker.endpoint);
        let deadline_unix_ms = unix_millis() + block_time.as_millis() as u64;
        let unanswered = context.leases(|table, now| {
            Vec::from_iter((0..count).map(|_| table.reserve(queue, broker, deadline_unix_ms, now)))
        });
        Self {
            context,
            unanswered,
        }
    }

    /// Returns the commands that must run before a pop fills the keys.
    pub(super) fn registration(&self, queue: &str) -> Vec<Cmd> {
        let leases = Vec::from_iter(self.unanswered.iter().map(|each| (each.lease, &*each.key)));
        register_leases(
            queue,
            self.context.lease_table.borrow().consumer_id(),
            &leases,
        )
    }

    /// Returns a reply queue's only key, once its pop has been answered.
    pub(super) fn into_answered(mut self) -> Reservation {
        self.unanswered.remove(0)
    }

    pub(super) fn keys(&self) -> Vec<&str> {
        self.unanswered.iter().map(|each| &*each.key).collect()
    }

    /// Takes the reply for each key in order, which is `None` if the key stayed empty.
    pub(super) fn fill(mut self, packets: Vec<Option<Bytes>>, taken: &mut Vec<Taken>) {
        let answered = self
            .unanswered
            .drain(..packets.len().min(self.unanswered.len()));
        self.context.leases(|table, now| {
            for (Reservation { lease, .. }, packet) in answered.zip(packets) {
                match packet {
                    Some(packet) => taken.push(Taken {
                        packet,
                        lease: Some(lease),
                    }),
                    None => table.on_key_empty(lease, now),
                }
            }
        });
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        for Reservation { lease, .. } in mem::take(&mut self.unanswered) {
            self.context
                .leases(|table, now| table.on_pop_unanswered(lease, now));
        }
    }
}
