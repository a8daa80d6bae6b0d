//! State shared by all of a queue's leases.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The settings that a reader provides for its queue.
#[derive(Clone, Debug)]
pub(crate) struct QueueSettings {
    /// The name for `stats()`: the key without its prefix.
    pub(crate) name: String,
    pub(crate) prefix: Rc<str>,
    /// Whether an rpc client receives its replies here. A reply queue has no concurrency limit or
    /// dead letters. It has no heartbeat or index either, since nobody takes over from a client.
    pub(crate) is_reply_queue: bool,
    /// How long after a renewal a stock service may requeue a lease, or `None` without leases.
    pub(crate) lease_ttl: Option<Duration>,
    pub(crate) concurrency: Option<usize>,
    pub(crate) handler_timeout: Duration,
    pub(crate) retries_after_timeout: bool,
    pub(crate) retries_failed_jobs: bool,
    pub(crate) retry_delays: Rc<[Duration]>,
}

/// Per-queue stats, documented in index.d.ts.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[expect(missing_docs, reason = "see above")]
pub struct QueueStats {
    pub running: usize,
    pub oldest_running: Duration,
    pub retries: u64,
    pub timeouts: u64,
    pub lost_leases: u64,
    pub dead_letters: u64,
    pub duplicates: u64,
}

/// A queue outlives its last reader for as long as it has leases or nonzero counters.
#[derive(Debug)]
pub(super) struct Queue {
    /// The newest reader's settings.
    pub(super) settings: QueueSettings,
    pub(super) limiter: Option<ConcurrencyLimiter>,
    pub(super) readers: usize,
    pub(super) leases: usize,
    pub(super) running: RunningToken,
    /// The counters for `stats()`. The running handler fields stay 0, and are computed on demand.
    pub(super) counters: QueueStats,
    /// Whether the process is exiting and has abandoned some of this queue's leases.
    pub(super) has_crashed: bool,
    /// Whether we've already warned that all slots are busy.
    pub(super) is_reported_busy: bool,
}

impl Queue {
    pub(super) fn new(settings: QueueSettings) -> Self {
        let limit = settings.concurrency.filter(|_| !settings.is_reply_queue);
        Self {
            limiter: limit.map(ConcurrencyLimiter::new),
            settings,
            readers: 0,
            leases: 0,
            running: RunningToken::default(),
            counters: QueueStats::default(),
            has_crashed: false,
            is_reported_busy: false,
        }
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.readers > 0 || self.leases > 0
    }

    pub(super) fn has_index(&self) -> bool {
        self.settings.lease_ttl.is_some() && !self.settings.is_reply_queue
    }
}

/// Each running handler holds a clone of its queue's token, so they can be counted without scanning
/// the table.
pub(super) type RunningToken = Rc<()>;

/// A permit to run one handler. Dropping it frees the slot.
pub(crate) type Slot = OwnedSemaphorePermit;

/// Enforces the `concurrency` option. A queue's readers share the slots and acquire them in FIFO
/// order, so no broker is starved.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimiter {
    pub(crate) limit: usize,
    slots: Arc<Semaphore>,
}

impl ConcurrencyLimiter {
    pub(crate) fn new(limit: usize) -> Self {
        let slots = Arc::new(Semaphore::new(limit));
        Self { limit, slots }
    }

    pub(crate) fn free(&self) -> usize {
        self.slots.available_permits()
    }

    pub(crate) fn is_mostly_free(&self) -> bool {
        2 * self.free() > self.limit
    }

    pub(crate) fn try_acquire(&self) -> Option<Slot> {
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    pub(crate) async fn acquire(&self) -> Slot {
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        slot.expect("nobody closes the semaphore")
    }

    /// Releases or acquires slots until there are `count` of them, or no more are free.
    pub(crate) fn resize(&self, slots: &mut Vec<Slot>, count: usize) {
        slots.truncate(count);
        while slots.len() < count
            && let Some(slot) = self.try_acquire()
        {
            slots.push(slot);
        }
    }
}
