//! Recognises a second copy of a message. Copies come from `redeliver`, and from leases that were returned
//! while their handler still ran.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::LeaseId;
use crate::packet::{Mark, without_mark};
use crate::recent::RecentMap;

/// Core begins a plain packet with `{"id":"UUID"`.
const ID_FIELD: &[u8] = br#"{"id":""#;
const ID_END: usize = ID_FIELD.len() + 36;

/// A hash that is the same for all copies of a message in one queue.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Fingerprint(u64, u64);

impl Fingerprint {
    /// Returns `None` for a packet without an id. Two such packets may be equal, and still be two messages.
    pub(super) fn of(queue: &str, packet: &[u8]) -> Option<Self> {
        let is_compressed = !packet.starts_with(b"{");
        let identity = if packet.starts_with(ID_FIELD) && packet.get(ID_END) == Some(&b'"') {
            &packet[..ID_END]
        } else if is_compressed || packet.windows(5).any(|text| text == br#""id":"#) {
            without_mark(packet)
        } else {
            return None;
        };
        let mut hasher = DefaultHasher::new();
        (queue, identity).hash(&mut hasher);
        let first_half = hasher.finish();
        // With 64 bits, a busy fleet would one day drop a message by chance.
        hasher.write_u8(0);
        Some(Self(first_half, hasher.finish()))
    }
}

/// What this process did with the first copy of a message.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum FirstCopy {
    /// There was no first copy, or the first copy was requeued or retried.
    None,
    InProgress(LeaseId),
    /// The handler of the first copy has ended, and the reply is confirmed.
    Done,
}

#[derive(Debug, Default)]
pub(super) struct Duplicates {
    in_progress: HashMap<Fingerprint, LeaseId>,
    /// The messages that are done, each with the highest mark that its reply has answered.
    done: RecentMap<Fingerprint, Mark>,
}

impl Duplicates {
    /// Looks for the first copy of a message. If there is none, this lease becomes the first copy.
    ///
    /// A higher mark means that the client has sent the request again after that reply, which may thus be lost.
    pub(super) fn judge(&mut self, message: Fingerprint, mark: Mark, lease: LeaseId) -> FirstCopy {
        if self
            .done
            .get(&message)
            .is_some_and(|answered| mark <= *answered)
        {
            return FirstCopy::Done;
        }
        match *self.in_progress.entry(message).or_insert(lease) {
            first if first == lease => FirstCopy::None,
            first => FirstCopy::InProgress(first),
        }
    }

    /// From now on, a copy no longer waits for this lease.
    pub(super) fn release(&mut self, message: Fingerprint, lease: LeaseId) {
        if self.in_progress.get(&message) == Some(&lease) {
            self.in_progress.remove(&message);
        }
    }

    pub(super) fn remember_done(&mut self, message: Fingerprint, mark: Mark) {
        self.done.insert(message, mark);
    }

    pub(super) fn forget_done(&mut self, message: Fingerprint) {
        self.done.remove(&message);
    }
}
