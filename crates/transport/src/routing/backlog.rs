//! The messages of one sender that may still be in one list of one broker.
//!
//! A list is FIFO. So if it has the length L, only our last L messages can be in it. That says little if
//! others share a long list. Then each poll locates our newest message, the marker. How far it has moved
//! by the next poll is how far all older ones have moved. Another sender's message would make a simpler
//! marker, but it could be huge.
//!
//! ```text
//! poll 1:  head [ . B . . A . ] tail    A has position 2. B, the marker, has 5
//! poll 2:  head [ C . . B . ] tail      B has 2, so 3 were popped, and A is gone. C is the marker
//! ```
//!
//! Delayed messages wait in a sorted set, and enter the list in their own order. So they need a backlog
//! of their own.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::outbox::Outbox;
use super::{Config, Message, Time};

/// Whether a broker has lost its messages.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Loss {
    Certain,
    /// It is silent, and may come back.
    Suspected,
}

/// A question about one queue.
#[derive(Debug)]
pub(crate) struct Poll {
    pub(crate) key: Rc<str>,
    /// Where in the list are these?
    pub(crate) packets: Vec<Bytes>,
    /// When is the next delayed message due?
    pub(crate) asks_next_due: bool,
}

/// A part is missing if it was not asked, or if Redis refused it.
#[derive(Debug, Default)]
pub(crate) struct PollResult {
    /// For each packet, at one instant: after how many pops it is taken. 0 if it is not in the list.
    pub(crate) positions: Vec<i64>,
    /// The lowest score. `u64::MAX` if there is no delayed message.
    pub(crate) next_due: Option<u64>,
    /// Redis tells that score only together with its packet, which may be large.
    pub(crate) received_bytes: usize,
    /// Asked last.
    pub(crate) length: Option<u64>,
    /// Nobody can read from a replica, and its first sync deletes all that it has.
    pub(crate) is_replica: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    message: Rc<Message>,
    /// It is taken after so many more pops, at the latest.
    position: i64,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// In the order of the sorted set.
    delayed: VecDeque<Rc<Message>>,
    /// Those that we have not seen leave the list, oldest first.
    entries: VecDeque<Entry>,
    marker: Option<Entry>,
    /// The newest message when the pending poll was sent.
    next_marker: Option<Rc<Message>>,
    polled_length: u64,
    /// When the last answered poll was sent.
    polled_at: Time,
    /// The messages that may be on their way to a consumer, each with the time at which we saw its pop.
    popped: VecDeque<(Time, Rc<Message>)>,
    /// `None` while a poll is pending.
    pub(super) poll_at: Option<Time>,
}

