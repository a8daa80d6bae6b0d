//! What a publisher remembers about the channels that it has used recently.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::id::EventId;
use crate::recent_map::RecentMap;
use crate::routing::BrokerId;
use crate::system::random;

/// Keyed by a hash of the name, so that long names cost no memory. A channel that has been forgotten
/// starts a new stream.
#[derive(Default)]
pub(crate) struct Channels(RecentMap<u64, Channel>);

pub(crate) struct Channel {
    stream: u64,
    next_number: u64,
    /// Whether the last original reached more subscribers than its spare did. True until we know.
    pub(crate) has_stock_subscribers: bool,
    /// The brokers whose ACL forbids the spare channel.
    pub(crate) forbidding_brokers: Vec<BrokerId>,
}

impl Channels {
    pub(crate) fn get(&mut self, name: &str) -> &mut Channel {
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        self.0.get_or_insert_with(key, || Channel {
            stream: random(),
            next_number: 0,
            has_stock_subscribers: true,
            forbidding_brokers: Vec::new(),
        })
    }
}

impl Channel {
    pub(crate) fn next_id(&mut self, has_copies: bool) -> EventId {
        let number = self.next_number;
        self.next_number += 1;
        EventId {
            stream: self.stream,
            number,
            has_copies,
        }
    }
}
