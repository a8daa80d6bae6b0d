//! Decides when a handler of a queue may start: `concurrency`, and the pause for a message that runs alone.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// A handler may never end. So a message that has to run alone waits only so long for those of its queue.
const QUIET_TIMEOUT: Duration = Duration::from_secs(60);
/// A handler may wait for another queue of its process. So two queues hold each other up only so long.
const OTHER_QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

// All transports of a process share this thread, and they die together.
thread_local! {
    static PAUSES: RefCell<Vec<Weak<Pause>>> = const { RefCell::new(Vec::new()) };
    static USED_SLOTS: Cell<usize> = const { Cell::new(0) };
    static REQUESTS: Cell<u64> = const { Cell::new(0) };
}

/// The process has sent a message that is no reply.
pub(crate) fn note_request() {
    REQUESTS.set(REQUESTS.get() + 1);
}

/// All readers of a queue share it. They get free slots in turn, so no broker starves.
pub(crate) struct Gate {
    limit: usize,
    slots: Arc<Semaphore>,
}

/// The right to run one handler.
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
    _gate: Rc<Gate>,
}

/// While it exists, no other handler of its queue starts. Nor does one of another queue, unless
/// the message may be waiting for that.
pub(crate) struct Pause {
    gate: Rc<Gate>,
    /// The time, and the number of requests until then.
    since: Cell<(Instant, u64)>,
}

impl Gate {
    pub(crate) fn new(limit: Option<usize>) -> Self {
        let limit = limit.unwrap_or(Semaphore::MAX_PERMITS);
        Self {
            limit,
            slots: Arc::new(Semaphore::new(limit)),
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.limit < Semaphore::MAX_PERMITS
    }

    /// Whether a message could find no slot.
    pub(crate) fn is_narrow(self: &Rc<Self>) -> bool {
        self.is_limited() || self.is_paused()
    }

    /// Adds free slots, until there are `count`.
    pub(crate) fn fill(self: &Rc<Self>, slots: &mut Vec<Slot>, count: usize) {
        let count = if self.is_paused() { 0 } else { count };
        slots.truncate(count);
        while slots.len() < count
            && let Ok(permit) = Arc::clone(&self.slots).try_acquire_owned()
        {
            slots.push(self.slot(permit));
        }
    }

    /// Waits for a slot.
    pub(crate) async fn enter(self: &Rc<Self>) -> Slot {
        loop {
            let slot = self.acquire().await;
            if !self.is_paused() {
                return slot;
            }
            drop(slot);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// `None` if another message runs alone.
    pub(crate) fn pause(self: &Rc<Self>) -> Option<Rc<Pause>> {
        (!self.is_paused()).then(|| {
            let since = Cell::new((Instant::now(), REQUESTS.get()));
            let pause = Rc::new(Pause {
                gate: Rc::clone(self),
                since,
            });
            PAUSES.with_borrow_mut(|all| all.push(Rc::downgrade(&pause)));
            pause
        })
    }

    fn is_paused(self: &Rc<Self>) -> bool {
        PAUSES.with_borrow_mut(|all| {
            all.retain(|it| it.strong_count() > 0);
            all.iter().filter_map(Weak::upgrade).any(|pause| {
                let (time, requests) = pause.since.get();
                Rc::ptr_eq(&pause.gate, self)
                    || requests == REQUESTS.get()
                    || time.elapsed() < OTHER_QUEUE_TIMEOUT
            })
        })
    }

    async fn acquire(self: &Rc<Self>) -> Slot {
        let permit = Arc::clone(&self.slots).acquire_owned().await;
        self.slot(permit.expect("nobody closes it"))
    }

    fn slot(self: &Rc<Self>, permit: OwnedSemaphorePermit) -> Slot {
        USED_SLOTS.set(USED_SLOTS.get() + 1);
        Slot {
            _permit: permit,
            _gate: Rc::clone(self),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        USED_SLOTS.set(USED_SLOTS.get() - 1);
    }
}

impl Pause {
    /// Waits until the running handlers have ended.
    pub(crate) async fn enter(&self) -> Slot {
        let (gate, start) = (&self.gate, Instant::now());
        // A running handler may already wait for another queue.
        note_request();
        while (gate.slots.available_permits() < gate.limit && start.elapsed() < QUIET_TIMEOUT)
            || (USED_SLOTS.get() > 0 && start.elapsed() < OTHER_QUEUE_TIMEOUT)
        {
            sleep(POLL_INTERVAL).await;
        }
        let slot = gate.acquire().await;
        self.since.set((Instant::now(), REQUESTS.get()));
        slot
    }
}