impl Backlog {
    pub(super) fn new(poll_at: Time) -> Self {
        Self {
            poll_at: Some(poll_at),
            ..Self::default()
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.entries.is_empty()
            && self.delayed.is_empty()
            && self.popped.is_empty()
            && self.poll_at.is_some()
    }

    /// The messages to write again, now that the broker is lost.
    ///
    /// A request that no poll has seen waiting has probably started. If the broker is only silent, a copy would run
    /// the call twice. So such a request is left to `open_calls.rs`.
    pub(super) fn into_lost_messages(self, loss: Loss) -> impl Iterator<Item = Rc<Message>> {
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

    /// Whether we would know the order of the list. Not if a delayed message sorts before one that is due
    /// already: that one may have left the sorted set first.
    pub(super) fn can_order(&self, message: &Message, now: Time) -> bool {
        let next = self.delayed.get(self.rank(message));
        next.and_then(|it| it.delay.as_ref())
            .is_none_or(|it| it.due_at > now)
    }

    pub(super) fn add_delayed(&mut self, message: Rc<Message>) {
        self.delayed.insert(self.rank(&message), message);
    }

    /// LPUSH has put these into a list that then had this length.
    pub(super) fn add(&mut self, messages: &[Rc<Message>], length: u64) {
        // Others share the list, so the next poll needs a marker.
        if length as usize > self.entries.len() + messages.len() {
            self.polled_length = length;
        }
        let positions = length as i64 + 1 - messages.len() as i64..;
        let kept = messages
            .iter()
            .cloned()
            .zip(positions)
            .filter(|(it, _)| it.is_kept());
        self.entries
            .extend(kept.map(|(message, position)| Entry { message, position }));
    }

    /// Lets go of the messages that the outbox has forgotten.
    pub(super) fn prune(&mut self) {
        self.popped.retain(|(_, message)| message.is_kept());
        self.delayed.retain(|it| it.is_kept());
        self.entries.retain(|it| it.message.is_kept());
    }

    /// Asks for the marker, and for the newest entry if that is another one.
    pub(super) fn poll(&mut self, key: Rc<str>) -> Poll {
        let newest = self.entries.back().filter(|_| self.polled_length > 0);
        let mut asked = Vec::from_iter(newest.and(self.marker.as_ref()).into_iter().chain(newest));
        asked.dedup_by(|a, b| Rc::ptr_eq(&a.message, &b.message));
        let packets = asked.iter().map(|it| it.message.packet.clone()).collect();

        self.next_marker = newest.map(|it| Rc::clone(&it.message));
        self.poll_at = None;
        Poll {
            key,
            packets,
            asks_next_due: !self.delayed.is_empty(),
        }
    }

    /// Returns the delayed messages that have gone before their time. Call [`release`](Self::release)
    /// afterwards, if the result has a length.
    pub(super) fn on_poll_result(
        &mut self,
        result: &PollResult,
        sent_at: Time,
        now: Time,
        config: &Config,
    ) -> Vec<Rc<Message>> {
        let newest = self.next_marker.take();
        // The more a poll has cost, the later comes the next.
        let scanned = match (result.length, result.positions.first()) {
            (Some(length), Some(position @ 1..)) => length.saturating_sub(*position as u64),
            _ => 0,
        };
        let sent_bytes = newest.as_ref().map_or(0, |message| message.packet.len());
        let bytes = (sent_bytes + result.received_bytes) as u64;
        let cost = (scanned / config.poll_scan_rate).max(bytes / config.poll_byte_rate);
        self.poll_at = Some(now + config.poll_interval.max(Duration::from_millis(cost)));

        let Some(length) = result.length else {
            return Vec::new();
        };
        if let (Some(message), Some(first), Some(&position)) =
            (newest, result.positions.first(), result.positions.last())
        {
            self.follow_marker(*first);
            self.set_marker(Entry { message, position });
        }
        // These have left the sorted set. If they were due, they are in the list, or were.
        let gone = self
            .delayed
            .partition_point(|it| Some(score(it)) < result.next_due);
        let (due, early): (Vec<_>, _) =
            self.delayed.drain(..gone).partition(|it| it.is_due_by(now));
        let position = length as i64;
        self.entries
            .extend(due.into_iter().map(|message| Entry { message, position }));
        self.polled_length = length;
        self.polled_at = sent_at;
        early
    }

    /// A command from `sent_at` has returned this length of the list.
    ///
    /// Redis may die after a pop, and before the message has reached its consumer. So the outbox discards a
    /// message only if Redis still replies `poll_interval` after we saw the pop.
    pub(super) fn release(
        &mut self,
        length: u64,
        sent_at: Time,
        now: Time,
        config: &Config,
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
        let taken = self
            .entries
            .drain(..by_length.max(by_position))
            .map(|entry| entry.message);
        // A request stays in the outbox until its reply arrives.
        let plain = taken.filter(|message| message.call.is_none());
        self.popped.extend(plain.map(|message| (now, message)));
    }

    /// Its place in the sorted set.
    fn rank(&self, message: &Message) -> usize {
        let place = (score(message), &message.packet);
        self.delayed
            .partition_point(|it| (score(it), &it.packet) < place)
    }

    fn index(&self, message: &Rc<Message>) -> Option<usize> {
        self.entries
            .iter()
            .rposition(|it| Rc::ptr_eq(&it.message, message))
    }

    /// The entries up to the marker have moved as far as it has.
    fn follow_marker(&mut self, position: i64) {
        let Some(marker) = &self.marker else { return };
        let pops = marker.position - position;
        // A drain or a consumer can put messages back in front of ours. That moves all of them.
        let count = match pops {
            ..0 => usize::MAX,
            _ => self.index(&marker.message).map_or(0, |index| index + 1),
        };
        self.entries
            .iter_mut()
            .take(count)
            .for_each(|it| it.position -= pops);
    }

    fn set_marker(&mut self, marker: Entry) {
        if let Some(index) = self.index(&marker.message) {
            self.entries[index].position = marker.position;
            // Each entry is ahead of the next one.
            for index in (0..index).rev() {
                let limit = self.entries[index + 1].position - 1;
                self.entries[index].position = self.entries[index].position.min(limit);
            }
        }
        self.marker = Some(marker).filter(|it| it.position > 0);
    }
}

fn score(message: &Message) -> u64 {
    message.delay.as_ref().map_or(0, |it| it.score)
}
