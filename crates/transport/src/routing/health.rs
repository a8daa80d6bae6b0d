//! Measures how responsive each broker is.
//!
//! A broker is judged by its oldest unanswered request, in two ways:
//!
//! - *Silence* is how long that request has gone without progress. A large request isn't silent
//!   while its bytes are still being transferred.
//! - *Lag* compares the broker with the rest of the fleet. If a request sent at 100 ms has been
//!   answered, a broker that has yet to answer one sent at 70 ms lags by 30 ms. This way, a slow
//!   network doesn't count against any broker.
//!
//! The longer a broker takes to reply, the further the transport escalates:
//!
//! | The broker | After (by default) | Main effect |
//! | --- | --- | --- |
//! | Lags | 10 ms of lag | The balancer prefers other brokers |
//! | Is slow | 300 ms plus a round trip, if another broker answered a later request | Its circuit opens, unless it announced `down` |
//! | Is suspect | 300 ms of silence plus a round trip (capped at 1 s) | It gets no redeliveries, and new messages only as a last resort |
//! | Is hung | 1 s of silence plus a round trip | `stats()` reports `hung`. With `atLeastOnce`, its messages go to another broker, if there is one. Confirmed jobs stay |
//! | Missed its ping | 2 s of silence on any request | It's dropped if its heartbeats have stopped or it announced `down` |
//! | Timed out | 5 s of silence | The writer may be replaced. With `atLeastOnce`, confirmed jobs move too. Without it, senders get `ERR_OUTCOME_UNKNOWN` after 30 s |
//!
//! While no broker answers, none is dropped and no sender gets an error (`outage.rs`).
//!
//! Operations such as `start()` have their own silence timeouts, which don't affect broker health.

use std::time::Duration;

use super::broker_record::BrokerRecord;
use super::{RoutingConfig, Time};

/// A broker's health, as defined in the table above. Each threshold is configurable, so no field
/// implies another. The default value describes a broker with no outstanding requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Health {
    pub(crate) lag: Duration,
    pub(crate) silence: Duration,
    /// The silence minus the fleet's current round-trip time.
    pub(crate) overdue: Duration,
    pub(crate) is_lagging: bool,
    pub(crate) is_slow: bool,
    pub(crate) is_suspect: bool,
    pub(crate) is_hung: bool,
    pub(crate) has_missed_ping: bool,
    pub(crate) has_timed_out: bool,
}

impl Health {
    /// The worst level of silence reached, for the debug log. Lag changes too often to log.
    pub(super) fn summary(&self) -> &'static str {
        if self.has_timed_out {
            "timed out"
        } else if self.is_hung {
            "hung"
        } else if self.is_suspect {
            "suspect"
        } else {
            "not silent"
        }
    }
}

/// Measures how fast the fleet replies, as a baseline for judging individual brokers.
#[derive(Debug)]
pub(super) struct HealthMonitor {
    config: RoutingConfig,
    /// When the newest answered request was sent, across all brokers.
    newest_sent_at: Time,
    /// How long the newest answered request took.
    round_trip: Duration,
    /// A healthy broker should have answered every request sent before this time.
    due_before: Time,
    /// Timeouts are measured up to the previous tick rather than the current time. If this process
    /// stalls, replies sit unread in the sockets, which isn't the brokers' fault.
    pub(super) previous_tick: Time,
}

impl HealthMonitor {
    pub(super) fn new(config: RoutingConfig) -> Self {
        Self {
            config,
            newest_sent_at: Time::ZERO,
            round_trip: Duration::ZERO,
            due_before: Time::ZERO,
            previous_tick: Time::ZERO,
        }
    }

    pub(super) fn on_reply(&mut self, sent_at: Time, now: Time) {
        if sent_at >= self.newest_sent_at {
            self.newest_sent_at = sent_at;
            self.round_trip = now - sent_at;
            self.advance(now);
        }
    }

    /// Marks requests older than one round trip as due, so lag grows even if nothing replies.
    pub(super) fn advance(&mut self, now: Time) {
        self.due_before = self.due_before.max(now.saturating_sub(self.round_trip));
    }

    /// Whether a broker has stopped responding. Unlike [`Health::is_suspect`], this gives a large
    /// request no extra time.
    pub(super) fn is_unresponsive(&self, broker: &BrokerRecord) -> bool {
        let limit = self.plausible_round_trip() + self.config.slow_after;
        broker.waiting_since().is_some_and(|since| {
            self.previous_tick > since.max(broker.progress_at) + limit.min(self.config.ping_timeout)
        })
    }

    /// A fleet-wide pause leaves a huge round trip, which shouldn't mask a new failure.
    fn plausible_round_trip(&self) -> Duration {
        self.round_trip.min(self.config.hung_after)
    }

    pub(super) fn health(&self, broker: &BrokerRecord) -> Health {
        let Some(waiting_since) = broker.waiting_since() else {
            return Health::default();
        };
        let config = &self.config;
        let lag = self.due_before.saturating_sub(waiting_since);
        let time = self
            .previous_tick
            .saturating_sub(broker.transfer_time(config));
        let silence = time.saturating_sub(waiting_since.max(broker.progress_at));
        let overdue = silence.saturating_sub(self.round_trip);
        // Every broker can lag at once, so one is only slow if another answered a later request.
        let is_overtaken = self.newest_sent_at > waiting_since;

        Health {
            lag,
            silence,
            overdue,
            is_lagging: lag > config.skip_after,
            is_slow: is_overtaken && time > waiting_since + self.round_trip + config.slow_after,
            is_suspect: silence > self.plausible_round_trip() + config.slow_after,
            is_hung: overdue > config.hung_after,
            has_missed_ping: silence > config.ping_timeout,
            has_timed_out: silence > config.write_timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::broker_record::RequestKind;
    use super::*;

    fn health_after(silence_ms: u64, round_trip_ms: u64) -> Health {
        let sent_at = Duration::from_millis(round_trip_ms);
        let mut monitor = HealthMonitor::new(RoutingConfig::default());
        monitor.on_reply(Time::ZERO, sent_at);
        let mut broker = BrokerRecord::new(0, "broker".into(), Time::ZERO);
        broker.begin(RequestKind::Other, 0, sent_at);
        monitor.previous_tick = sent_at + Duration::from_millis(silence_ms);
        monitor.health(&broker)
    }

    #[test]
    fn hung_threshold_includes_the_fleet_round_trip() {
        assert!(!health_after(900, 1).is_hung);
        assert!(health_after(1100, 1).is_hung);
        assert!(!health_after(2400, 1500).is_hung);
        assert!(health_after(2600, 1500).is_hung);
    }

    #[test]
    fn large_write_gets_extra_time_before_counting_as_slow() {
        let is_slow = |bytes| {
            let mut monitor = HealthMonitor::new(RoutingConfig::default());
            let mut broker = BrokerRecord::new(0, "broker".into(), Time::ZERO);
            broker.begin(RequestKind::Other, bytes, Time::ZERO);
            monitor.on_reply(Time::from_millis(1), Time::from_millis(2));
            monitor.previous_tick = Time::from_millis(600);
            monitor.health(&broker).is_slow
        };
        assert!(is_slow(200) && !is_slow(5_000_000));
    }

    #[test]
    fn huge_round_trip_does_not_mask_a_new_failure() {
        let health = health_after(5100, 60_000);
        assert!(health.is_suspect && health.has_missed_ping && health.has_timed_out);
    }
}
