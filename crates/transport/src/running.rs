//! The messages whose end matters, because they have a lease or a slot.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::gate::{Pause, Slot};
use crate::lease::{Change, Jobs, Lease};

/// A message that ran alone has passed only when its lease is gone. But its broker may hang.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A message that is being handled, or whose reply is being written.
#[derive(Default)]
pub(crate) struct Delivery {
    pub(crate) lease: Option<Rc<Lease>>,
    pub(crate) slot: Option<Slot>,
    pub(crate) pause: Option<Rc<Pause>>,
}

/// How a handler or a reply has ended. The worst one decides about the lease.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum End {
    Done,
    /// The lease stays in Redis, as if this process had died.
    Abandoned,
    /// The message goes back to its queue.
    Failed,
}

struct Progress {
    delivery: Delivery,
    /// The handlers count as one, and each reply as one.
    unfinished: u32,
    end: End,
}

/// By the id that the user got with each message.
#[derive(Default)]
pub(crate) struct Running(RefCell<HashMap<u64, Progress>>);

impl Running {
    pub(crate) fn add(&self, id: u64, delivery: Delivery) {
        self.0.borrow_mut().insert(
            id,
            Progress {
                delivery,
                unfinished: 1,
                end: End::Done,
            },
        );
    }

    /// No handler has got this message.
    pub(crate) fn withdraw(&self, id: u64) -> Option<Delivery> {
        self.0.borrow_mut().remove(&id).map(|it| it.delivery)
    }

    /// Its lease lasts until [`end`](Self::end) is called once more.
    pub(crate) fn expect_reply(&self, id: u64) {
        self.0
            .borrow_mut()
            .entry(id)
            .and_modify(|it| it.unfinished += 1);
    }

    pub(crate) fn end_handlers(&self, id: u64, end: End) {
        if let Some(Progress { delivery, .. }) = self.0.borrow_mut().get_mut(&id) {
            delivery.slot = None;
            if let (Some(pause), Some(lease)) = (delivery.pause.take(), &delivery.lease) {
                let (lease, deadline) = (Rc::downgrade(lease), Instant::now() + PAUSE_TIMEOUT);
                spawn_local(async move {
                    while lease.strong_count() > 0 && Instant::now() < deadline {
                        sleep(Duration::from_millis(1)).await;
                    }
                    drop(pause);
                });
            }
        }
        self.end(id, end);
    }

    pub(crate) fn end(&self, id: u64, end: End) {
        let mut all = self.0.borrow_mut();
        let Entry::Occupied(mut entry) = all.entry(id) else {
            return;
        };
        let progress = entry.get_mut();
        (progress.unfinished, progress.end) = (progress.unfinished - 1, progress.end.max(end));
        if progress.unfinished == 0
            && let Progress { delivery, end, .. } = entry.remove()
            && let Some(lease) = delivery.lease
        {
            match end {
                End::Done => lease.delete(),
                End::Abandoned => {}
                End::Failed => drop(lease.change(Change::Blame)),
            }
        }
    }

    pub(crate) fn has_lease_of(&self, keeper: &Jobs) -> bool {
        let all = self.0.borrow();
        all.values()
            .filter_map(|it| it.delivery.lease.as_ref())
            .any(|it| it.holder.jobs.same_channel(keeper))
    }

    /// Abandons all leases.
    pub(crate) fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}
