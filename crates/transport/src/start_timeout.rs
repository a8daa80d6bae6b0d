//! Decides how long messages wait for a blocked event loop before they're requeued for another
//! process.
//!
//! No fixed timeout works. A short one rescues messages stuck behind a rare slow handler, but if
//! every handler blocks for longer than that, it just shuffles them between busy processes.
//! Instead, the timeout tracks how long the queue's batches usually take, much like TCP's
//! retransmission timer (RFC 6298).

use std::time::Duration;

use crate::routing::Time;

/// Long enough for a garbage collection.
const MIN_TIMEOUT: Duration = Duration::from_millis(50);

/// The timeout as a multiple of the usual batch duration.
const HEADROOM: u32 = 4;

/// The moving average gives each new sample a weight of `1 / SMOOTHING`.
const SMOOTHING: u32 = 8;

/// Batches faster than this carry less weight, since their handlers may block after an `await`.
const INSTANT_BATCH: Duration = Duration::from_millis(5);
const INSTANT_BATCH_SMOOTHING: u32 = 64;

/// A tenth of the rate at which a slow machine converts text for JavaScript.
const TRANSFER_BYTES_PER_MS: usize = 10_000;

/// The extra time that a large message gets. Handing it to the event loop blocks that too, and would
/// do the same in whichever process read it next.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / TRANSFER_BYTES_PER_MS) as u64)
}

/// One queue's start timeout, shared by its readers on all brokers.
#[derive(Debug, Default)]
pub(crate) struct StartTimeout {
    usual: Duration,
    last_sample: Duration,
    /// When the event loop last finished a batch.
    progress_at: Time,
}

/// Extends the timeout while the event loop is too slow to start one broker's batches in time.
/// Without it, a process that computes in long slices would requeue every message.
///
/// Each broker has its own, since a near one's batches can fit between two slices while a far one's
/// never do.
#[derive(Debug, Default)]
pub(crate) struct StartBackoff {
    length: Duration,
    started_at: Time,
    /// Only set once the queue has been empty, because requeuing a batch and reading it again can
    /// take any time.
    expires_at: Option<Time>,
}

impl StartBackoff {
    pub(crate) fn on_empty_queue(&mut self) {
        self.expires_at = Some(self.started_at + self.length);
    }
}

impl StartTimeout {
    /// When to requeue the rest of a batch. It's pushed back whenever another batch finishes.
    pub(crate) fn deadline(&self, backoff: &StartBackoff, offered_at: Time) -> Time {
        let since = offered_at.max(self.progress_at);
        match backoff.expires_at.is_none_or(|expiry| offered_at < expiry) {
            true => since + backoff.length.max(self.timeout()),
            false => since + self.timeout(),
        }
    }

    /// How long the event loop has had for a batch, not counting its work on other batches.
    pub(crate) fn elapsed(&self, offered_at: Time, now: Time) -> Duration {
        now - offered_at.max(self.progress_at)
    }

    /// Records a finished batch. `was_missed` means that none of its messages started in time.
    pub(crate) fn on_batch_done(
        &mut self,
        backoff: &mut StartBackoff,
        offered_at: Time,
        was_missed: bool,
        now: Time,
    ) {
        let sample = self.elapsed(offered_at, now);
        let previous = std::mem::replace(&mut self.progress_at, now);
        let waited = now - offered_at;
        let is_still_slow = !backoff.length.is_zero() && waited > self.timeout();
        *backoff = StartBackoff {
            length: 2 * waited * u32::from(was_missed || is_still_slow),
            started_at: now,
            expires_at: None,
        };

        // One stall can hold up a batch from every broker, but must only count once in the average.
        if was_missed && offered_at < previous {
            return;
        }
        // Cap a single outlier, but treat two in a row as a trend.
        let capped = sample.min(self.timeout().max(self.last_sample));
        self.last_sample = sample;
        let smoothing = if sample < INSTANT_BATCH {
            INSTANT_BATCH_SMOOTHING
        } else {
            SMOOTHING
        };
        self.usual = (self.usual * (smoothing - 1) + capped) / smoothing;
    }

    fn timeout(&self) -> Duration {
        MIN_TIMEOUT.max(HEADROOM * self.usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Runs batches of these durations back to back.
    fn after(durations: impl IntoIterator<Item = u64>) -> StartTimeout {
        let mut timeout = StartTimeout::default();
        for duration in durations {
            let now = timeout.progress_at;
            timeout.on_batch_done(&mut StartBackoff::default(), now, false, now + ms(duration));
        }
        timeout
    }

    /// Records a missed batch, and returns its broker's backoff.
    fn miss(timeout: &mut StartTimeout, offered_at: u64, now: u64) -> StartBackoff {
        let mut backoff = StartBackoff::default();
        timeout.on_batch_done(&mut backoff, ms(offered_at), true, ms(now));
        backoff
    }

    fn next_wait_with(timeout: &StartTimeout, backoff: &StartBackoff) -> Duration {
        timeout.deadline(backoff, timeout.progress_at) - timeout.progress_at
    }

    fn next_wait(timeout: &StartTimeout) -> Duration {
        next_wait_with(timeout, &StartBackoff::default())
    }

    #[test]
    fn one_stall_across_eight_brokers_barely_raises_the_timeout() {
        let mut timeout = after([10; 50].into_iter().chain([1000]));
        let mut backoffs = [(); 7].map(|()| miss(&mut timeout, 600, 1500));
        timeout.on_batch_done(&mut backoffs[0], ms(1500), false, ms(1510));
        assert!(next_wait_with(&timeout, &backoffs[0]) < ms(65));
    }

    #[test]
    fn missed_batch_extends_the_timeout_even_if_another_finished_in_the_meantime() {
        let mut timeout = after([1; 100]);
        let backoff = miss(&mut timeout, 50, 250);
        assert_eq!(next_wait_with(&timeout, &backoff), ms(400));
    }

    #[test]
    fn timeout_adapts_quickly_to_handlers_that_always_block() {
        for duration in [70, 200, 10_000] {
            assert!(next_wait(&after([duration; 4])) > ms(duration));
        }
    }

    #[test]
    fn frequent_blocking_raises_the_timeout_but_rare_blocking_does_not() {
        let every =
            |period, duration| after((0..1000).map(|n| if n % period == 0 { duration } else { 0 }));
        assert!(next_wait(&every(3, 70)) > ms(200));
        assert_eq!(next_wait(&every(50, 1000)), MIN_TIMEOUT);
    }

    #[test]
    fn progress_on_another_batch_postpones_the_deadline() {
        let deadline = after([10; 4]).deadline(&StartBackoff::default(), ms(0));
        assert_eq!(deadline, ms(90));
    }

    #[test]
    fn missed_batch_extends_the_timeout_temporarily() {
        let mut timeout = StartTimeout::default();
        let mut backoff = miss(&mut timeout, 0, 2000);
        assert_eq!(timeout.deadline(&backoff, ms(60_000)), ms(64_000));

        backoff.on_empty_queue();
        assert_eq!(next_wait_with(&timeout, &backoff), ms(4000));
        assert_eq!(timeout.deadline(&backoff, ms(60_000)), ms(60_050));

        timeout.on_batch_done(&mut backoff, ms(2000), false, ms(2001));
        assert_eq!(next_wait_with(&timeout, &backoff), MIN_TIMEOUT);
    }
}
