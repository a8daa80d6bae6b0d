//! The monotonic clock and retry backoff.

use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Returns the runtime's monotonic time, which tests can control.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns an endless series of delays that double from `min` to `max`. These retries are local, so
/// they don't need jitter.
pub(crate) fn backoff(min: Duration, max: Duration) -> ExponentialBackoff {
    let delays = ExponentialBuilder::new().without_max_times();
    delays.with_min_delay(min).with_max_delay(max).build()
}
