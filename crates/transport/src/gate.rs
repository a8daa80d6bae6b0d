//! Decides when a handler of a queue may start: `concurrency`, and the pause for a message that runs alone.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// A handler may never end. So a message that has to run alone waits only so long for the running ones.
const QUIET_TIMEOUT: Duration = Duration::from_secs(60);
const QUIET_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// For the whole process, so that the suspects of two queues are not blamed for each other.
static ALONE: Mutex<()> = Mutex::const_new(());

/// All readers of a queue share it. They get free slots in turn, so no broker starves.
pub(crate) struct Gate {
    limit: usize,
    slots: Arc<Semaphore>,
    is_paused: Cell<bool>,
    resumed: Notify,
}

/// The right to run one handler.
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
    _gate: Rc<Gate>,
}

/// While it exists, no other handler of its queue starts, and no other message of the process runs alone.
pub(crate) struct Pause {
    gate: Rc<Gate>,
    _lock: MutexGuard<'static, ()>,
}

impl Gate {
    pub(crate) fn new(limit: Option<usize>) -> Self {
        let limit = limit.unwrap_or(Semaphore::MAX_PERMITS);
        Self {
            limit,
            slots: Arc::new(Semaphore::new(limit)),
            is_paused: Cell::new(false),
            resumed: Notify::new(),
        }
    }

    /// Whether a message could find no slot.
    pub(crate) fn is_narrow(&self) -> bool {
        self.limit < Semaphore::MAX_PERMITS || self.is_paused.get()
    }

    /// Adds free slots, until there are `count`.
    pub(crate) fn fill(self: &Rc<Self>, slots: &mut Vec<Slot>, count: usize) {
        slots.truncate(if self.is_paused.get() { 0 } else { count });
        while slots.len() < count
            && !self.is_paused.get()
            && let Ok(permit) = Arc::clone(&self.slots).try_acquire_owned()
        {
            slots.push(self.slot(permit));
        }
    }

    /// Waits for a slot.
    pub(crate) async fn enter(self: &Rc<Self>) -> Slot {
        loop {
            let slot = self.acquire().await;
            if !self.is_paused.get() {
                return slot;
            }
            drop(slot);
            self.resumed.notified().await;
        }
    }

    /// `None` if another message runs alone.
    pub(crate) fn pause(self: &Rc<Self>) -> Option<Pause> {
        let lock = ALONE.try_lock().ok()?;
        self.is_paused.set(true);
        Some(Pause {
            gate: Rc::clone(self),
            _lock: lock,
        })
    }

    async fn acquire(self: &Rc<Self>) -> Slot {
        let permit = Arc::clone(&self.slots).acquire_owned().await;
        self.slot(permit.expect("nobody closes it"))
    }

    fn slot(self: &Rc<Self>, permit: OwnedSemaphorePermit) -> Slot {
        Slot {
            _permit: permit,
            _gate: Rc::clone(self),
        }
    }
}

impl Pause {
    /// Waits until no message runs alone.
    pub(crate) async fn ended() {
        drop(ALONE.lock().await);
    }

    /// Waits until the running handlers have ended.
    pub(crate) async fn enter(&self) -> Slot {
        let (gate, deadline) = (&self.gate, Instant::now() + QUIET_TIMEOUT);
        while gate.slots.available_permits() < gate.limit && Instant::now() < deadline {
            sleep(QUIET_POLL_INTERVAL).await;
        }
        gate.acquire().await
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.gate.is_paused.set(false);
        self.gate.resumed.notify_waiters();
    }
}
