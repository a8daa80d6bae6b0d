//! Tracks which of our messages have been consumed, so that the outbox can discard their copies. A
//! *sender's backlog* is its share of the messages that are waiting in one queue on one broker.
//!
//! Consumers don't report what they take, so we poll the list. It's FIFO, so if its length is L,
//! only our last L messages can still be there.
//!
//! That isn't much help if other senders share a long list, so each poll then also locates our
//! newest message, the *anchor*. By the next poll, all older messages have moved as far as it has.
//! Another sender's message would make a simpler anchor, but it could be huge.
//!
//! ```text
//! poll 1:  head [ . B . . A . ] tail    A has position 2. B, the anchor, has 5
//! poll 2:  head [ C . . B . ] tail      B has 2, so 3 were popped, and A is gone. C is the anchor
//! ```
//!
//! A poll only searches the ends of a list (`poll_depth`), so while the anchor is somewhere in
//! between, we can only go by the length.
//!
//! Delayed messages wait in a sorted set until they're due, so they need their own backlog. A poll
//! asks when the next one is due, which shows how many have left the set. Other senders' messages
//! could mask a `clear()`, so it also checks that our oldest message still exists.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::outbox::Outbox;
use crate::routing::{Message, RoutingConfig, Time};

/// The position of a packet that wasn't found, but may be in the unsearched middle of the list.
pub(in crate::routing) const UNKNOWN_POSITION: i64 = -1;

/// How many senders on one list get the full `poll_scan_rate`. Any more have to share that total.
const FULL_RATE_SENDERS: u64 = 20;

/// How many delayed messages each poll checks after one goes missing, until none are missing.
const MAX_CHECKED: usize = 1000;

/// How sure we are that a broker is gone.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::routing) enum Loss {
    /// Its Redis is gone. The next one at that address may or may not have the same data.
    Certain,
    /// The broker is silent or disconnected, and may come back with its messages.
    Suspected,
}

/// A query about one queue on one broker.
#[derive(Debug)]
pub(crate) struct Poll {
    pub(crate) key: Rc<str>,
    /// The packets to locate in the list.
    pub(crate) packets: Vec<Bytes>,
    /// How many messages deep to search from the back and the front of the list, respectively.
    pub(crate) depths: (u64, u64),
    /// Our first delayed message's score, if any. The search for the next due time starts there.
    pub(crate) first_score: Option<u64>,
    /// The packets to look up in the sorted set.
    pub(crate) delayed: Vec<Bytes>,
}

/// The result of a [`Poll`]. A part is missing if we didn't ask for it or Redis rejected it.
#[derive(Debug, Default)]
pub(crate) struct PollResult {
    /// For each packet, the number of pops until it's consumed, 0 if it's not in the list, or
    /// [`UNKNOWN_POSITION`]. A script reads all of them atomically.
    pub(crate) positions: Vec<i64>,
    /// When the next delayed message is due, or `u64::MAX` if there isn't one.
    pub(crate) next_due: Option<u64>,
    /// For each delayed packet, whether it's known to be gone.
    pub(crate) missing: Vec<bool>,
    /// Whether a drain may have taken delayed messages.
    pub(crate) is_draining: bool,
    /// The size of the `next_due` reply, which has to include a potentially large packet.
    pub(crate) received_bytes: usize,
    /// The length of the list. It's queried after the other list commands, so it's freshest.
    pub(crate) length: Option<u64>,
}

#[derive(Clone, Debug)]
struct Entry {
    message: Rc<Message>,
    /// An upper bound on the number of pops until the message is consumed.
    position: i64,
}

