//! The commands that pop a batch from a queue, with and without leases.
//!
//! Scripts can't block, so a plain command takes the first message and a script takes the rest, up
//! to a byte limit. Batches of two use a second plain command instead. That's the size you always
//! get from a client making one call at a time, and a script would slow down every call.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use redis::Cmd;
use tokio::time::sleep;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Reader;
use super::pacing::SHORTEST_BLOCK_TIME;
use super::replies::ReplyKey;
use super::reservations::Reservations;
use crate::client::connection::{command, even_if_full};
use crate::client::resp::Reply;
use crate::scripts::LEASE_MORE;
use crate::tasks::delivery::{Deliverer, Taken};

/// The batch size while Redis is out of memory. These pops have no byte limit, and a full Redis has
/// no room to buffer many large replies.
const MAX_POPS_IF_FULL: usize = 2;

/// A pop that has been sent.
pub(super) struct Pop {
    pub(super) count: usize,
    block_time: Duration,
    /// Whether an LLEN comes first, since a blocking pop's reply doesn't show whether it waited.
    asks_length: bool,
    target: Target,
}

/// Where a pop's messages go.
enum Target {
    Unleased(Rest, Option<TaskTrackerToken>),
    /// One key per message, as stock services expect, and the commands that register those keys.
    Leases(Reservations, Vec<Cmd>),
    Replies(ReplyKey),
}

/// How a pop without leases takes the rest of its batch.
#[derive(Clone, Copy)]
enum Rest {
    None,
    Rpop,
    Script { is_list: bool },
}

/// What has arrived of a pop's replies.
#[derive(Default)]
pub(super) struct Popped {
    pub(super) taken: Vec<Taken>,
    /// The queue's length when the pop reached Redis, if it asked.
    pub(super) length: Option<usize>,
}

impl Reader {
    pub(super) fn send_pop(
        &mut self,
        count: usize,
        block_time: Duration,
        asks_length: bool,
    ) -> Pop {
        let uses_rpop = count == 2 && self.allows_rpop;
        let uses_script = count > 1 && !uses_rpop && self.pacing.allows_scripts;
        if let Some(key) = self.spent_copy.take_if(|_| !uses_script) {
            self.connection.send_and_ignore(&command("DEL", key));
        }
        if asks_length {
            let queue = &*self.deliverer.receiver.queue;
            self.connection.send(&command("LLEN", queue));
        }
        let target = if !self.has_leases {
            self.send_first_unleased(block_time);
            let rest = if uses_rpop {
                let queue = &*self.deliverer.receiver.queue;
                self.connection.send(&command("RPOP", (queue, 1)));
                Rest::Rpop
            } else if uses_script {
                let is_list = self.send_pop_more(count - 1);
                Rest::Script { is_list }
            } else {
                Rest::None
            };
            let Deliverer { link, receiver, .. } = &self.deliverer;
            let counted = (!receiver.is_reply_queue).then(|| link.broker.unleased_pops.token());
            Target::Unleased(rest, counted)
        } else if self.deliverer.receiver.is_reply_queue {
            Target::Replies(self.send_into_reply_key(count, block_time))
        } else {
            let keys = Reservations::new(&self.deliverer, count, block_time);
            let registration = keys.registration(&self.deliverer.receiver.queue);
            self.send_moves(&registration, &keys.keys(), block_time);
            Target::Leases(keys, registration)
        };
        Pop {
            count,
            block_time,
            asks_length,
            target,
        }
    }

    /// Reads a pop's replies, and returns the error if Redis rejected it. Only a pop that `is_last`
    /// in flight can send more commands.
    pub(super) async fn receive_pop(
        &mut self,
        pop: Pop,
        is_last: bool,
        popped: &mut Popped,
    ) -> io::Result<Option<String>> {
        let (count, block_time) = (pop.count, pop.block_time);
        if pop.asks_length {
            let length = self.reply(block_time).await?.integer();
            popped.length = length.and_then(|length| length.try_into().ok());
        }
        let taken = &mut popped.taken;
        let first = match pop.target {
            Target::Unleased(rest, _pending) => {
                self.receive_unleased(count, rest, block_time, taken)
                    .await?
            }
            Target::Replies(key) => {
                self.receive_reply_key(key, count, block_time, taken)
                    .await?
            }
            Target::Leases(reservations, registration) => {
                let (keys, mut replies) = (reservations.keys(), Vec::new());
                let result = self
                    .receive_moves(&registration, &keys, block_time, is_last, &mut replies)
                    .await;
                let packets = replies.iter().map(|reply| self.packet_in(reply));
                reservations.fill(packets.collect(), taken);
                result?;
                replies.swap_remove(0)
            }
        };
        if is_last {
            self.connection.check_all_sent()?;
        }
        Ok(first.error().map(str::to_owned))
    }

