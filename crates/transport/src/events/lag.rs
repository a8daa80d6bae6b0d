//! Tells whether events are piling up between Redis and a subscriber.
//!
//! The reply to a PING queues up behind the events that Redis has yet to deliver. So if events keep
//! arriving long after that reply was due, the link can't keep up with them.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::routing::{BrokerId, Time};

/// A connection is pinged once for this many bytes at most, so an idle one costs nothing.
const BYTES_PER_PING: usize = 64_000;

/// On a fast link, a backlog can reach Redis's limit of 32 MB before it looks late.
const MAX_BACKLOG_BYTES: usize = 8_000_000;

/// The subscriptions that are behind, each as its broker and its receiver.
#[derive(Default)]
pub(crate) struct Backlogs {
    subscriptions: BTreeSet<(BrokerId, u32)>,
    /// Set from when two brokers have a backlog until none has. With only one, it may be that broker
    /// which is slow, and that's what spares are for.
    pub(crate) is_link_full: bool,
}

impl Backlogs {
    pub(crate) fn set(&mut self, broker: BrokerId, receiver: u32, is_behind: bool) {
        match is_behind {
            true => self.subscriptions.insert((broker, receiver)),
            false => self.subscriptions.remove(&(broker, receiver)),
        };
        let ends = self.subscriptions.first().zip(self.subscriptions.last());
        self.is_link_full =
            ends.is_some_and(|(first, last)| self.is_link_full || first.0 != last.0);
    }
}

/// One connection's measurements.
pub(crate) struct Lag {
    /// How long after its round trip a PING is late.
    limit: Duration,
    /// A PING's round trip without a backlog, or `None` until the first reply.
    round_trip: Option<Duration>,
    pinged_at: Option<Time>,
    /// How many events have arrived since the last PING was sent.
    events: usize,
    /// Their size, except for the first, which may have been on its way already.
    backlog_bytes: usize,
    /// The size of the events that have arrived since the last PING was answered.
    bytes_since_reply: usize,
    pub(crate) is_behind: bool,
}

impl Lag {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            round_trip: None,
            pinged_at: None,
            events: 0,
            backlog_bytes: 0,
            bytes_since_reply: 0,
            is_behind: false,
        }
    }

    pub(crate) fn needs_ping(&self) -> bool {
        self.round_trip.is_none() || self.is_behind || self.bytes_since_reply > BYTES_PER_PING
    }

    /// Returns whether to send a PING, which isn't necessary while another is unanswered.
    pub(crate) fn begin_ping(&mut self, now: Time) -> bool {
        let may_ping = self.pinged_at.is_none();
        if may_ping {
            (self.pinged_at, self.events, self.backlog_bytes) = (Some(now), 0, 0);
        }
        may_ping
    }

    pub(crate) fn on_event(&mut self, bytes: usize, now: Time) {
        self.bytes_since_reply += bytes;
        self.backlog_bytes += bytes * usize::from(self.events > 0);
        self.events += 1;
        self.is_behind |= self.events > 1 && self.exceeds(1, now);
    }

    pub(crate) fn on_reply(&mut self, now: Time) {
        let Some(pinged_at) = self.pinged_at else {
            return;
        };
        let elapsed = now - pinged_at;
        self.round_trip = match self.round_trip {
            Some(shortest) if self.events > 1 => Some(shortest.min(elapsed)),
            // Nothing held this reply up, so the route may have changed.
            _ => Some(elapsed),
        };
        self.is_behind &= self.exceeds(2, now);
        (self.pinged_at, self.bytes_since_reply) = (None, 0);
    }

    /// Whether the unanswered PING has exceeded either limit, divided by `divisor`.
    fn exceeds(&self, divisor: u32, now: Time) -> bool {
        self.pinged_at.is_some_and(|pinged_at| {
            let is_late = |round_trip| now > pinged_at + round_trip + self.limit / divisor;
            self.round_trip.is_some_and(is_late)
                || self.backlog_bytes * divisor as usize > MAX_BACKLOG_BYTES
        })
    }
}
