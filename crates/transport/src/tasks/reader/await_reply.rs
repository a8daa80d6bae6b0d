//! Waits for a reply on a reader's connection.

use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use redis::Cmd;
use tokio::select;
use tokio::time::{Instant, timeout};

use super::Reader;
use crate::client::resp::Reply;
use crate::tasks::supervisor::spawn_once;

impl Reader {
    /// Waits for the next reply, which may block in Redis for `block_time`.
    ///
    /// If the queue stops meanwhile, the process may exit before a stalled broker replies. So the
    /// messages that have no lease start going back without waiting for that.
    pub(super) async fn reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        if let Some(reply) = self.peeked.take() {
            return Ok(reply);
        }
        if self.has_leases {
            // The messages are safe in Redis, so don't keep waiting on an abandoned connection.
            let watch = Rc::clone(&self.watch);
            let reply = watch
                .retired
                .run_until_cancelled(self.watched_reply(block_time));
            return reply.await.ok_or(io::ErrorKind::TimedOut)?;
        }
        let has_batch = self.running.is_some() || self.watch.unanswered_copy.borrow().is_some();
        if has_batch && !self.deliverer.receiver.is_reply_queue {
            let receiver = Rc::clone(&self.deliverer.receiver);
            let reply = self.watched_reply(block_time);
            if let Some(reply) = receiver.closed.run_until_cancelled(reply).await {
                return reply;
            }
            self.begin_restore();
            // A prompt reply keeps the messages in order, since both batches go back together.
            let limit = self.deliverer.context.settings.routing.slow_after;
            if let Ok(reply) = timeout(limit, self.watched_reply(block_time)).await {
                return reply;
            }
            self.settle_in_background();
        }
        self.watched_reply(block_time).await
    }

    /// Whether the event loop is done with the running batch before the next reply arrives.
    pub(super) async fn is_dispatched_first(&mut self) -> io::Result<bool> {
        let Some(dispatched) = self
            .running
            .as_ref()
            .and_then(|(offer, _)| offer.dispatched())
        else {
            return Ok(false);
        };
        select! {
            biased;
            _ = dispatched => return Ok(true),
            reply = self.reply(Duration::ZERO) => self.peeked = Some(reply?),
        }
        Ok(false)
    }

    fn settle_in_background(&mut self) {
        if let Some((offer, _)) = self.running.take() {
            let deliverer = self.deliverer.clone();
            spawn_once(&self.deliverer.context, async move {
                deliverer.settle(offer, None, async || Vec::new()).await;
            });
        }
    }

    /// Extends the watch's deadline whenever bytes arrive. This is cancel safe.
    async fn watched_reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        let connection = &mut self.connection;
        let watch = &self.watch;
        let timeout = block_time + self.deliverer.context.settings.routing.read_timeout;
        let mut received = None;
        let reply = poll_fn(|task_context| {
            let poll = connection.poll_reply(task_context);
            if poll.is_pending()
                && received.replace(connection.received) != Some(connection.received)
            {
                watch.deadline.set(Some(Instant::now() + timeout));
            }
            poll
        });
        let reply = reply.await;
        watch.deadline.set(None);
        reply
    }

    pub(super) async fn ask(&mut self, command: &Cmd) -> io::Result<Reply> {
        self.connection.send(command);
        self.reply(Duration::ZERO).await
    }
}
