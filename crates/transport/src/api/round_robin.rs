//! One queue per receiver, served in turn, so that one receiver's burst doesn't hold up the others.

use std::collections::{HashMap, VecDeque};

pub(crate) struct RoundRobin<Item> {
    /// Keyed by receiver. Empty queues are removed.
    queues: HashMap<u32, VecDeque<Item>>,
    /// The keys of `queues`, starting with the one whose turn it is.
    rotation: VecDeque<u32>,
}

impl<Item> Default for RoundRobin<Item> {
    fn default() -> Self {
        Self {
            queues: HashMap::new(),
            rotation: VecDeque::new(),
        }
    }
}

impl<Item> RoundRobin<Item> {
    pub(crate) fn push(&mut self, receiver: u32, item: Item) {
        let queue = self.queues.entry(receiver).or_default();
        if queue.is_empty() {
            self.rotation.push_back(receiver);
        }
        queue.push_back(item);
    }

    /// Removes the next item and returns it with its receiver, but only if it `is_ready`.
    pub(crate) fn pop_if(&mut self, is_ready: impl Fn(&Item) -> bool) -> Option<(u32, Item)> {
        let receiver = *self.rotation.front()?;
        let queue = self.queues.get_mut(&receiver)?;
        if !is_ready(queue.front()?) {
            return None;
        }
        let item = queue.pop_front()?;
        self.rotation.pop_front();
        if queue.is_empty() {
            self.queues.remove(&receiver);
        } else {
            self.rotation.push_back(receiver);
        }
        Some((receiver, item))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rotation.is_empty()
    }

    pub(crate) fn contains(&self, receiver: u32) -> bool {
        self.queues.contains_key(&receiver)
    }
}
