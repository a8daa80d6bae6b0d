//! Names the Redis key in which `retry.lua` counts a message's failures.
//!
//! A count outlives its message by a day unless someone deletes it, and one outage can leave enough
//! of them to fill a broker. A consumer can't tell whether a job has failed before, so it deletes
//! the count with every acknowledgment.

use std::rc::Rc;

use sha1::{Digest, Sha1};

/// Hashing a larger packet would hold up the transport, and its count is tiny in comparison.
const MAX_PACKET_BYTES: usize = 100_000;

/// Returns `None` if the count should be left to expire.
pub(super) fn failure_count_key(queue: &str, packet: &[u8]) -> Option<Rc<str>> {
    (packet.len() <= MAX_PACKET_BYTES).then(|| {
        let mut hex = [0; 40];
        let hash = base16ct::lower::encode_str(&Sha1::digest(packet), &mut hex);
        [queue, ":failures:", hash.expect("SHA-1 has 20 bytes")]
            .concat()
            .into()
    })
}
