//! Decides when a reader reads, and how much. It does no I/O.
//!
//! The batch doubles while the handlers are fast, and drops to one message when they are slow. That leaves slow
//! messages in Redis, where other processes can take them.
//!
//! With `concurrency`, a reader that has just found messages reserves slots first, and then pops without blocking.
//! Messages beyond the limit stay in Redis, and a reader on an empty broker holds no slot that another one needs.

use std::time::Duration;

/// The most messages in one batch.
const MAX_COUNT: usize = 64;
/// A batch ends with the message that exceeds this size. Its first message doesn't count.
pub(super) const MAX_BATCH_BYTES: usize = 128_000;
/// While messages arrive one by one, only one read in this many asks for a second one, since that costs a command.
const LONE_READS_PER_PROBE: usize = 8;

/// How long a pop blocks on an empty queue. The empty reply shows that the connection works, and gives the reader a
/// chance to look for delayed messages.
const BLOCK_TIME: Duration = Duration::from_secs(1);
/// A process may have thousands of reply queues, and they have no delayed messages.
const REPLY_QUEUE_BLOCK_TIME: Duration = Duration::from_secs(5);
/// If the ACL forbids `CLIENT UNBLOCK`, `stop()` has to wait for the pop to time out.
const UNINTERRUPTIBLE_BLOCK_TIME: Duration = Duration::from_millis(250);
/// The size of a large batch was learned from the last burst, and the next burst may consist of slow messages.
const BURST_BLOCK_TIME: Duration = Duration::from_millis(50);
/// To Redis, 0 means forever, and old versions round down.
pub(super) const SHORTEST_BLOCK_TIME: Duration = Duration::from_millis(2);

/// A full Redis rejects blocking pops with leases, so an empty queue is polled instead, starting at this interval.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a pop may hold its slots, so that a slow broker can't keep them from the others.
const SLOT_HOLD_TIME: Duration = Duration::from_millis(50);
/// How long a message whose pop lost its slots waits for a new one. If it gets none, the next pop may hold its slots
/// for this long, or a slow broker would never be served.
pub(super) const SLOW_BROKER_GRACE: Duration = Duration::from_secs(2);

/// How a read that found messages turned out.
#[derive(Clone, Copy)]
pub(super) struct BatchReport {
    pub(super) count: usize,
    /// How many of the messages the event loop dealt with quickly.
    pub(super) fast_count: usize,
    pub(super) largest_bytes: usize,
    /// Whether the batch waited in vain for a slot.
    pub(super) was_starved: bool,
}

pub(super) struct Pacing {
    is_reply_queue: bool,
    can_unblock: bool,
    /// Without scripts, a read takes at most two messages.
    pub(super) allows_scripts: bool,
    /// The most messages that the next read takes.
    pub(super) count: usize,
    /// How many batches in a row had a single message.
    lone_reads: usize,
    last_batch: Option<BatchReport>,
    poll_interval: Duration,
}

impl Pacing {
    pub(super) fn new(is_reply_queue: bool, can_unblock: bool) -> Self {
        Self {
            is_reply_queue,
            can_unblock,
            allows_scripts: true,
            count: 1,
            lone_reads: 0,
            last_batch: None,
            poll_interval: MIN_POLL_INTERVAL,
        }
    }

    /// Whether the next read has to reserve its slots first.
    pub(super) fn reserves_slots(&self, are_most_slots_free: bool) -> bool {
        self.last_batch.is_some() && (self.count > 1 || !are_most_slots_free)
    }

    pub(super) fn slot_hold_time(&self) -> Duration {
        match self.last_batch {
            Some(batch) if batch.was_starved => SLOW_BROKER_GRACE,
            _ => SLOT_HOLD_TIME,
        }
    }

    pub(super) fn max_block_time(&self) -> Duration {
        if self.is_reply_queue {
            REPLY_QUEUE_BLOCK_TIME
        } else {
            BLOCK_TIME
        }
    }

    /// How long the next pop may block. After a refusal, a short pop soon shows whether the problem is gone.
    pub(super) fn block_time(&self, was_refused: bool, until_next_due: Duration) -> Duration {
        let longest = if self.count > 1 || was_refused {
            BURST_BLOCK_TIME
        } else if self.can_unblock || self.is_reply_queue {
            self.max_block_time()
        } else {
            UNINTERRUPTIBLE_BLOCK_TIME
        };
        until_next_due.clamp(SHORTEST_BLOCK_TIME, longest)
    }

    /// How long to wait after finding no message on a full Redis. The time doubles until a message arrives, or a few
    /// hundred idle readers would saturate the broker.
    pub(super) fn next_poll_interval(&mut self) -> Duration {
        let interval = self.poll_interval;
        self.poll_interval = BLOCK_TIME.min(2 * interval);
        interval
    }

    pub(super) fn on_empty_read(&mut self) {
        self.count = 1;
        self.last_batch = None;
    }

    pub(super) fn on_batch(&mut self, batch: BatchReport) {
        self.last_batch = Some(batch);
        self.poll_interval = MIN_POLL_INTERVAL;
        self.lone_reads = if batch.count == 1 {
            self.lone_reads + 1
        } else {
            0
        };
        let max_count =
            if self.lone_reads > 1 && !self.lone_reads.is_multiple_of(LONE_READS_PER_PROBE) {
                1
            } else if self.allows_scripts {
                MAX_COUNT
            } else {
                2
            };
        let fitting = MAX_BATCH_BYTES / batch.largest_bytes.max(1);
        self.count = (2 * batch.fast_count).min(fitting).clamp(1, max_count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fast(count: usize) -> BatchReport {
        BatchReport {
            count,
            fast_count: count,
            largest_bytes: 100,
            was_starved: false,
        }
    }

    /// The batch sizes after each of eight reads, given how a read of some size turns out.
    fn counts(read: impl Fn(usize) -> BatchReport) -> [usize; 8] {
        let mut pacing = Pacing::new(false, true);
        std::array::from_fn(|_| {
            pacing.on_batch(read(pacing.count));
            pacing.count
        })
    }

    #[test]
    fn batches_only_grow_while_messages_are_fast_small_and_plentiful() {
        assert_eq!(counts(fast), [2, 4, 8, 16, 32, 64, 64, 64]);
        assert_eq!(counts(|_| fast(1)), [2, 1, 1, 1, 1, 1, 1, 2]);
        let slow = |count| BatchReport {
            fast_count: 0,
            ..fast(count)
        };
        assert_eq!(counts(slow), [1; 8]);
        let large = |count| BatchReport {
            largest_bytes: 40_000,
            ..fast(count)
        };
        assert_eq!(counts(large), [2, 3, 3, 3, 3, 3, 3, 3]);
    }

    #[test]
    fn a_reader_on_an_empty_broker_blocks_without_a_slot() {
        let mut pacing = Pacing::new(false, true);
        pacing.on_batch(fast(4));
        assert!(pacing.reserves_slots(true));
        assert_eq!(pacing.block_time(false, Duration::MAX), BURST_BLOCK_TIME);

        pacing.on_empty_read();
        assert!(!pacing.reserves_slots(false));
        assert_eq!(pacing.block_time(false, Duration::MAX), BLOCK_TIME);
        assert_eq!(
            pacing.block_time(false, Duration::ZERO),
            SHORTEST_BLOCK_TIME
        );
    }
}
