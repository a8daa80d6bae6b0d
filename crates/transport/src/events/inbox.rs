//! Drops an event's extra copies, and keeps each stream in order.
//!
//! Each broker passes on a stream's events in order, so the first copy to arrive is normally the
//! next event. But when a channel moves to another broker, or a subscription reconnects, an event
//! can arrive *early*, ahead of ones that are still on their way through the other broker. It then
//! waits until one of these happens:
//!
//! - The events before it arrive.
//! - Its own second copy arrives, or it has none, and one of them came through the same broker as
//!   the last event that was delivered. That broker then has nothing older left.
//! - The stream makes no progress for a while.
//!
//! In the last two cases, the events that it skips are still delivered if they turn up later.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::id::EventId;
use crate::recent_map::RecentMap;
use crate::routing::BrokerId;

/// How many runs of skipped events a stream remembers. It rarely has any, but the events that a
/// publisher resends after an outage can arrive in any order.
pub(super) const MAX_GAPS: usize = 1000;

/// An early event's memory usage in bytes, on top of its payload.
const EVENT_OVERHEAD: usize = 600;

/// A receiver and a stream. Two queues that subscribe to the same channel each get every event.
type Key = (u32, u64);

#[derive(Default)]
pub(crate) struct Inbox {
    streams: RecentMap<Key, Stream>,
    /// Only has the streams with early events.
    early: BTreeMap<Key, Early>,
    early_bytes: usize,
    is_paused: bool,
    /// The events to deliver and their receivers, in order. The caller drains this.
    pub(crate) ready: Vec<(u32, Bytes)>,
}

#[derive(Default)]
struct Stream {
    /// Every lower number has been delivered, except for those in `gaps`.
    next: u64,
    gaps: Vec<Range<u64>>,
    /// The broker that the newest delivered event came through.
    source: Option<BrokerId>,
}

#[derive(Default)]
struct Early {
    events: BTreeMap<u64, (BrokerId, Bytes)>,
    /// The time since the stream last made progress.
    waited: Duration,
}

impl Inbox {
    /// Takes the copy of an event that came through the broker `source`, and returns whether it has to
    /// wait.
    ///
    /// `is_subscribing` is whether `subscribe()` is still pending. A stream that's first seen then
    /// starts with that event, since the ones before it predate the subscription.
    pub(crate) fn receive(
        &mut self,
        receiver: u32,
        source: BrokerId,
        payload: &[u8],
        is_subscribing: bool,
    ) -> bool {
        // We copy what we keep, since a payload may pin a much larger buffer.
        let Some((event, id)) = EventId::split(payload) else {
            self.ready.push((receiver, Bytes::copy_from_slice(payload)));
            return false;
        };
        let key = (receiver, id.stream);
        let stream = self.streams.get_or_insert_with(key, || Stream {
            next: if is_subscribing { id.number } else { 0 },
            ..Stream::default()
        });
        if id.number <= stream.next {
            let is_next = id.number == stream.next;
            if !stream.record(id.number, source) {
                return false;
            }
            self.ready.push((receiver, Bytes::copy_from_slice(event)));
            if is_next {
                self.release(key, id.number);
            }
            return false;
        }
        let events = &mut self.early.entry(key).or_default().events;
        let is_first_copy = !events.contains_key(&id.number);
        let (first_source, _) = events.entry(id.number).or_insert_with(|| {
            self.early_bytes += EVENT_OVERHEAD + event.len();
            (source, Bytes::copy_from_slice(event))
        });
        let is_last_copy = !is_first_copy || !id.has_copies;
        let sources = [*first_source, source];
        let is_released = is_last_copy && stream.source.is_none_or(|last| sources.contains(&last));
        if is_released {
            self.release(key, id.number);
        }
        is_first_copy && !is_released
    }

    /// The memory that early events take up.
    pub(crate) fn early_bytes(&self) -> usize {
        self.early_bytes
    }

    /// Reports that a subscription isn't being read, so the current tick doesn't count as waiting.
    pub(crate) fn on_paused(&mut self) {
        self.is_paused = true;
    }

    /// Releases the early events of each stream that has made no progress for longer than `limit`.
    /// Time is counted in ticks, so a stall of this process doesn't use it up.
    pub(crate) fn tick(&mut self, interval: Duration, limit: Duration) {
        if !mem::take(&mut self.is_paused) {
            for early in self.early.values_mut() {
                early.waited += interval;
            }
            self.release_all(|_, early| early.waited > limit);
        }
    }

    /// Releases a closed receiver's early events.
    pub(crate) fn close(&mut self, receiver: u32) {
        self.release_all(|key, _| key.0 == receiver);
    }

    fn release_all(&mut self, is_due: impl Fn(&Key, &Early) -> bool) {
        let due = self.early.iter().filter(|(key, early)| is_due(key, early));
        for key in Vec::from_iter(due.map(|(key, _)| *key)) {
            self.release(key, u64::MAX);
        }
    }

    /// Delivers a stream's early events up to number `last`, and any that follow without a gap.
    fn release(&mut self, key: Key, last: u64) {
        let Some(early) = self.early.get_mut(&key) else {
            return;
        };
        let stream = self.streams.get_or_insert_with(key, Stream::default);
        while let Some(oldest) = early.events.first_entry()
            && *oldest.key() <= last.max(stream.next)
        {
            let (number, (source, event)) = oldest.remove_entry();
            self.early_bytes -= EVENT_OVERHEAD + event.len();
            if stream.record(number, source) {
                self.ready.push((key.0, event));
            }
        }
        early.waited = Duration::ZERO;
        if early.events.is_empty() {
            self.early.remove(&key);
        }
    }
}

impl Stream {
    /// Marks an event as delivered. Returns `false` if it already was.
    fn record(&mut self, number: u64, source: BrokerId) -> bool {
        if number >= self.next {
            self.gaps
                .extend((number > self.next).then_some(self.next..number));
            self.next = number + 1;
            self.source = Some(source);
        } else if let Some(index) = self.gaps.iter().position(|gap| gap.contains(&number)) {
            let Range { start, end } = self.gaps[index];
            let rest = [start..number, number + 1..end].into_iter();
            self.gaps
                .splice(index..=index, rest.filter(|gap| !gap.is_empty()));
        } else {
            return false;
        }
        if self.gaps.len() > MAX_GAPS {
            self.gaps.remove(0);
        }
        true
    }
}
