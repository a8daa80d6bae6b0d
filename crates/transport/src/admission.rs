//! Decides how many of a queue's messages may start, across all of its brokers.
//!
//! With the `concurrency` option, each running handler holds a *slot*. Without it, any message may
//! start, and `tasks/reader/pacing.rs` slows down the reads instead. This module also measures how
//! long the queue's handlers block the event loop, which changes how it's read:
//!
//! - If they're *slow*, each pop also asks for the queue's length, and a reader with a backlog may
//!   read one batch ahead (`tasks/reader/pacing.rs`).
//! - If they're *CPU-bound*, a busy process hands back any message that has only just arrived, since
//!   an idle process may be waiting for it. One that had to wait in Redis wasn't wanted elsewhere.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use crate::leases::{ConcurrencyLimiter, Slot};

/// Handlers are slow if they block for longer than this on average. Their batches are then too
/// small to hide a round trip.
const SLOW_THRESHOLD: Duration = Duration::from_millis(1);

/// A queue is CPU-bound if its handlers block for longer than this on average. For shorter ones,
/// requeuing a message costs about as much time as it saves.
const CPU_BOUND_THRESHOLD: Duration = Duration::from_millis(40);

/// Samples are capped, so that it takes several slow handlers to make a queue CPU-bound.
const MAX_SAMPLE: Duration = Duration::from_millis(120);

/// The moving average gives each new sample a weight of `1 / SMOOTHING`.
const SMOOTHING: u32 = 4;

/// Permission to start some messages. Dropping it passes the slots to other readers.
#[derive(Default)]
pub(crate) struct Permits {
    /// How many messages may start.
    pub(crate) count: usize,
    /// One slot per message, if the queue has a concurrency limit.
    pub(crate) slots: Vec<Slot>,
}

/// A guard that marks the event loop as occupied with one of the queue's batches.
pub(crate) type Occupied = Rc<()>;

/// The limits shared by all of a queue's readers.
pub(crate) struct Admission {
    concurrency: Option<ConcurrencyLimiter>,
    occupied: Occupied,
    /// A moving average of how long one handler blocks the event loop. The process's other work
    /// doesn't count.
    blocking_time: Cell<Duration>,
}

impl Admission {
    pub(crate) fn new(concurrency: Option<ConcurrencyLimiter>) -> Self {
        Self {
            concurrency,
            occupied: Occupied::default(),
            blocking_time: Cell::default(),
        }
    }

    pub(crate) fn blocking_time(&self) -> Duration {
        self.blocking_time.get()
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.blocking_time.get() > SLOW_THRESHOLD
    }

    /// Whether a new message would have to wait for a CPU-bound handler.
    pub(crate) fn is_busy(&self) -> bool {
        self.blocking_time.get() > CPU_BOUND_THRESHOLD && Rc::strong_count(&self.occupied) > 1
    }

    pub(crate) fn occupy(&self) -> Occupied {
        Rc::clone(&self.occupied)
    }

    /// The queue's `concurrency` limit.
    pub(crate) fn limit(&self) -> Option<usize> {
        self.concurrency.as_ref().map(|limiter| limiter.limit)
    }

    pub(crate) fn has_free_slot(&self) -> bool {
        let limiter = self.concurrency.as_ref();
        limiter.is_none_or(|limiter| limiter.free() > 0)
    }

    /// Records that starting `count` handlers blocked the event loop for `duration`.
    pub(crate) fn on_dispatched(&self, count: usize, duration: Duration) {
        if let Some(sample) = duration.checked_div(count as u32) {
            self.blocking_time
                .update(|average| (average * (SMOOTHING - 1) + sample.min(MAX_SAMPLE)) / SMOOTHING);
        }
    }

    /// How many messages one of `readers` readers can take without reserving permits first. It's 0
    /// when permits are scarce, since the messages would probably have to be requeued.
    pub(crate) fn free_share(&self, readers: usize) -> usize {
        match &self.concurrency {
            None => usize::MAX,
            Some(limiter) if limiter.is_mostly_free() => (limiter.free() / readers.max(1)).max(1),
            Some(_) => 0,
        }
    }

    /// Waits until at least one message can start, and reserves permits for up to `count`.
    pub(crate) async fn reserve(&self, count: usize) -> Permits {
        let mut permits = Permits::default();
        if let Some(limiter) = &self.concurrency {
            permits.slots.push(limiter.acquire().await);
        }
        self.resize(permits, count)
    }

    /// Reserves permits for exactly `count` messages, if that many can start now.
    pub(crate) fn try_reserve(&self, count: usize) -> Option<Permits> {
        Some(self.resize(Permits::default(), count)).filter(|permits| permits.count == count)
    }

    /// Adjusts `permits` to cover as many of `count` messages as possible without waiting.
    pub(crate) fn resize(&self, mut permits: Permits, count: usize) -> Permits {
        permits.count = count;
        if let Some(limiter) = &self.concurrency {
            limiter.resize(&mut permits.slots, count);
            permits.count = permits.slots.len();
        }
        permits
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// A queue whose handlers have blocked for these times, in ms.
    fn after(concurrency: Option<usize>, times: impl IntoIterator<Item = u64>) -> Admission {
        let admission = Admission::new(concurrency.map(ConcurrencyLimiter::new));
        for time in times {
            admission.on_dispatched(1, Duration::from_millis(time));
        }
        admission
    }

    fn admit(admission: &Admission, count: usize) -> Permits {
        admission.resize(Permits::default(), count)
    }

    #[test]
    fn process_is_only_busy_while_it_runs_a_batch_of_handlers_that_usually_block() {
        let is_busy = |admission: Admission| {
            assert!(!admission.is_busy());
            let _occupied = admission.occupy();
            admission.is_busy()
        };
        assert!(is_busy(after(None, [70; 3])));
        assert!(is_busy(after(None, [200; 2])));
        assert!(!is_busy(after(None, [35; 1000])));
        assert!(!is_busy(after(None, [10; 50].into_iter().chain([60_000]))));
        assert!(!is_busy(after(
            None,
            [60_000; 50].into_iter().chain([1; 4])
        )));
    }

    #[test]
    fn a_long_batch_of_quick_handlers_is_not_slow() {
        let admission = after(None, []);
        for _ in 0..100 {
            admission.on_dispatched(64, Duration::from_millis(50));
        }
        assert!(!admission.is_slow());
    }

    #[test]
    fn concurrency_limits_the_permits() {
        let admission = after(Some(2), []);
        let running = admit(&admission, 3).slots;
        assert_eq!((running.len(), admit(&admission, 1).count), (2, 0));
        assert!(admission.reserve(1).now_or_never().is_none());

        drop(running);
        let permits = admission.reserve(5).now_or_never();
        assert_eq!(permits.map(|permits| permits.count), Some(2));
    }

    #[test]
    fn free_slots_are_shared_between_brokers_until_half_are_taken() {
        let admission = after(Some(50), []);
        assert_eq!((admission.free_share(3), admission.free_share(99)), (16, 1));
        let _running = admit(&admission, 25);
        assert_eq!(admission.free_share(3), 0);
    }
}