    fn send_first_unleased(&mut self, block_time: Duration) {
        let queue = &*self.deliverer.receiver.queue;
        self.watch.has_unleased_pop.set(true);
        self.connection.send(&match block_time {
            Duration::ZERO if self.allows_rpop => command("RPOP", queue),
            _ => command(
                "BRPOP",
                (queue, block_time.max(SHORTEST_BLOCK_TIME).as_secs_f64()),
            ),
        });
    }

    /// Returns the first message's reply.
    async fn receive_unleased(
        &mut self,
        count: usize,
        rest: Rest,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let first = self.reply(block_time).await?;
        let packet = self.packet_in(first.items().get(1).unwrap_or(&first));
        taken.extend(packet.map(Taken::unleased));
        self.allows_rpop &= !(block_time.is_zero() && first.is_forbidden());
        let more = match rest {
            Rest::None => Reply::Nil,
            Rest::Rpop => self.reply(Duration::ZERO).await?,
            Rest::Script { is_list } => self.receive_pop_more(is_list).await?,
        };
        match rest {
            Rest::Rpop => self.allows_rpop &= !more.is_forbidden(),
            _ if first.error().is_none() => self.check_script(&more),
            _ => {}
        }
        let replies = more.items().iter().take(count - 1);
        let packets = replies.filter_map(|reply| self.packet_in(reply));
        taken.extend(packets.map(Taken::unleased));
        self.watch.has_unleased_pop.set(false);
        Ok(first)
    }

    /// Sends `preparations`, and the commands that pop a message into each key.
    pub(super) fn send_moves(&mut self, preparations: &[Cmd], keys: &[&str], block_time: Duration) {
        let queue = &*self.deliverer.receiver.queue;
        let first_pop = match block_time {
            Duration::ZERO => pop_into(queue, keys[0]),
            _ => command(
                "BLMOVE",
                (queue, keys[0], "RIGHT", "LEFT", block_time.as_secs_f64()),
            ),
        };
        let further_pops = match &keys[1..] {
            [] => None,
            [key] => Some(pop_into(queue, key)),
            keys => Some(LEASE_MORE.eval((queue, keys), self.granted.max_bytes())),
        };
        let commands = preparations.iter().chain([&first_pop]).chain(&further_pops);
        commands.for_each(|command| self.connection.send(command));
    }

    /// Puts one reply per key in `replies`, or fewer if the connection fails. Returns whether Redis
    /// accepted the preparations.
    pub(super) async fn receive_moves(
        &mut self,
        preparations: &[Cmd],
        keys: &[&str],
        block_time: Duration,
        is_last: bool,
        replies: &mut Vec<Reply>,
    ) -> io::Result<bool> {
        let is_prepared = self.are_accepted(preparations, block_time).await?;
        replies.push(self.reply(block_time).await?);
        if keys.len() > 1 {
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
        if is_last && replies[0].is_out_of_memory() && !replies.iter().any(has_message) {
            replies.clear();
            let queue = &*self.deliverer.receiver.queue;
            let forced = keys.iter().take(MAX_POPS_IF_FULL);
            let pops = Vec::from_iter(forced.map(|key| pop_into(queue, key)));
            for command in preparations.iter().chain(&pops) {
                self.connection.send(&even_if_full(queue, command));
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
        let Deliverer { context, link, .. } = &self.deliverer;
        context
            .log
            .too_large(&link.broker, &receiver.queue, *bytes, consequence, 1);
        Some(Bytes::new())
    }

    fn check_script(&mut self, reply: &Reply) {
        if reply.is_forbidden() {
            self.pacing.allows_scripts = false;
            let consequence = "each read takes at most two messages";
            let Deliverer { context, link, .. } = &self.deliverer;
            context
                .log
                .forbidden(&link.broker, "EVAL, LMOVE, SET or DEL", consequence);
        }
    }
}

fn pop_into(queue: &str, key: &str) -> Cmd {
    command("LMOVE", (queue, key, "RIGHT", "LEFT"))
}
