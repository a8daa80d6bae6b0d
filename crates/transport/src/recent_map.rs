//! A map that only keeps its most recent entries.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem;

/// The map keeps at least this many entries, and at most twice as many.
const CAPACITY: usize = 50_000;

#[derive(Debug)]
pub(crate) struct RecentMap<Key, Value> {
    /// When `newer` is full, it replaces `older`.
    newer: HashMap<Key, Value>,
    older: HashMap<Key, Value>,
}

impl<Key, Value> Default for RecentMap<Key, Value> {
    fn default() -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
        }
    }
}

impl<Key: Eq + Hash, Value> RecentMap<Key, Value> {
    pub(crate) fn get(&self, key: &Key) -> Option<&Value> {
        self.newer.get(key).or_else(|| self.older.get(key))
    }

    pub(crate) fn insert(&mut self, key: Key, value: Value) {
        self.make_room();
        self.newer.insert(key, value);
    }

    /// Returns a key's value, which then counts as recent.
    pub(crate) fn get_or_insert_with(
        &mut self,
        key: Key,
        create: impl FnOnce() -> Value,
    ) -> &mut Value {
        self.make_room();
        let value = |key: &Key| self.older.remove(key).unwrap_or_else(create);
        self.newer.entry(key).or_insert_with_key(value)
    }

    fn make_room(&mut self) {
        if self.newer.len() >= CAPACITY {
            mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.newer.remove(key);
        self.older.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn between_50_000_and_100_000_entries_are_kept() {
        let mut recent = RecentMap::default();
        (0..=100_000).for_each(|key| recent.insert(key, ()));
        assert!(recent.get(&0).is_none());
        for key in [50_001, 100_000] {
            assert!(recent.get(&key).is_some());
            recent.remove(&key);
            assert!(recent.get(&key).is_none());
        }
    }
}
