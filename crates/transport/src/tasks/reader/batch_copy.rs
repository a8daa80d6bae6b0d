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

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::{batch_copy_key, scratch_key};
use redis::Cmd;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::watch::{CopyKeys, ReadWatch};
use super::{REJECTED_POP_DELAY, Reader};
use crate::api::log_code::LogCode;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{Link, Receiver};
use crate::scripts::{POP_MORE, RESTORE_BATCH};
use crate::system::random;

/// How long a copy lasts if its reader can't reach the broker. It outlasts a restart or a brief
/// partition, and only a process that's killed during a backlog leaves one behind.
const COPY_TTL: Duration = Duration::from_secs(300);

/// Once messages are this large, each gets a key of its own. Lua hashes every byte of a new string,
/// so packing them into one would double the cost of a read.
const OWN_KEY_BYTES: usize = 2000;

impl Reader {
    /// Returns the script that pops up to `count` messages and replaces the last copy with theirs.
    pub(super) fn pop_more_command(&mut self, count: usize) -> Cmd {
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
        script
    }

    /// Returns the packets in that script's reply, or none if they're already being restored.
    pub(super) fn claim_batch<'a>(&mut self, reply: &'a Reply) -> &'a [Reply] {
        let copy = self.watch.unanswered_copy.take().map(|keys| keys.new);
        self.spent_copy = copy.filter(|_| !reply.items().is_empty());
        self.spent_copy.as_ref().map_or(&[], |_| reply.items())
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
    if watch.unanswered_copy.borrow().is_some() {
        let (shared, watch) = (Rc::clone(context), Rc::clone(watch));
        let (queue, endpoint) = (
            Rc::clone(&receiver.queue),
            Arc::clone(&link.broker.endpoint),
        );
        context.spawn_once(async move { restore(&shared, &queue, &endpoint, &watch).await });
    }
}

/// Keeps trying until the copy has expired, since a broker that's dropped may return with its data.
async fn restore(context: &Context, queue: &str, endpoint: &str, watch: &ReadWatch) {
    let expires_at = Instant::now() + COPY_TTL;
    let mut claimed = None;
    while Instant::now() < expires_at {
        let attempt = Rc::clone(&context.restores);
        if let Some(broker) = context.broker_at(endpoint)
            && broker.connected(context).await
        {
            // Claim the batch as late as possible. Until then, the old connection may deliver it.
            claimed = claimed.or_else(|| watch.unanswered_copy.take());
            let Some(CopyKeys { new, spent }) = &claimed else {
                return;
            };
            let args = (COPY_TTL.as_millis() as u64, new.len() - 1);
            let script = RESTORE_BATCH.eval((queue, new, spent), args);
            match broker.replied(context, &script).await {
                Some(Reply::Integer(count)) => {
                    return debug!(broker = %endpoint, queue, messages = count, "batch restored");
                }
                // If scripts are forbidden, the read took no batch.
                Some(reply) if reply.is_forbidden() => return,
                Some(Reply::Error(error)) => {
                    let problem = format!(
                        "a batch from {queue} got no reply, and cannot be restored yet: {error}"
                    );
                    context.log_about(&broker, Level::Warn, LogCode::PopUnanswered, problem);
                }
                _ => {}
            }
        }
        drop(attempt);
        sleep(REJECTED_POP_DELAY).await;
    }
}