#[derive(Debug, Default)]
pub(in crate::routing) struct SenderBacklog {
    /// Whether the messages were requeued at the front of the list.
    is_requeued: bool,
    /// The delayed messages that aren't in the list yet, in sorted set order.
    delayed: VecDeque<Rc<Message>>,
    /// The same messages, in the order they were written to this broker.
    delayed_by_age: VecDeque<Rc<Message>>,
    /// The delayed messages that the pending poll looks up.
    checked: Vec<Rc<Message>>,
    /// The score from which the pending poll looks for the next delayed message.
    polled_score: Option<u64>,
    /// Whether the last poll found that a delayed message had vanished.
    has_missed: bool,
    /// The messages that we haven't seen leave the list, oldest first.
    entries: VecDeque<Entry>,
    anchor: Option<Entry>,
    /// The newest message when the pending poll was sent.
    next_anchor: Option<Rc<Message>>,
    polled_length: u64,
    /// When the last answered poll was sent.
    polled_at: Time,
    /// When the list last moved or held none of our messages.
    pub(in crate::routing) progress_at: Time,
    /// The messages that may be on their way to a consumer, and when we saw each one popped.
    popped: VecDeque<(Time, Rc<Message>)>,
    /// The earliest time for the next poll, or `None` while one is pending.
    poll_at: Option<Time>,
}

impl SenderBacklog {
    pub(in crate::routing) fn new(poll_at: Time, now: Time) -> Self {
        Self {
            poll_at: Some(poll_at),
            progress_at: now,
            ..Self::default()
        }
    }

    pub(in crate::routing) fn from_requeued(messages: &[Rc<Message>], now: Time) -> Self {
        let mut backlog = Self {
            is_requeued: true,
            ..Self::new(now, now)
        };
        backlog.add(messages, messages.len() as u64);
        backlog
    }

    pub(in crate::routing) fn is_done(&self) -> bool {
        self.entries.is_empty()
            && self.delayed.is_empty()
            && self.popped.is_empty()
            && self.poll_at.is_some()
    }

    pub(in crate::routing) fn is_stalled(&self, config: &RoutingConfig) -> bool {
        !self.entries.is_empty() && self.polled_at >= self.progress_at + config.stalled_after
    }

    /// A backlog that's unlikely to change is polled slowly, unless its broker is leaving.
    pub(in crate::routing) fn next_poll_at(
        &self,
        is_leaving: bool,
        slow_interval: Duration,
        config: &RoutingConfig,
    ) -> Option<Time> {
        let slow_poll_at = self.polled_at + slow_interval;
        let quiet_until = match self.delayed.front().and_then(|next| next.delay.as_ref()) {
            _ if is_leaving || self.has_missed || !self.popped.is_empty() => Time::ZERO,
            _ if self.is_stalled(config) => slow_poll_at,
            Some(delay) if self.entries.is_empty() => slow_poll_at.min(delay.due_at),
            _ => Time::ZERO,
        };
        Some(self.poll_at?.max(quiet_until))
    }

    /// Returns the newest messages in the list, up to one batch, ordered oldest first.
    pub(in crate::routing) fn newest_batch(&self, config: &RoutingConfig) -> Vec<Rc<Message>> {
        let newest_first = self.entries.iter().rev().map(|entry| &entry.message);
        let kept = newest_first.filter(|message| message.is_in_outbox());
        let mut batch = take_batch(kept.take(config.batch_len), config);
        batch.reverse();
        batch
    }

    /// Removes messages that are about to be deleted from the list, and returns those it found.
    pub(in crate::routing) fn extract(&mut self, messages: &[Rc<Message>]) -> Vec<Rc<Message>> {
        // If the anchor disappeared, it would look as if every older message had been consumed.
        self.anchor = None;
        self.next_anchor = None;
        let take = |message| Some(self.entries.remove(self.index(message)?)?.message);
        messages.iter().filter_map(take).collect()
    }

