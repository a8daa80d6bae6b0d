//! The wall clock.

use std::time::SystemTime;

/// Returns the current time in Unix milliseconds.
#[expect(
    clippy::disallowed_methods,
    reason = "other hosts compare signature timestamps with their own clocks"
)]
pub fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}
