//! The monotonic clock, and the wall clock.

use std::time::{Instant, SystemTime};

/// Monotonic time of the runtime, which tests can control.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Unix time in ms.
#[expect(
    clippy::disallowed_methods,
    reason = "a signature has a timestamp that other hosts compare with theirs"
)]
pub fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}
