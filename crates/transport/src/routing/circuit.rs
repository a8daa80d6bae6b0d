//! A per-broker circuit breaker (Nygard, "Release It!").

use std::time::Duration;

use super::{RoutingConfig, Time};

/// The state of a circuit breaker, which decides whether a broker gets its share of the messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CircuitState {
    /// The broker is used normally.
    Closed,
    /// The broker is only used if all the others are worse.
    Open,
    /// The broker gets one trial request, which either closes the circuit or reopens it.
    HalfOpen,
}

/// Why a circuit opened.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CircuitCause {
    /// A write got this error reply.
    Rejected(String),
    /// The broker didn't reply within this duration, while another broker was fast.
    Slow(Duration),
}

/// A single failure opens the circuit. The wait before the next trial doubles with each failure, as
/// in Envoy's outlier detection.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    /// Why the circuit opened, or `None` while it's closed.
    pub(super) cause: Option<CircuitCause>,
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

    /// Opens the circuit, and returns whether it was previously closed.
    pub(super) fn on_failure(
        &mut self,
        cause: &CircuitCause,
        now: Time,
        config: &RoutingConfig,
    ) -> bool {
        let state = self.state(now);
        if state != CircuitState::Open {
            let is_first = state == CircuitState::Closed
                && self
                    .closed_at
                    .is_none_or(|closed_at| now > closed_at + config.reset_after);
            self.open_for = match is_first {
                true => config.open_for,
                false => config.max_open_for.min(2 * self.open_for),
            };
            self.trial_at = now + self.open_for;
            self.cause = Some(cause.clone());
        }
        state == CircuitState::Closed
    }

    /// Closes the circuit and returns why it was open, unless the request predates the trial.
    pub(super) fn on_success(&mut self, sent_at: Time, now: Time) -> Option<CircuitCause> {
        let cause = self.cause.take_if(|_| sent_at >= self.trial_at)?;
        self.closed_at = Some(now);
        Some(cause)
    }
}
