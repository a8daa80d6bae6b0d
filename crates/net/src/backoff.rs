//! Exponential backoff for local retries. They need no jitter, and the addon needs no crate for them.

use std::time::Duration;

/// A delay that doubles with every failure, up to a limit.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    limit: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            next: first,
        }
    }

    /// How long to wait after one more failure.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.limit);
        delay
    }

    /// Call this after a success. The next delay is the first one again.
    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_to_the_limit_until_it_is_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_millis(900));
        let delays = [(); 4].map(|()| backoff.next_delay().as_millis());
        assert_eq!(delays, [250, 500, 900, 900]);

        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 250);
    }
}
