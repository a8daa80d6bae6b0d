//! Translates router requests into Redis commands.

use std::rc::Rc;
use std::time::Duration;

use imqueue_common::{DRAINED_KEY, LEAVING_KEY};
use imqueue_redis::keys::{delayed_key, removal_key, scratch_key};
use redis::Cmd;
use tokio::time::Instant;

use super::{Broker, Purpose};
use crate::broker::delay;
use crate::broker::replication::Replication;
use crate::client::connection::{Connection, command, even_if_full};
use crate::client::resp::Reply;
use crate::routing::{self, Delay, DrainState, Message, MoveStep, PollResult};
use crate::scripts::{FIND_STRANDED, FORCE_REPLIES, POSITIONS, REMOVE_STRANDED};
use crate::system::unix_millis;

/// A little over the usual `poll_interval`, so that a busy sender's polls are enough.
const MAX_REPLICATION_AGE: Duration = Duration::from_millis(300);

impl Broker {
    /// Writes a batch with a single LPUSH. A delayed message is never batched, and uses ZADD.
    pub(crate) fn write(&self, messages: &[Rc<Message>]) {
        let first = &messages[0];
        match &first.delay {
            Some(delay) => self.write_commands(messages, &schedule(first, delay)),
            None => self.push(messages),
        }
        if messages.iter().any(|message| message.is_awaited())
            && let Some(writer) = &mut *self.writer.borrow_mut()
        {
            let end = writer.connection.queued();
            writer.awaited.push_back((end, messages.to_vec()));
        }
    }

    fn push(&self, messages: &[Rc<Message>]) {
        let mut push = vec![b"LPUSH", messages[0].key.as_bytes()];
        push.extend(messages.iter().map(|message| &message.packet[..]));
        self.write_with(messages, 1, |connection| connection.send_args(&push));
    }

    fn write_commands(&self, messages: &[Rc<Message>], commands: &[Cmd]) {
        self.write_with(messages, commands.len(), |connection| {
            commands.iter().for_each(|command| connection.send(command));
        });
    }

    /// Makes a request whose `count` commands write these messages.
    ///
    /// A poll resends its messages if Redis has been a replica since we last asked. After an idle
    /// period, that may have been long before they were written, so this asks again first.
    fn write_with(
        &self,
        messages: &[Rc<Message>],
        count: usize,
        send: impl FnOnce(&mut Connection),
    ) {
        let asks_info = messages.iter().any(|message| message.may_be_redelivered())
            && self.replication_asked_at.get().elapsed() > MAX_REPLICATION_AGE
            && self.run_id.borrow().is_some();
        let purpose = Purpose::Write { asks_info };
        self.request_with(count + usize::from(asks_info), purpose, |connection| {
            if asks_info {
                connection.send(&self.ask_for_replication());
            }
            send(connection);
        });
        if !messages.iter().all(|message| message.may_be_redelivered()) {
            self.mark_only_copy();
        }
    }

    fn ask_for_replication(&self) -> Cmd {
        self.replication_asked_at.set(Instant::now());
        command("INFO", "replication")
    }

    /// Runs one step of moving stranded messages. Any delayed ones among them are already due.
    pub(crate) fn move_stranded(&self, step: MoveStep, messages: &[Rc<Message>]) {
        let queue = &*messages[0].key;
        let (script, key) = match step {
            MoveStep::Find => (&FIND_STRANDED, scratch_key(queue)),
            MoveStep::Copy => return self.push(messages),
            MoveStep::Remove => (&REMOVE_STRANDED, removal_key(queue)),
        };
        let newest_first = Vec::from_iter(messages.iter().rev().map(|message| &message.packet[..]));
        self.request(&[script.eval((queue, key), newest_first)], Purpose::Move);
    }

