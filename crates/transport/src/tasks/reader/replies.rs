//! Reads an rpc client's replies.
//!
//! Replies skip the lease table, because only one process ever reads a reply queue. They go
//! straight to the event loop, with no claim and no completion report.
//!
//! With leases, a reply must still survive a connection failure during the pop. Each pop moves its
//! whole batch into one key, which the next read deletes. The lease table only gets involved if a
//! read fails.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redis::Cmd;
use tokio::time::sleep;

use super::Reader;
use super::reservations::Reservations;
use crate::Notification;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::leases::Reservation;
use crate::routing::Message;
use crate::tasks::delivery::Taken;

/// We stop reading while this much is waiting for the event loop, which leaves the rest in Redis.
/// It also caps what one turn can handle, so it has room for several large replies.
const MAX_UNTAKEN_BYTES: usize = 32_000_000;

/// The key holding a batch of replies that we've received. If this is dropped before the next read
/// deletes the key, the lease table deletes it instead.
pub(super) struct ArrivedBatch {
    context: Rc<Context>,
    reservation: Reservation,
}

impl Drop for ArrivedBatch {
    fn drop(&mut self) {
        let lease = self.reservation.lease;
        self.context
            .leases(|table, now| table.on_replies_arrived(lease, now));
    }
}

/// The key that a pop moves its batch into. If this is dropped without a reply, the lease table
/// requeues whatever is in the key.
pub(super) struct ReplyKey {
    reservation: Reservations,
    last_batch: Option<ArrivedBatch>,
    /// The command that deletes that batch's key.
    deletion: Vec<Cmd>,
}

impl Reader {
    /// Deletes the previous batch's key and pops the next batch into a new one.
    pub(super) fn send_into_reply_key(&mut self, count: usize, block_time: Duration) -> ReplyKey {
        let reservation = Reservations::new(&self.deliverer, 1, block_time);
        let last_batch = self.arrived_batch.take();
        let deletion = last_batch
            .iter()
            .map(|batch| command("DEL", &batch.reservation.key));
        let deletion = Vec::from_iter(deletion);
        self.send_moves(&deletion, &reservation.keys().repeat(count), block_time);
        ReplyKey {
            reservation,
            last_batch,
            deletion,
        }
    }

    /// Returns the first pop's reply. If the connection fails, `taken` stays empty.
    pub(super) async fn receive_reply_key(
        &mut self,
        key: ReplyKey,
        count: usize,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let (keys, mut replies) = (key.reservation.keys().repeat(count), Vec::new());
        let moved = self.receive_moves(&key.deletion, &keys, block_time, true, &mut replies);
        let is_deleted = moved.await?;

        let packets = replies.iter().filter_map(|reply| self.packet_in(reply));
        taken.extend(packets.map(Taken::unleased));
        let context = Rc::clone(&self.deliverer.context);
        let reservation = key.reservation.into_answered();
        context.leases(|table, now| {
            if let Some(batch) = key.last_batch.as_ref().filter(|_| is_deleted) {
                table.on_key_empty(batch.reservation.lease, now);
            }
            if taken.is_empty() {
                table.on_key_empty(reservation.lease, now);
            }
        });
        if !taken.is_empty() {
            self.arrived_batch = Some(ArrivedBatch {
                context,
                reservation,
            });
        }
        Ok(replies.swap_remove(0))
    }

    /// Hands replies to the event loop, and returns once there's room for more.
    pub(super) async fn deliver_replies(&mut self, taken: Vec<Taken>) {
        let context = Rc::clone(&self.deliverer.context);
        let receiver = Rc::clone(&self.deliverer.receiver);
        let packets = taken.into_iter().map(|reply| reply.packet);
        // A stopped client may start again, so requeue its replies.
        if receiver.closed.is_cancelled() {
            return context.send(packets.map(|packet| Message {
                key: Rc::clone(&receiver.queue),
                packet: Bytes::copy_from_slice(&packet),
                ..Message::default()
            }));
        }
        context.emit(Notification::Replies {
            receiver: receiver.id,
            endpoint: Arc::clone(&self.deliverer.link.broker.endpoint),
            packets: packets.collect(),
        });
        while context.mailbox.reply_bytes() > MAX_UNTAKEN_BYTES && !self.is_stopping() {
            // The next read may be a while, so let the lease table delete the key.
            self.arrived_batch = None;
            sleep(context.settings.routing.tick_interval).await;
        }
    }
}
