//! Splits a lease index into pages, so that no command has to read all of it.

use imqueue_redis::keys;

use super::{LeaseId, LeaseLimits};

/// A part of an index, which is sorted by the numbers of its leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexPage {
    /// The lowest number.
    pub(super) from: LeaseId,
    pub(super) max_keys: usize,
}

impl IndexPage {
    pub(super) fn first(max_keys: usize) -> Self {
        Self { from: 1, max_keys }
    }

    /// An audit begins with a small page. Most indexes are nearly empty, and one round then audits many queues.
    pub(super) fn first_of_audit(limits: &LeaseLimits) -> Self {
        Self::first((limits.page_keys / 10).max(2))
    }

    /// The page after this one, which had these keys. `None` at the end of the index.
    ///
    /// The next page repeats the last number, since a lease can have two keys after a drain.
    pub(super) fn next(self, names: &[String], limits: &LeaseLimits) -> Option<Self> {
        let last = names.iter().rev().find_map(|name| number_in(name))?;
        (names.len() >= self.max_keys).then_some(Self {
            from: last.max(self.from + 1),
            max_keys: limits.page_keys,
        })
    }
}

/// The number of the lease with this key.
pub(super) fn number_in(name: &str) -> Option<LeaseId> {
    Some(keys::Lease::parse(name)?.consumer_and_number()?.1)
}