    /// Returns the messages to redeliver now that the broker is lost.
    ///
    /// A request that no poll has seen waiting has probably reached its handler. If the broker is
    /// merely silent, a copy would run the call twice, so such requests are left to
    /// `in_flight_calls.rs`.
    pub(in crate::routing) fn into_lost_messages(
        self,
        loss: Loss,
    ) -> impl Iterator<Item = Rc<Message>> {
        let may_have_started = move |message: &Message| {
            message
                .location()
                .is_some_and(|location| location.confirmed_at >= self.polled_at)
        };
        let listed = self.entries.into_iter().map(|entry| entry.message);
        let listed =
            listed.filter(move |message| loss == Loss::Certain || !may_have_started(message));
        let popped = self.popped.into_iter().map(|(_, message)| message);
        popped.chain(listed).chain(self.delayed)
    }

    /// Whether we'd still know the list's order after adding this delayed message. We wouldn't if
    /// it sorts before one that's already due, which may have left the sorted set first.
    pub(in crate::routing) fn can_order(&self, message: &Message, now: Time) -> bool {
        let next = self.delayed.get(self.rank(message));
        next.and_then(|next| next.delay.as_ref())
            .is_none_or(|delay| delay.due_at > now)
    }

    pub(in crate::routing) fn add_delayed(&mut self, message: Rc<Message>) {
        self.delayed_by_age.push_back(Rc::clone(&message));
        self.delayed.insert(self.rank(&message), message);
    }

    /// Adds the messages from one LPUSH, which returned `length`.
    pub(in crate::routing) fn add(&mut self, messages: &[Rc<Message>], length: u64) {
        // Other senders share the list, so the next poll needs an anchor.
        if length as usize > self.entries.len() + messages.len() {
            self.polled_length = length;
        }
        let positions = length as i64 + 1 - messages.len() as i64..;
        let kept = messages
            .iter()
            .cloned()
            .zip(positions)
            .filter(|(message, _)| message.is_in_outbox());
        self.entries
            .extend(kept.map(|(message, position)| Entry { message, position }));
    }

    /// Drops messages that have left the outbox, but keeps the anchor for the next poll.
    pub(in crate::routing) fn prune(&mut self) {
        self.popped.retain(|(_, message)| message.is_in_outbox());
        self.delayed.retain(|message| message.is_in_outbox());
        self.delayed_by_age.retain(|message| message.is_in_outbox());
        self.entries.retain(|entry| entry.message.is_in_outbox());
        if self.entries.is_empty() {
            self.anchor = None;
        }
    }

    /// Returns every message that this backlog holds in memory, except for the anchors.
    pub(in crate::routing) fn messages(&self) -> impl Iterator<Item = &Rc<Message>> {
        let listed = self.entries.iter().map(|entry| &entry.message);
        let popped = self.popped.iter().map(|(_, message)| message);
        listed.chain(popped).chain(&self.delayed)
    }

    /// Starts a poll. It locates the anchor and the newest entry, which becomes the next anchor.
    pub(in crate::routing) fn poll(
        &mut self,
        key: Rc<str>,
        now: Time,
        config: &RoutingConfig,
    ) -> Poll {
        let newest = self.entries.back().filter(|_| self.polled_length > 0);
        let mut asked = Vec::from_iter(newest.and(self.anchor.as_ref()).into_iter().chain(newest));
        asked.dedup_by(|next, previous| Rc::ptr_eq(&next.message, &previous.message));
        let packets = asked
            .iter()
            .map(|entry| entry.message.packet.clone())
            .collect();

        self.next_anchor = newest.map(|entry| Rc::clone(&entry.message));
        let is_later = |message: &&Rc<Message>| {
            message.is_in_outbox() && !message.is_due_by(now + config.clock_tolerance)
        };
        let count = if self.has_missed { MAX_CHECKED } else { 1 };
        let oldest = self.delayed_by_age.iter().filter(is_later).take(count);
        self.checked = take_batch(oldest, config);
        self.poll_at = None;
        self.polled_score = self.delayed.front().map(|message| score(message));
        Poll {
            key,
            packets,
            depths: self.depths(config),
            first_score: self.polled_score,
            delayed: Vec::from_iter(self.checked.iter().map(|message| message.packet.clone())),
        }
    }

