//! Decides how a reader with leases and `concurrency` fills its free slots from a backlog.
//!
//! A crash loses no leased message, so such a reader may take larger batches, and *pipeline* them:
//! it splits its slots among several pops, and sends each again as soon as its slots are free.
//!
//! Either way, it only asks for a small part of what it has already taken from this backlog, and of
//! what's left. A pool therefore still shares both the start and the end of a burst evenly.

use crate::LeaseLimits;

/// Leasing this many messages takes Redis about a millisecond.
const MAX_COUNT: usize = 256;
/// The most pops in flight.
const MAX_DEPTH: usize = 4;

/// How to pipeline pops.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Pipeline {
    /// How many may be in flight.
    pub(super) depth: usize,
    /// How many messages each one asks for.
    pub(super) count: usize,
}

/// The default allows nothing, which suits a reader without leases or `concurrency`.
#[derive(Default)]
pub(super) struct Backlog {
    slots: usize,
    limits: LeaseLimits,
    /// How many messages have started since a read came up short, or was requeued.
    streak: usize,
    /// How many messages the last read left in Redis, if it asked.
    waiting: usize,
}

impl Backlog {
    pub(super) fn new(slots: usize, limits: LeaseLimits) -> Self {
        Self {
            slots,
            limits,
            ..Self::default()
        }
    }

    pub(super) fn on_read(&mut self, count: usize, is_full: bool, waiting: usize) {
        self.waiting = waiting;
        self.streak = if is_full { self.streak + count } else { 0 };
    }

    /// Whether the streak is long enough for the queue's length to matter.
    pub(super) fn needs_length(&self) -> bool {
        let share = self.streak / self.limits.backlog_divisor;
        self.slots.min(share) >= 2 * self.limits.slots_per_pop
    }

    /// The most messages that one pop may take.
    pub(super) fn max_count(&self) -> usize {
        self.share().min(self.slots).min(MAX_COUNT)
    }

    /// Returns `None` if the reader has to wait for each pop. That includes batches of one, since
    /// their messages may be too large for a script.
    pub(super) fn pipeline(&self, batch_size: usize) -> Option<Pipeline> {
        let depth = MAX_DEPTH.min(self.slots / self.limits.slots_per_pop);
        // With many slots, don't wait for a share that fills them all.
        let usable = self.slots.min(self.share().max(MAX_COUNT));
        let count = batch_size.min(usable.checked_div(depth)?);
        (depth > 1 && count > 1 && depth * count <= self.share())
            .then_some(Pipeline { depth, count })
    }

    fn share(&self) -> usize {
        self.streak.min(self.waiting) / self.limits.backlog_divisor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(streak: usize, slots: usize) -> Backlog {
        let mut backlog = Backlog::new(slots, LeaseLimits::default());
        backlog.on_read(streak, true, 1_000_000);
        backlog
    }

    #[test]
    fn batch_grows_with_the_streak_up_to_the_slots_and_the_limit() {
        assert_eq!(after(800, 1000).max_count(), 100);
        assert_eq!(after(8000, 200).max_count(), 200);
        assert_eq!(after(8000, 1000).max_count(), MAX_COUNT);
        assert_eq!(after(8000, 0).max_count(), 0);
    }

    #[test]
    fn pipeline_never_exceeds_the_slots_or_its_share() {
        let shape = |streak, slots, size| {
            let pipeline = after(streak, slots).pipeline(size);
            pipeline.map(|Pipeline { depth, count }| (depth, count))
        };
        assert_eq!(shape(1600, 200, 200), Some((4, 50)));
        assert_eq!(shape(1599, 200, 200), None);
        assert_eq!(shape(4000, 1000, 256), Some((4, 125)));
        assert_eq!(shape(2040, 1000, 255), None);
        assert_eq!(shape(1600, 50, 64), Some((3, 16)));
        assert_eq!(shape(1600, 200, 6), Some((4, 6)));
        assert_eq!([0, 31].map(|slots| shape(1600, slots, 64)), [None; 2]);
        assert_eq!(shape(1600, 200, 1), None);
    }

    #[test]
    fn share_shrinks_toward_the_end_of_the_backlog() {
        let mut backlog = after(8000, 200);
        backlog.on_read(50, true, 800);
        assert_eq!((backlog.max_count(), backlog.pipeline(64)), (100, None));
    }

    #[test]
    fn short_read_ends_the_streak() {
        let mut backlog = after(8000, 200);
        backlog.on_read(10, false, 1_000_000);
        assert_eq!((backlog.max_count(), backlog.pipeline(64)), (0, None));
    }
}
