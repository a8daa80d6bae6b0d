//! Lets a batch without leases survive its connection.
//!
//! The script that pops a batch also keeps a copy of it in Redis, under a key that's new for each
//! read, and the next read deletes it. If the reader gives up its connection first, the copy goes
//! back to the front of the queue. Only the plain pops are at risk, as in core: a batch's first
//! message, or both messages in a batch of two.
//!
//! In a burst, the copy is a list if Redis allows it (`broker/copy_method.rs`).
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

use imqueue_redis::RedisErrorKind::Other;
use imqueue_redis::keys::{batch_copy_key, scratch_key};
use redis::Cmd;
use tracing::debug;

use super::Reader;
use super::watch::{CopyKeys, ReadWatch};
use crate::broker::copy_method::CopyMethod;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{Link, PutBack, Receiver};
use crate::scripts::{POP_MORE, RESTORE_BATCH};
use crate::system::random;
use crate::tasks::delivery::Deliverer;
use crate::tasks::put_back::{MARKER_TTL_MS, RETRY_TIME};
use crate::tasks::supervisor::spawn_once;

/// How long a copy lasts if its reader can't reach the broker. Only a process that's killed during a
/// backlog leaves one behind.
const COPY_TTL: Duration = RETRY_TIME;

impl Reader {
    /// Whether the last batch was large enough for the next copy to be a list.
    fn is_in_burst(&self) -> bool {
        self.pacing.last_batch.is_some_and(|batch| batch.count > 2)
    }

    /// Finds out how to copy a batch, the first time that it matters.
    pub(super) async fn find_copy_method(&mut self) -> io::Result<()> {
        if !self.has_leases && self.is_in_burst() && self.deliverer.link.copy_method.get().is_none()
        {
            let queue = Rc::clone(&self.deliverer.receiver.queue);
            let method = CopyMethod::find(&queue, async |command| self.ask(command).await).await?;
            self.deliverer.link.copy_method.set(Some(method));
        }
        Ok(())
    }

    /// Sends the script that pops up to `count` messages and replaces the last copy with theirs.
    /// Returns whether that's a list.
    pub(super) fn send_pop_more(&mut self, count: usize) -> bool {
        let Deliverer { receiver, link, .. } = &self.deliverer;
        let method = link.copy_method.get().filter(|_| self.is_in_burst());
        let method = method.unwrap_or(CopyMethod::Pack);
        let is_list = method != CopyMethod::Pack;
        let (queue, ttl_ms) = (&*receiver.queue, COPY_TTL.as_millis() as u64);
        let new = batch_copy_key(queue, random());
        let spent = self.spent_copy.take().unwrap_or_else(|| scratch_key(queue));
        let args = (
            count,
            self.granted.max_bytes(),
            ttl_ms,
            <&str>::from(method),
        );
        let script = POP_MORE.eval((queue, &new, &spent), args);
        self.connection.send(&script);
        if is_list {
            self.connection.send(&command("LRANGE", (&new, 0, -1)));
            // This comes last, because a full Redis may evict a key that has a TTL.
            self.connection.send(&command("PEXPIRE", (&new, ttl_ms)));
        }
        let keys = CopyKeys { new, spent };
        self.watch.unanswered_copy.replace(Some(keys));
        is_list
    }

    /// Returns those packets, oldest first, or the script's error. There are no packets if they're
    /// already being restored.
    pub(super) async fn receive_pop_more(&mut self, is_list: bool) -> io::Result<Reply> {
        let mut reply = self.reply(Duration::ZERO).await?;
        if is_list {
            reply = self.receive_list(reply).await?;
        }
        let is_restored = self.is_restoring && self.reply(Duration::ZERO).await?.error().is_none();
        self.is_restoring = false;
        let copy = self.watch.unanswered_copy.take().map(|keys| keys.new);
        let is_ours = copy.is_some() && !is_restored;
        // After a restore, this deletes its marker, which isn't needed now that the script has run.
        self.spent_copy = copy.filter(|_| is_restored || !reply.items().is_empty());
        Ok(match is_ours || reply.error().is_some() {
            true => reply,
            false => Reply::Nil,
        })
    }

    /// Fails if the script has filled a list that we can't read, so that it gets restored.
    async fn receive_list(&mut self, script: Reply) -> io::Result<Reply> {
        let list = self.reply(Duration::ZERO).await?;
        let expiry = self.reply(Duration::ZERO).await?;
        // The ACL may have changed, and providers disable commands in ways of their own.
        let is_refusal = |reply: &Reply| reply.is_forbidden() || reply.is_error(Other);
        if [&script, &list, &expiry].into_iter().any(is_refusal) {
            self.deliverer.link.copy_method.set(Some(CopyMethod::Pack));
        }
        match list {
            Reply::Array(mut packets) => {
                packets.reverse();
                Ok(Reply::Array(packets))
            }
            _ if script.error().is_some() => Ok(Reply::Nil),
            list => {
                self.watch.has_unleased_pop.set(false);
                Err(io::Error::other(list.error().unwrap_or_default()))
            }
        }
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
        if let Some(key) = self.spent_copy.take() {
            let broker = &self.deliverer.link.broker;
            drop(broker.execute(&self.deliverer.context, &[command("DEL", key)]));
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
    spawn_once(context, async move {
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
    RESTORE_BATCH.eval((queue, new, spent), MARKER_TTL_MS)
}
