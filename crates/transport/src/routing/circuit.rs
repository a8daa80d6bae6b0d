//! The circuit breaker of one broker (Nygard, "Release It!").

use std::time::Duration;

use super::{Config, Time};

/// Whether a broker gets its share of the messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CircuitState {
    /// It does.
    Closed,
    /// It gets messages only if all others are worse.
    Open,
    /// The next request decides.
    HalfOpen,
}

/// Why a circuit opened.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Cause {
    /// A write got this error reply.
    Refused(String),
    /// There was no reply in this time, while another broker was fast.
    Slow(Duration),
}

/// One failure opens it. The time until its next trial grows as in Envoy's outlier detection.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    /// Why it is not closed.
    pub(super) cause: Option<Cause>,
    closed_at: Option<Time>,
    open_for: Duration,
    trial_at: Time,
}

impl CircuitBreaker {
    pub(super) fn state(&self, now: Time) -> CircuitState {
        match self.cause {
            None => CircuitState::Closed,
            Some(_) if now < self.trial_at => CircuitState::Open,
            Some(_) => CircuitState::HalfOpen,
        }
    }

    /// Returns whether it was closed. A failed trial is no change.
    pub(super) fn on_failure(&mut self, cause: &Cause, now: Time, config: &Config) -> bool {
        let state = self.state(now);
        if state != CircuitState::Open {
            let is_first = state == CircuitState::Closed
                && self
                    .closed_at
                    .is_none_or(|at| now > at + config.reset_after);
            self.open_for = match is_first {
                true => config.open_for,
                false => config.max_open_for.min(2 * self.open_for),
            };
            self.trial_at = now + self.open_for;
            self.cause = Some(cause.clone());
        }
        state == CircuitState::Closed
    }

    /// Returns the cause if the circuit closes. A request from before the trial proves nothing.
    pub(super) fn on_success(&mut self, sent_at: Time, now: Time) -> Option<Cause> {
        let cause = self.cause.take_if(|_| sent_at >= self.trial_at)?;
        self.closed_at = Some(now);
        Some(cause)
    }
}
