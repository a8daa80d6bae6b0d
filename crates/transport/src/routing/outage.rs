//! Suspends the timeouts while no broker answers.
//!
//! The fault is then probably on our side, and giving up gains nothing, since there's nowhere else
//! to go. TCP is still retransmitting our writes, and a paused Redis will still run them. So for as
//! long as a connection is open, silence is *excused*: no broker is dropped for it, and no message or
//! event fails because of it.

use std::time::Duration;

use super::{ConnectionState, Membership, Router, Time};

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
        // One broker can recover before the others, whose writers TCP has yet to retry. Those that
        // take longer than `write_timeout` are replaced.
        let recovery = self.config.write_timeout.min(now - began_at);
        let mut until = now + recovery + self.config.hung_after;
        if self.config.is_write_timeout_set {
            until = until.min(began_at + self.config.write_timeout);
        }
        self.excused_until = self.excused_until.max(until);
    }

    /// Whether no broker answers, or that has ended too recently for all of them to have done so.
    pub(crate) fn is_silence_excused(&self) -> bool {
        self.balancer.monitor.previous_tick < self.excused_until
    }

    /// Whether an outage explains why a connection has been silent since this time. TCP may have
    /// retransmitted just before it ended, and then waits for as long again.
    pub(crate) fn awaits_retransmission(&self, silent_since: Time) -> bool {
        let backoff = MAX_RETRANSMISSION_DELAY.min(self.excused_until.saturating_sub(silent_since));
        self.balancer.monitor.previous_tick < self.excused_until + backoff
    }

    /// How long the writes on a broker in this state may go unconfirmed.
    pub(crate) fn confirmation_timeout(&self, state: ConnectionState) -> Duration {
        match state {
            ConnectionState::Connected(Membership::Up) => self.config.pause_timeout(),
            // Our own network may be what has stopped its heartbeats.
            ConnectionState::Connected(_) if self.is_silence_excused() => {
                self.config.pause_timeout()
            }
            _ => self.config.write_timeout,
        }
    }
}
