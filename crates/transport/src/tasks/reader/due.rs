//! Moves a queue's delayed messages when they're due, in case their sender has exited.

use std::io;
use std::rc::Rc;

use tokio::time::Instant;

use super::Reader;
use crate::broker::delay;
use crate::client::resp::Reply;
use crate::system::unix_millis;

impl Reader {
    /// Whether [`move_due`](Self::move_due) has anything to do.
    pub(super) fn has_due_work(&self) -> bool {
        self.next_due <= unix_millis() || self.due_check_at <= Instant::now()
    }

    /// Moves delayed messages to the queue if any are due, or else checks when the next one will
    /// be.
    pub(super) async fn move_due(&mut self) -> io::Result<()> {
        let queue = Rc::clone(&self.deliverer.receiver.queue);
        let interval_ms = self.pacing.max_block_time().as_millis() as u64;
        let reply = if self.next_due <= unix_millis() {
            let reply = match self.ask(&delay::move_due(&queue)).await? {
                rejection @ Reply::Error(_) => {
                    match self.ask(&delay::load_script()).await?.as_str() {
                        Some(hash) => self.ask(&delay::move_due_by_hash(&queue, hash)).await?,
                        None => rejection,
                    }
                }
                reply => reply,
            };
            self.next_due = delay::next_due(&reply).unwrap_or(u64::MAX);
            // Back off if another process got there first, or every reader would run the script for
            // every message.
            self.due_backoff_ms = match delay::has_moved_none(&reply) {
                true => (2 * self.due_backoff_ms + 10).min(interval_ms),
                false => 0,
            };
            self.next_due = self.next_due.max(unix_millis() + self.due_backoff_ms);
            reply
        } else if self.due_check_at <= Instant::now() {
            // Look two intervals ahead, since the next check may be late by one blocking pop.
            let latest = (unix_millis() + 2 * interval_ms).min(self.next_due - 1);
            let reply = self.ask_next_due(&queue, latest).await?;
            self.next_due = self
                .next_due
                .min(delay::next_due(&reply).unwrap_or(u64::MAX));
            reply
        } else {
            return Ok(());
        };
        self.due_check_at = Instant::now() + self.pacing.max_block_time();
        if let Some(error) = reply.error() {
            self.report(
                "OnProcessDelayed",
                "cannot move the delayed messages for",
                error,
            );
        }
        Ok(())
    }

    async fn ask_next_due(&mut self, queue: &str, latest: u64) -> io::Result<Reply> {
        // There are many reply queues and they rarely have delayed messages, so they use the
        // cheaper plain command.
        if self.allows_due_script && !self.deliverer.receiver.is_reply_queue {
            let reply = self.ask(&delay::ask_next_due(queue, latest)).await?;
            self.allows_due_script = !reply.is_forbidden();
            if self.allows_due_script {
                return Ok(reply);
            }
        }
        self.ask(&delay::first_between(queue, "-inf", latest)).await
    }
}
