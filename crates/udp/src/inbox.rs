//! Passes updates from a task on the network thread to its *user*, the owner of a listener or
//! announcer. The task puts them in an inbox and wakes the user to collect them.

use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use imqueue_common::Waker;
use imqueue_membership::Throttle;

use crate::LogRecord;

/// Holds a task's pending updates for one user.
pub(crate) struct Inbox<M> {
    slot: Mutex<Slot<M>>,
    /// `None` once closed. The lock is held while the waker runs, so that [`close`](Self::close)
    /// waits for it.
    waker: Mutex<Option<Waker>>,
}

struct Slot<M> {
    pending: M,
    /// Whether the user has been woken but hasn't taken the updates yet.
    is_woken: bool,
}

impl<M: Default> Inbox<M> {
    pub(crate) fn new(waker: Waker) -> Self {
        let slot = Slot {
            pending: M::default(),
            is_woken: false,
        };
        Self {
            slot: Mutex::new(slot),
            waker: Mutex::new(Some(waker)),
        }
    }

    /// Runs `write` on the pending updates, and wakes the user if it returns `true`. Skips the
    /// wakeup if one is already outstanding.
    pub(crate) fn post(&self, write: impl FnOnce(&mut M) -> bool) {
        let must_wake = {
            let mut slot = lock(&self.slot);
            write(&mut slot.pending) && !std::mem::replace(&mut slot.is_woken, true)
        };
        if must_wake && let Some(waker) = &*lock(&self.waker) {
            // Don't let a panicking waker affect the thread's other users. The panic hook has
            // already printed the message.
            if panic::catch_unwind(AssertUnwindSafe(|| waker())).is_err() {
                lock(&self.slot).is_woken = false;
            }
        }
    }

    /// Takes the pending updates and rearms the waker.
    pub(crate) fn take<T>(&self, read: impl FnOnce(&mut M) -> T) -> T {
        let mut slot = lock(&self.slot);
        slot.is_woken = false;
        read(&mut slot.pending)
    }

    /// Drops the waker. Once this returns, it isn't running and won't be called again.
    pub(crate) fn close(&self) {
        let waker = lock(&self.waker).take();
        drop(waker);
    }
}

impl<M> fmt::Debug for Inbox<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

/// A user's pending log records. Only the latest record for each code is kept.
#[derive(Debug)]
pub(crate) struct LogQueue {
    waiting: Vec<LogRecord>,
    throttle: Throttle<&'static str>,
}

impl LogQueue {
    /// Queues a record, or returns `false` if it was throttled. Throttled records are limited to
    /// one per code per minute.
    pub(crate) fn push(&mut self, now: Instant, record: LogRecord) -> bool {
        let code = record.code().as_str();
        if record.is_throttled() && self.throttle.admit(now, code).is_none() {
            return false;
        }
        self.waiting
            .retain(|waiting| waiting.code().as_str() != code);
        self.waiting.push(record);
        true
    }

    pub(crate) fn take(&mut self) -> Vec<LogRecord> {
        std::mem::take(&mut self.waiting)
    }
}

impl Default for LogQueue {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            throttle: Throttle::new(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use imqueue_common::Level;

    use super::*;
    use crate::LogCode;

    fn counting_inbox() -> (Inbox<Vec<u8>>, Arc<AtomicUsize>) {
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let waker: Waker = Arc::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        (Inbox::new(waker), calls)
    }

    fn post(inbox: &Inbox<Vec<u8>>, pending: u8) {
        inbox.post(|slot| {
            slot.push(pending);
            true
        });
    }

    #[test]
    fn wakes_once_until_updates_are_taken() {
        let (inbox, calls) = counting_inbox();
        post(&inbox, 1);
        post(&inbox, 2);
        assert_eq!(calls.load(Ordering::Relaxed), 1);
        assert_eq!(inbox.take(std::mem::take), [1, 2]);

        post(&inbox, 3);
        assert_eq!(calls.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn does_not_wake_without_updates() {
        let (inbox, calls) = counting_inbox();
        inbox.post(|_| false);
        assert_eq!(calls.load(Ordering::Relaxed), 0);
        post(&inbox, 1);
        assert_eq!(calls.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn panicking_waker_is_retried_on_the_next_update() {
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let inbox = Inbox::new(Arc::new(move || {
            let before = counter.fetch_add(1, Ordering::Relaxed);
            assert!(before > 0, "on purpose");
        }));
        (1..=3).for_each(|pending| post(&inbox, pending));
        assert_eq!(calls.load(Ordering::Relaxed), 2);
        assert_eq!(inbox.take(std::mem::take), [1, 2, 3]);
    }

    #[test]
    fn closing_drops_the_waker() {
        let (inbox, calls) = counting_inbox();
        inbox.close();
        post(&inbox, 1);
        assert_eq!(calls.load(Ordering::Relaxed), 0);
        assert_eq!(Arc::strong_count(&calls), 1);
    }

    fn messages(queue: &mut LogQueue) -> Vec<String> {
        queue.take().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn throttled_records_are_limited_to_one_per_minute() {
        let mut queue = LogQueue::default();
        let start = Instant::now();
        let mut push = |second| {
            let failed = LogRecord::throttled(Level::Warn, LogCode::AnnounceFailed, "failed");
            queue.push(start + Duration::from_secs(second), failed)
        };
        assert_eq!(
            [0, 1, 59, 60, 119].map(&mut push),
            [true, false, false, true, false]
        );
        assert_eq!(messages(&mut queue), ["failed"]);
    }

    #[test]
    fn keeps_only_the_latest_record_per_code() {
        let mut queue = LogQueue::default();
        let now = Instant::now();
        queue.push(now, LogRecord::new(Level::Info, LogCode::Listening, "one"));
        queue.push(
            now,
            LogRecord::throttled(Level::Warn, LogCode::AnnounceFailed, "failed"),
        );
        queue.push(now, LogRecord::new(Level::Info, LogCode::Listening, "two"));
        assert_eq!(messages(&mut queue), ["failed", "two"]);
    }
}
