//! Lets a batch without leases survive its connection.
//!
//! The script that pops a batch also keeps a copy of it in Redis, under a key that's new for each
//! read, and the next read deletes it. If the reader gives up its connection first, the copy goes
//! back to the front of the queue. Only the plain pops are at risk, as in core: a batch's first
//! message, or both messages in a batch of two.
//!
//! The old connection may still be working, so two rules prevent repeats and losses:
//!
//! - If the script's *reply* is late, the reader ignores it once the restore has begun.
//! - If the *script* is late, it finds the marker that the restore left in its key, and pops
//!   nothing.
//!
//! A reader that stops can't count on being around for its reply, since the broker may have stalled.
//! It writes the restore right behind the script, so that Redis runs either both or neither.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys::{batch_copy_key, scratch_key};
use redis::Cmd;
use tracing::debug;

use super::Reader;
use super::watch::{CopyKeys, ReadWatch};
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{Link, Receiver};
use crate::scripts::{POP_MORE, RESTORE_BATCH};
use crate::system::random;
use crate::tasks::put_back::{MARKER_TTL_MS, PutBack, RETRY_TIME};

/// How long a copy lasts if its reader can't reach the broker. Only a process that's killed during a
/// backlog leaves one behind.
const COPY_TTL: Duration = RETRY_TIME;

/// Once messages are this large, each gets a key of its own. Lua hashes every byte of a new string,
/// so packing them into one would double the cost of a read.
const OWN_KEY_BYTES: usize = 2000;

impl Reader {
    /// Sends the script that pops up to `count` messages and replaces the last copy with theirs.
    pub(super) fn send_pop_more(&mut self, count: usize) {
        let queue = &*self.deliverer.receiver.queue;
        let parts = count * usize::from(self.pacing.largest_bytes() >= OWN_KEY_BYTES);
        let new = Vec::from_iter((0..=parts).map(|_| batch_copy_key(queue, random())));
        let spent = self.spent_copy.take();
        let spent = spent.unwrap_or_else(|| vec![scratch_key(queue)]);
        let args = (
            count,
            self.granted.max_bytes(),
            COPY_TTL.as_millis() as u64,
            parts,
        );
        let script = POP_MORE.eval((queue, &new, &spent), args);
        let keys = CopyKeys { new, spent };
        self.watch.unanswered_copy.replace(Some(keys));
        self.connection.send(&script);
    }

    /// Returns that script's reply, but without its packets if they're already being restored.
    pub(super) async fn receive_pop_more(&mut self) -> io::Result<Reply> {
        let reply = self.reply(Duration::ZERO).await?;
        let is_restored = self.is_restoring && self.reply(Duration::ZERO).await?.error().is_none();
        self.is_restoring = false;
        let copy = self.watch.unanswered_copy.take().map(|keys| keys.new);
        let is_ours = copy.is_some() && !is_restored;
        // After a restore, this deletes its marker, which isn't needed now that the script has run.
        self.spent_copy = copy.filter(|_| is_restored || !reply.items().is_empty());
        Ok(if is_ours || reply.error().is_some() {
            reply
        } else {
            Reply::Nil
        })
    }

    /// Sends the restore behind the unanswered script, if there is one.
    pub(super) fn begin_restore(&mut self) {
        if !self.is_restoring
            && let Some(keys) = &*self.watch.unanswered_copy.borrow()
        {
            self.connection
                .send(&restore_command(&self.deliverer.receiver.queue, keys));
            self.is_restoring = true;
        }
    }

    /// Deletes the last copy when there's no next read to do it. If this fails, the copy expires.
    pub(super) fn delete_spent_copy(&mut self) {
        if let Some(keys) = self.spent_copy.take() {
            let broker = &self.deliverer.link.broker;
            drop(broker.execute(&self.deliverer.context, &[command("DEL", keys)]));
        }
    }
}

/// Starts restoring the batch that a retired reader was waiting for, if any.
pub(super) fn restore_if_unanswered(
    context: &Rc<Context>,
    receiver: &Receiver,
    link: &Link,
    watch: &Rc<ReadWatch>,
) {
    if watch.unanswered_copy.borrow().is_none() {
        return;
    }
    let put_back = PutBack::new(context, receiver, &link.broker, 0);
    let (shared, watch) = (Rc::clone(context), Rc::clone(watch));
    let (queue, broker) = (Rc::clone(&receiver.queue), Rc::clone(&link.broker));
    context.spawn_once(async move {
        let mut claimed = None;
        let script = || {
            // Claim the batch as late as possible. Until then, the old connection may deliver it.
            claimed = claimed.take().or_else(|| watch.unanswered_copy.take());
            Some(restore_command(&queue, claimed.as_ref()?))
        };
        // If scripts are forbidden, the read took no batch.
        if let Some(Reply::Integer(count)) = put_back.keep_trying(&shared, script).await {
            debug!(broker = %broker.endpoint, queue = &*queue, messages = count, "batch restored");
        }
    });
}

fn restore_command(queue: &str, CopyKeys { new, spent }: &CopyKeys) -> Cmd {
    RESTORE_BATCH.eval((queue, new, spent), (MARKER_TTL_MS, new.len() - 1))
}
