//! Names the Redis key in which `retry.lua` counts a message's failures.
//!
//! A count outlives its message by a day unless someone deletes it, and one outage can leave enough
//! of them to fill a broker. A consumer can't tell whether a job has failed before, so it deletes
//! the count with every acknowledgment.

use std::fmt::Write;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// Hashing a larger packet would hold up the transport, and its count is tiny in comparison.
const MAX_PACKET_BYTES: usize = 100_000;

/// Returns `None` if the count should be left to expire.
pub(super) fn failure_count_key(queue: &str, packet: &[u8]) -> Option<String> {
    (packet.len() <= MAX_PACKET_BYTES).then(|| {
        let mut key = format!("{queue}:failures:");
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, packet).as_ref() {
            write!(key, "{byte:02x}").ok();
        }
        key
    })
}
