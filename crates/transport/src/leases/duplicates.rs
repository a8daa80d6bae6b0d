//! Detects duplicate messages, which come from redelivery, or from requeuing a message whose
//! handler is still running.
//!
//! A *copy* has the same UUID and content as the original. Anything else is a separate message,
//! including a packet that a cron job pushes every night with the ID "nightly".

use std::collections::HashMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::LeaseId;
use crate::packet::{self, Marker};
use crate::recent_map::RecentMap;

/// A hash shared by all copies of a message in one queue. With only 64 bits, a busy fleet would
/// eventually drop a message due to a collision. A `u128`'s alignment would bloat map entries.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Fingerprint(u64, u64);

/// What this process did with the first copy of a message.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum FirstCopy {
    /// There wasn't one, or it was requeued or retried.
    None,
    InProgress(LeaseId),
    /// Its handler finished and the reply was confirmed.
    Done,
}

#[derive(Debug, Default)]
pub(super) struct Duplicates {
    in_progress: HashMap<Fingerprint, LeaseId>,
    /// Finished messages, each with the highest redelivery marker that its reply answered.
    done: RecentMap<Fingerprint, Marker>,
}

impl Duplicates {
    /// Returns `None` if the packet matches an earlier one but has no UUID, so it isn't a copy.
    pub(super) fn fingerprint(&self, queue: &str, packet: &[u8]) -> Option<Fingerprint> {
        let hash = xxh3_128_with_seed(packet::without_marker(packet), xxh3_64(queue.as_bytes()));
        let message = Fingerprint((hash >> 64) as u64, hash as u64);
        let is_known = self.in_progress.contains_key(&message) || self.done.get(&message).is_some();
        // Only read the ID on a match, since that may mean decompressing the packet.
        (!is_known || packet::has_uuid(packet)).then_some(message)
    }

    /// Looks up the first copy of a message. If there isn't one, this lease becomes the first.
    ///
    /// A copy with a higher marker doesn't count as done, because the client resent the request and
    /// the earlier reply may have been lost.
    pub(super) fn classify(
        &mut self,
        message: Fingerprint,
        marker: Marker,
        lease: LeaseId,
    ) -> FirstCopy {
        if self
            .done
            .get(&message)
            .is_some_and(|answered| marker <= *answered)
        {
            return FirstCopy::Done;
        }
        match *self.in_progress.entry(message).or_insert(lease) {
            first if first == lease => FirstCopy::None,
            first => FirstCopy::InProgress(first),
        }
    }

    /// Stops treating this lease as the first copy, so that later copies don't wait for it.
    pub(super) fn release(&mut self, message: Fingerprint, lease: LeaseId) {
        if self.in_progress.get(&message) == Some(&lease) {
            self.in_progress.remove(&message);
        }
    }

    pub(super) fn remember_done(&mut self, message: Fingerprint, marker: Marker) {
        self.done.insert(message, marker);
    }

    pub(super) fn forget_done(&mut self, message: Fingerprint) {
        self.done.remove(&message);
    }
}
