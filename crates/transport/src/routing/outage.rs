//! Suspends the timeouts while no broker answers.
//!
//! The fault is then probably on our side, and giving up gains nothing, since there's nowhere else
//! to go. TCP is still retransmitting our writes, and a paused Redis will still run them. So for as
//! long as a connection is open, silence is *excused*: no broker is dropped for it, and no message or
//! event fails because of it.

use std::time::Duration;

use super::{Router, Time};

/// TCP doubles the pause between its retransmissions, up to this long.
const MAX_RETRANSMISSION_DELAY: Duration = Duration::from_secs(120);

impl Router {
    /// Extends the excuse if every connected broker is silent.
    pub(super) fn watch_for_outage(&mut self, now: Time) {
        let mut last_answer = None;
        let connected = self.brokers.iter();
        for broker in connected.filter(|broker| broker.state.is_connected()) {
            if !self.balancer.monitor.is_unresponsive(broker) {
                return;
            }
            last_answer = last_answer.max(Some(broker.progress_at));
        }
        let Some(began_at) = last_answer else { return };
        // One connection can recover long before the others. Each may have only just retransmitted,
        // and then waits for as long again as the outage has lasted.
        let backoff = MAX_RETRANSMISSION_DELAY.min(now - began_at);
        let mut until = now + backoff + self.config.hung_after;
        if self.config.is_write_timeout_set {
            until = until.min(began_at + self.config.write_timeout);
        }
        self.excused_until = self.excused_until.max(until);
    }

    /// Whether no broker answers, or that has ended too recently for all connections to recover.
    pub(crate) fn is_silence_excused(&self) -> bool {
        self.balancer.monitor.previous_tick < self.excused_until
    }
}
