//! The outbox's allowance for unconfirmed jobs.
//!
//! Until a broker confirms a job, ours is the only copy, so it must not be evicted. Instead, each
//! job reserves its room up front, and a full allowance holds back new jobs:
//!
//! - A job with a reservation stays in the outbox until it's confirmed, so its `send()` may resolve
//!   once it's written. `../failures.rs` has the exceptions, such as a bad key.
//! - A job that lacks room is still written, but can fail. Its `send()` waits until the job is
//!   confirmed, or is written and has a reservation.
//!
//! The allowance is shared with the user's thread, since that's where `send()` has to decide.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::packet::without_marker;
use crate::routing::{Action, Message, Router, SendState};

/// The memory that a message uses in addition to its packet, in bytes.
const OVERHEAD: usize = 800;

/// The memory charged for a message. The marker is excluded, so every copy costs the same.
pub(super) fn cost(packet: &[u8]) -> usize {
    OVERHEAD + without_marker(packet).len()
}

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// `None` without `atLeastOnce`.
    limit: Option<usize>,
    bytes: AtomicUsize,
    jobs: AtomicUsize,
}

/// A message's share of the allowance.
#[derive(Debug, Default)]
pub(crate) enum Room {
    /// The message isn't an unconfirmed job, or there's no outbox.
    #[default]
    NotNeeded,
    Lacking,
    Reserved(#[expect(dead_code, reason = "it only has to be dropped")] Reservation),
}

/// Gives its bytes back when it's dropped.
#[derive(Debug)]
pub(crate) struct Reservation(Arc<Allowance>, usize);

impl Allowance {
    pub(crate) fn new(limit: Option<usize>) -> Arc<Self> {
        Arc::new(Self {
            limit,
            ..Self::default()
        })
    }

    /// Returns how many jobs have a reservation, and their total size.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.jobs.load(Relaxed), self.bytes.load(Relaxed))
    }

    pub(crate) fn reserve(self: &Arc<Self>, packet: &[u8]) -> Room {
        let Some(limit) = self.limit else {
            return Room::NotNeeded;
        };
        let bytes = cost(packet);
        let add = |used: usize| used.checked_add(bytes).filter(|total| *total <= limit);
        if self.bytes.try_update(Relaxed, Relaxed, add).is_err() {
            return Room::Lacking;
        }
        self.jobs.fetch_add(1, Relaxed);
        Room::Reserved(Reservation(Arc::clone(self), bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, Relaxed);
        self.0.jobs.fetch_sub(1, Relaxed);
    }
}

impl Router {
    /// Gives any room that has become free to the jobs that lack it.
    pub(in crate::routing) fn tick_allowance(&mut self) {
        let messages = self.unconfirmed().flat_map(|batch| &batch.messages);
        for job in Vec::from_iter(messages.filter(|job| job.lacks_room()).cloned()) {
            self.try_keep(&job);
        }
    }

    /// Returns whether the outbox has this job, after reserving room for it if necessary. A job that
    /// we couldn't keep for long gets none, so that its `send()` can still reject.
    pub(super) fn try_keep(&mut self, job: &Rc<Message>) -> bool {
        let is_ending = self.is_shutting_down || self.closing.contains_key(&job.sender);
        if !job.is_in_outbox()
            && !job.is_obsolete.get()
            && (self.has_connected && !is_ending)
            && let room @ Room::Reserved(_) = self.outbox.allowance.reserve(&job.packet)
        {
            job.room.replace(room);
            if job.send.get() == SendState::Written {
                self.actions.push(Action::Kept(vec![Rc::clone(job)]));
            }
        }
        job.is_in_outbox()
    }
}