    fn depths(&self, config: &RoutingConfig) -> (u64, u64) {
        match self.is_requeued {
            true => (0, config.requeued_poll_depth),
            false => (config.poll_depth, config.poll_depth),
        }
    }

    /// Processes the result of a poll and returns the delayed messages that vanished before they
    /// were due. If the result includes a length, call [`release`](Self::release) afterward.
    pub(in crate::routing) fn on_poll_result(
        &mut self,
        result: &PollResult,
        sent_at: Time,
        now: Time,
        config: &RoutingConfig,
    ) -> Vec<Rc<Message>> {
        let newest = self.next_anchor.take();
        let checked = std::mem::take(&mut self.checked);
        // The more expensive the poll, the longer we wait before the next one.
        let (back, front) = self.depths(config);
        // An unsuccessful search scans both ends of the list.
        let scan_length =
            |(length, position): (u64, &i64)| length.saturating_sub((*position).max(0) as u64);
        let scanned = result
            .length
            .zip(result.positions.first())
            .map_or(0, scan_length)
            .min(back + front);
        let sent = newest.iter().chain(&checked);
        let sent_bytes: usize = sent.map(|message| message.packet.len()).sum();
        let bytes = (sent_bytes + result.received_bytes) as u64;
        // Our share of the list suggests how many senders are polling it.
        let senders = result.length.unwrap_or_default() / self.entries.len().max(1) as u64;
        let scan_ms =
            scanned * senders.max(FULL_RATE_SENDERS) / FULL_RATE_SENDERS / config.poll_scan_rate;
        let scan_cost = Duration::from_millis(scan_ms).min(config.max_poll_interval);
        let cost = scan_cost.max(Duration::from_millis(bytes / config.poll_byte_rate));
        self.poll_at = Some(now + config.poll_interval.max(cost));

        let Some(length) = result.length else {
            return Vec::new();
        };
        let first_position = |backlog: &Self| backlog.entries.front().map(|entry| entry.position);
        let before = first_position(self);
        if let Some(message) = newest
            && let Some(&first) = result.positions.first()
            && let Some(&position) = result.positions.last()
        {
            // A requeued message that has left the front was popped.
            let lowest = if self.is_requeued {
                0
            } else {
                UNKNOWN_POSITION
            };
            self.follow_anchor(first.max(lowest), length);
            self.set_anchor(Entry {
                message,
                position: position.max(lowest),
            });
        }
        let is_exact = !result.positions.contains(&UNKNOWN_POSITION);
        if before.is_none() || (is_exact && first_position(self) < before) {
            self.progress_at = now;
        }
        // These messages have left the sorted set, and the due ones have entered the list. If an
        // earlier message was confirmed during the poll, `next_due` doesn't cover it, so ignore it.
        let first_score = self.delayed.front().map(|message| score(message));
        let next_due = result.next_due.filter(|_| first_score >= self.polled_score);
        let gone = self
            .delayed
            .partition_point(|message| Some(score(message)) < next_due);
        let due_by = now + config.clock_tolerance * u32::from(!result.is_draining);
        let is_due = |message: &Rc<Message>| message.is_due_by(due_by);
        let (due, mut early): (Vec<_>, _) = self.delayed.drain(..gone).partition(is_due);
        if result.is_draining {
            self.delayed_by_age.clone_from(&self.delayed);
        } else {
            let checked = checked.into_iter().zip(&result.missing);
            let missing = checked.filter_map(|(message, is_missing)| is_missing.then_some(message));
            early.extend(missing.filter(|message| !is_due(message)));
        }
        self.has_missed = !early.is_empty();
        let position = length as i64;
        self.entries
            .extend(due.into_iter().map(|message| Entry { message, position }));
        self.polled_length = length;
        self.polled_at = sent_at;
        early
    }