    /// Writes a batch even if Redis is out of memory. `force_replies.lua` has a limit for replies.
    pub(crate) fn force(&self, messages: &[Rc<Message>]) {
        let first = &messages[0];
        let queue = &*first.key;
        let packets = Vec::from_iter(messages.iter().map(|message| &message.packet[..]));
        let commands = match &first.delay {
            Some(delay) => Vec::from(schedule(first, delay).map(|step| even_if_full(queue, &step))),
            None if first.is_job => vec![even_if_full(queue, &command("LPUSH", (queue, packets)))],
            None => vec![FORCE_REPLIES.eval((queue, scratch_key(queue)), packets)],
        };
        self.write_commands(messages, &commands);
    }

    /// Asks which of these delayed messages are on the broker.
    pub(crate) fn search(&self, messages: &[Rc<Message>]) {
        let ask = |message: &Rc<Message>| {
            command("ZSCORE", (delayed_key(&message.key), &message.packet[..]))
        };
        self.request(&Vec::from_iter(messages.iter().map(ask)), Purpose::Search);
    }

    pub(crate) fn ask_drain_state(&self) {
        let commands = [LEAVING_KEY, DRAINED_KEY].map(|key| command("EXISTS", key));
        self.request(&commands, Purpose::DrainState);
    }

    /// Checks how far consumers have gotten through a queue. See
    /// `routing/at_least_once/backlog.rs`.
    pub(crate) fn poll(&self, poll: &routing::Poll) {
        let routing::Poll {
            key,
            packets,
            depths,
            first_score,
            delayed,
        } = poll;
        let mut commands =
            Vec::from_iter(first_score.map(|score| delay::first_between(key, score, "+inf")));
        if !packets.is_empty() {
            let packets = Vec::from_iter(packets.iter().map(|packet| &packet[..]));
            commands.push(POSITIONS.eval((&**key, removal_key(key)), (depths, packets)));
        }
        commands.extend([self.ask_for_replication(), command("LLEN", &**key)]);
        let lookups = delayed
            .iter()
            .map(|packet| command("ZSCORE", (delayed_key(key), &packet[..])));
        commands.extend(lookups);
        // This comes last, so that it sees any drain that could have taken a delayed message.
        commands.extend(first_score.map(|_| command("EXISTS", LEAVING_KEY)));
        let delayed_lookups = first_score.map(|_| delayed.len());
        self.request(&commands, Purpose::Poll { delayed_lookups });
    }
}

/// Adds a delayed message to its sorted set. The SET is only for stock services, which wait for
/// that key to expire.
fn schedule(message: &Message, delay: &Delay) -> [Cmd; 2] {
    let time_left = delay.score.saturating_sub(unix_millis()).max(1);
    let packet = &message.packet[..];
    [
        command("ZADD", (delayed_key(&message.key), delay.score, packet)),
        command("SET", (&delay.timer_key, "", "PX", time_left, "NX")),
    ]
}

pub(crate) fn drain_state(replies: &[Reply]) -> DrainState {
    match replies {
        [Reply::Integer(0), _] => DrainState::Idle,
        [Reply::Integer(_), Reply::Integer(1)] => DrainState::Done,
        [Reply::Integer(_), _] => DrainState::Moving,
        _ => DrainState::Unknown,
    }
}

/// `optional` holds the replies to a poll's ZSCORE and EXISTS commands, and `replies` has the rest.
pub(crate) fn poll_result(
    replies: &[Reply],
    optional: &[Reply],
) -> (PollResult, Option<Replication>) {
    let (next_due, rest) = replies.split_at(usize::from(!optional.is_empty()));
    let [positions @ .., info, length] = rest else {
        return (PollResult::default(), None);
    };
    let result = PollResult {
        positions: positions
            .iter()
            .flat_map(Reply::items)
            .filter_map(Reply::integer)
            .collect(),
        next_due: next_due.first().and_then(delay::next_due),
        missing: optional.iter().map(|reply| *reply == Reply::Nil).collect(),
        is_draining: optional.last() == Some(&Reply::Integer(1)),
        received_bytes: next_due.iter().map(Reply::size).sum(),
        length: length.integer().map(|length| length as u64),
    };
    (result, Replication::from_info(info))
}
