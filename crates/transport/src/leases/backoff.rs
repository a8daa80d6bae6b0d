//! How long a message waits after a failure, and how often it's retried.
//!
//! A message has one failure count, which `retry.lua` keeps in Redis. Its latest failure decides
//! which of two schedules applies. If the count is past the end of that schedule, the message
//! becomes a dead letter.

use std::time::Duration;

/// The longest wait after each crash, in ms. The first retry is immediate, since most crashes have
/// nothing to do with the message. Later ranges grow fourfold, so that even long handlers are
/// unlikely to overlap every time.
const MAX_CRASH_DELAYS_MS: [u64; 4] = [0, 5000, 20_000, 80_000];

/// The most that jitter adds to a failed job's delay, as a fraction of that delay.
const JOB_JITTER: f64 = 0.25;

/// Why a message is being retried.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum RetryCause {
    /// The consumer crashed, the handler timed out, or its reply couldn't be written. A caller may
    /// be waiting, so retries are quick, and no option changes them.
    Interrupted,
    /// A job's handler threw or rejected. Usually a dependency is down and needs minutes to
    /// recover, so retries follow the `retryDelays` option.
    HandlerFailed,
}

impl RetryCause {
    /// Returns the delay in ms for each failure that's retried, before jitter.
    pub(super) fn schedule(self, retry_delays: &[Duration]) -> Vec<u64> {
        match self {
            Self::Interrupted => MAX_CRASH_DELAYS_MS.to_vec(),
            Self::HandlerFailed => {
                Vec::from_iter(retry_delays.iter().map(|delay| delay.as_millis() as u64))
            }
        }
    }

    /// Turns a random number from 0 to 1 into the factor to multiply a delay by.
    pub(super) fn jitter(self, random: f64) -> f64 {
        match self {
            // A crash counts against every running message. Spreading them over the whole range
            // separates them, so that only the culprit reaches the limit.
            Self::Interrupted => random,
            Self::HandlerFailed => 1.0 + JOB_JITTER * random,
        }
    }
}
