//! The unit in which a drain moves messages.

use std::collections::BTreeMap;

use super::keys::{KeyType, sender};
use super::plan::{LEASE_OVERHEAD, batch_cost};

/// The oldest messages of a staged key, oldest first, or the messages of several leases.
pub(super) struct Batch {
    pub(super) key_type: KeyType,
    pub(super) messages: Vec<Vec<u8>>,
    /// For delayed messages: when each is due, in ms since 1970.
    pub(super) scores: Vec<String>,
    /// The length of the key, including the messages of this batch.
    pub(super) total: u64,
    /// For the messages of leases: the key that gets each message on the target.
    pub(super) destinations: Vec<String>,
}

impl Batch {
    pub(super) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn cost(&self) -> u64 {
        batch_cost(
            self.key_type,
            self.len(),
            self.messages
                .iter()
                .map(|message| message.len() as u64)
                .sum(),
        ) + LEASE_OVERHEAD * self.destinations.len() as u64
    }

    /// One batch per sender, each in the original order.
    pub(super) fn split_by_sender(&self) -> Vec<Self> {
        let mut parts = BTreeMap::new();
        for (index, message) in self.messages.iter().enumerate() {
            let part = parts.entry(sender(message)).or_insert_with(|| Self {
                messages: Vec::new(),
                scores: Vec::new(),
                destinations: Vec::new(),
                ..*self
            });
            part.messages.push(message.clone());
            part.scores.extend(self.scores.get(index).cloned());
            part.destinations
                .extend(self.destinations.get(index).cloned());
        }
        parts.into_values().collect()
    }
}
