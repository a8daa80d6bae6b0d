//! The commands that pop a batch from a queue, with and without leases.
//!
//! Scripts can't block, so a plain command takes the first message and a script takes the rest, up
//! to a byte limit. Batches of two use a second plain command instead. That's the size you always
//! get from a client making one call at a time, and a script would slow down every call.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use redis::Cmd;
use tokio::time::sleep;

use super::Reader;
use super::pacing::SHORTEST_BLOCK_TIME;
use super::reservations::Reservations;
use crate::client::connection::{command, even_if_full};
use crate::client::resp::Reply;
use crate::scripts::LEASE_MORE;
use crate::tasks::delivery::Taken;

/// The batch size while Redis is out of memory. These pops have no byte limit, and a full Redis has
/// no room to buffer many large replies.
const MAX_POPS_IF_FULL: usize = 2;

impl Reader {
    /// Pops a batch without leases. Returns the first pop's reply.
    pub(super) async fn pop_plain(
        &mut self,
        count: usize,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let queue = Rc::clone(&self.deliverer.receiver.queue);
        let more = count - 1;
        let uses_rpop = more == 1 && self.allows_rpop;
        let uses_script = more > 0 && !uses_rpop && self.pacing.allows_scripts;
        if let Some(keys) = self.spent_copy.take_if(|_| !uses_script) {
            self.connection.send_and_ignore(&command("DEL", keys));
        }
        self.ask_for_length();
        self.connection.send(&match block_time {
            Duration::ZERO if self.allows_rpop => command("RPOP", &*queue),
            _ => command(
                "BRPOP",
                (&*queue, block_time.max(SHORTEST_BLOCK_TIME).as_secs_f64()),
            ),
        });
        if uses_rpop {
            self.connection.send(&command("RPOP", (&*queue, 1)));
        } else if uses_script {
            let script = self.pop_more_command(more);
            self.connection.send(&script);
        }

        self.read_length(block_time).await?;
        let first = self.reply(block_time).await?;
        taken.extend(
            self.packet_in(first.items().get(1).unwrap_or(&first))
                .map(Taken::unleased),
        );
        self.allows_rpop &= !(block_time.is_zero() && first.is_forbidden());
        if uses_rpop || uses_script {
            let rest = self.reply(Duration::ZERO).await?;
            let items = match uses_script {
                true if self.finish_restore().await? => &[],
                true => self.claim_batch(&rest),
                false => rest.items(),
            };
            let packets = items
                .iter()
                .take(more)
                .filter_map(|reply| self.packet_in(reply));
            taken.extend(packets.map(Taken::unleased));
            if uses_rpop {
                self.allows_rpop &= !rest.is_forbidden();
            } else if first.error().is_none() {
                self.check_script(&rest);
            }
        }
        Ok(first)
    }

    /// Pops a batch into leases, with one key per message as stock services expect. Returns the
    /// first pop's reply.
    pub(super) async fn pop_leased(
        &mut self,
        count: usize,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let (reservations, registration) = Reservations::new(&self.deliverer, count, block_time);
        let mut replies = Vec::new();
        let result = self
            .move_into(
                &registration,
                &reservations.keys(),
                block_time,
                &mut replies,
            )
            .await;

        let packets = replies.iter().map(|reply| self.packet_in(reply));
        reservations.fill(packets.collect(), taken);
        result?;
        Ok(replies.swap_remove(0))
    }