    /// Discards the copies of messages that consumers have taken. `length` is the list length
    /// returned by a command sent at `sent_at`.
    ///
    /// Redis may die after a pop but before the message reaches its consumer, so the outbox only
    /// discards a message if Redis is still responding `poll_interval` after we saw the pop.
    pub(in crate::routing) fn release(
        &mut self,
        length: u64,
        sent_at: Time,
        now: Time,
        config: &RoutingConfig,
        outbox: &mut Outbox,
    ) {
        while let Some((seen_at, message)) = self.popped.front()
            && sent_at >= *seen_at + config.poll_interval
        {
            outbox.remove(message);
            self.popped.pop_front();
        }
        let by_length = self.entries.len().saturating_sub(length as usize);
        let by_position = self
            .entries
            .iter()
            .take_while(|entry| entry.position <= 0)
            .count();
        if by_length.max(by_position) > 0 {
            self.progress_at = now;
        }
        let taken = self
            .entries
            .drain(..by_length.max(by_position))
            .map(|entry| entry.message);
        // A request stays in the outbox until its reply arrives.
        let taken = taken.filter(|message| message.call.is_none());
        self.popped.extend(taken.map(|message| (now, message)));
    }

    /// Returns a delayed message's index in the sorted set, counting only our own messages.
    fn rank(&self, message: &Message) -> usize {
        let place = (score(message), &message.packet);
        self.delayed
            .partition_point(|other| (score(other), &other.packet) < place)
    }

    fn index(&self, message: &Rc<Message>) -> Option<usize> {
        self.entries
            .iter()
            .rposition(|entry| Rc::ptr_eq(&entry.message, message))
    }

    /// Given the anchor's new `position` in a list of `length` messages, advances the entries up to
    /// and including the anchor by as many pops as the anchor has moved.
    fn follow_anchor(&mut self, position: i64, length: u64) {
        if position == UNKNOWN_POSITION {
            // Any number of messages may have been put in front of ours.
            let unknown = length as i64;
            return self
                .entries
                .iter_mut()
                .for_each(|entry| entry.position = unknown);
        }
        let Some(anchor) = &self.anchor else { return };
        let pops = anchor.position - position;
        // If the anchor moved back, messages were put in front of ours, so every entry moves back.
        let count = match pops {
            ..0 => usize::MAX,
            _ => self.index(&anchor.message).map_or(0, |index| index + 1),
        };
        self.entries
            .iter_mut()
            .take(count)
            .for_each(|entry| entry.position -= pops);
    }

    fn set_anchor(&mut self, anchor: Entry) {
        if anchor.position != UNKNOWN_POSITION
            && let Some(index) = self.index(&anchor.message)
        {
            // A takeover may have put thousands of messages ahead of ours while we had no anchor.
            let moved_back = (anchor.position - self.entries[index].position).max(0);
            self.entries
                .iter_mut()
                .for_each(|entry| entry.position += moved_back);
            self.entries[index].position = anchor.position;
            // Each entry is ahead of the next one.
            for index in (0..index).rev() {
                let limit = self.entries[index + 1].position - 1;
                self.entries[index].position = self.entries[index].position.min(limit);
            }
        }
        self.anchor = Some(anchor).filter(|anchor| anchor.position > 0);
    }
}

/// Takes messages until they reach `batch_bytes`.
fn take_batch<'a>(
    messages: impl Iterator<Item = &'a Rc<Message>>,
    config: &RoutingConfig,
) -> Vec<Rc<Message>> {
    let mut bytes = 0;
    let fits = |message: &&Rc<Message>| {
        let had_room = bytes < config.batch_bytes;
        bytes += message.packet.len();
        had_room
    };
    messages.take_while(fits).cloned().collect()
}

fn score(message: &Message) -> u64 {
    message.delay.as_ref().map_or(0, |delay| delay.score)
}
