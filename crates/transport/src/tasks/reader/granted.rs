//! Decides how many messages a read takes because of core's `readBatchSize` option.
//!
//! With that option, the user accepts that many per read, whatever is already running, and that a
//! kill loses them. `pacing.rs` can still allow more. Core asks for them all every time. To keep up
//! with it, so do we, except where that would be wasteful:
//!
//! - A read pays for the keys that it names even if they stay empty, so one with leases, or a very
//!   large one, only asks for a multiple of what the last one got.
//! - If handlers block the event loop, it only asks for as many as can start in time. The rest would
//!   be requeued.

use std::time::Duration;

use super::pacing::{BatchReport, MAX_BATCH_BYTES, MAX_COUNT};

/// Bounds a batch's memory in Redis. A round trip is short next to the time that this much takes.
const MAX_BYTES: usize = 8_000_000;
/// A read may ask for this multiple of what the last one got.
const GROWTH: usize = 4;
/// Leaves a margin, since `lib/transport/dispatcher.js` cuts a batch short after 50 ms.
const START_TIME: Duration = Duration::from_millis(35);

#[derive(Clone, Copy)]
pub(super) struct Granted {
    size: usize,
    /// How many to ask for without any sign of a backlog.
    idle_size: usize,
}

impl Granted {
    pub(super) fn new(read_batch_size: usize, has_leases: bool) -> Self {
        Self {
            size: read_batch_size.max(1),
            idle_size: if has_leases { 1 } else { MAX_COUNT },
        }
    }

    /// Limits a batch's size, not counting its first message, or its last one if it has leases.
    pub(super) fn max_bytes(self) -> usize {
        MAX_BYTES.min(self.size * MAX_BATCH_BYTES)
    }

    /// The size of the next read, given how long one handler usually blocks the event loop.
    pub(super) fn count(self, last: Option<BatchReport>, blocking_time: Duration) -> usize {
        let (last_count, largest) = last.map_or((0, 0), |last| (last.count, last.largest_bytes));
        let startable = START_TIME.div_duration_f64(blocking_time) as usize;
        (GROWTH * last_count)
            .max(self.idle_size)
            .min(self.max_bytes() / largest.max(1))
            .min(startable)
            .clamp(1, self.size)
    }
}