    /// Runs `preparations`, then pops a message into each key. `replies` gets one reply per key, or
    /// fewer if the connection fails. Returns whether Redis accepted the preparations.
    ///
    /// Unlike a plain pop, this doesn't keep waiting on an abandoned connection, because the
    /// messages are safe in Redis.
    pub(super) async fn move_into(
        &mut self,
        preparations: &[Cmd],
        keys: &[&str],
        block_time: Duration,
        replies: &mut Vec<Reply>,
    ) -> io::Result<bool> {
        let watch = Rc::clone(&self.watch);
        let moved = self.run_moves(preparations, keys, block_time, replies);
        let result = watch.retired.run_until_cancelled(moved).await;
        result.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn run_moves(
        &mut self,
        preparations: &[Cmd],
        keys: &[&str],
        block_time: Duration,
        replies: &mut Vec<Reply>,
    ) -> io::Result<bool> {
        let queue = Rc::clone(&self.deliverer.receiver.queue);
        let pop = |key: &str| command("LMOVE", (&*queue, key, "RIGHT", "LEFT"));
        let first_pop = match block_time {
            Duration::ZERO => pop(keys[0]),
            _ => command(
                "BLMOVE",
                (&*queue, keys[0], "RIGHT", "LEFT", block_time.as_secs_f64()),
            ),
        };
        let further_pops = match &keys[1..] {
            [] => None,
            [key] => Some(pop(key)),
            further_keys => {
                Some(LEASE_MORE.eval((&*queue, further_keys), self.granted.max_bytes()))
            }
        };

        self.ask_for_length();
        let commands = preparations.iter().chain([&first_pop]).chain(&further_pops);
        commands.for_each(|command| self.connection.send(command));
        self.read_length(block_time).await?;
        let is_prepared = self.are_accepted(preparations, block_time).await?;
        replies.push(self.reply(block_time).await?);
        if further_pops.is_some() {
            match self.reply(Duration::ZERO).await? {
                Reply::Array(packets) => replies.extend(packets),
                reply if keys.len() == 2 => replies.push(reply),
                rejection => self.check_script(&rejection),
            }
        }
        replies.resize(keys.len(), Reply::Nil);

        // A full Redis rejects LMOVE, but reading is the only way to make room, so force the pops
        // through with a script. Scripts can't block, so we have to poll an empty queue.
        let has_message = |reply: &Reply| matches!(reply, Reply::String(_) | Reply::TooLarge(_));
        if replies[0].is_out_of_memory() && !replies.iter().any(has_message) {
            replies.clear();
            let pops = Vec::from_iter(keys.iter().take(MAX_POPS_IF_FULL).map(|key| pop(key)));
            for command in preparations.iter().chain(&pops) {
                self.connection.send(&even_if_full(&queue, command));
            }
            self.are_accepted(preparations, block_time).await?;
            for _ in &pops {
                replies.push(self.reply(block_time).await?);
            }
            replies.resize(keys.len(), Reply::Nil);
            if replies[0] == Reply::Nil {
                let pause = block_time.min(self.pacing.next_poll_interval());
                self.run_until_closed(sleep(pause)).await.ok();
            }
        }
        Ok(is_prepared)
    }

    /// Pipelines an LLEN before the pop, since a blocking pop's reply doesn't show whether it
    /// waited.
    fn ask_for_length(&mut self) {
        if self.watches_length {
            let queue = &*self.deliverer.receiver.queue;
            self.connection.send(&command("LLEN", queue));
        }
    }

    async fn read_length(&mut self, block_time: Duration) -> io::Result<()> {
        if self.watches_length {
            let length = self.reply(block_time).await?.integer();
            self.length_before_pop = length.and_then(|length| length.try_into().ok());
        }
        Ok(())
    }

    /// Reads these commands' replies, and returns whether they all succeeded.
    async fn are_accepted(&mut self, commands: &[Cmd], block_time: Duration) -> io::Result<bool> {
        let mut has_error = false;
        for _ in commands {
            has_error |= self.reply(block_time).await?.error().is_some();
        }
        Ok(!has_error)
    }

    /// Extracts the packet from a pop's reply. An oversized message becomes an empty packet, which
    /// will fail to decode.
    pub(super) fn packet_in(&self, reply: &Reply) -> Option<Bytes> {
        let Reply::TooLarge(bytes) = reply else {
            return reply.bytes().cloned();
        };
        let receiver = &self.deliverer.receiver;
        let consequence = match self.has_leases && !receiver.is_reply_queue {
            true => "The message becomes a dead letter",
            false => "The message is dropped",
        };
        self.deliverer.context.log_too_large(
            &self.deliverer.link.broker,
            &receiver.queue,
            *bytes,
            consequence,
            1,
        );
        Some(Bytes::new())
    }

    fn check_script(&mut self, reply: &Reply) {
        if reply.is_forbidden() {
            self.pacing.allows_scripts = false;
            let consequence = "each read takes at most two messages";
            self.deliverer.context.warn_forbidden(
                &self.deliverer.link.broker,
                "EVAL, LMOVE, SET or DEL",
                consequence,
            );
        }
    }
}
