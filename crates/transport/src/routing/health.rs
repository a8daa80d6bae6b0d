//! Judges the health of a broker. [`HealthMonitor::health`] is the only function that does so.
//!
//! A broker is judged by its oldest unanswered request, in two ways:
//!
//! - *Silence* is how long that request has gone without progress. A large request isn't silent
//!   while its bytes are still being transferred.
//! - *Lag* compares the broker with the rest of the fleet. If a request sent at 100 ms has been
//!   answered, a broker that has yet to answer one sent at 70 ms lags by 30 ms. This way, a slow
//!   network doesn't count against any broker.
//!
//! The longer a broker fails to reply, the further the transport escalates. See `failures.rs` and
//! `redelivery.rs` for details.
//!
//! | the broker | by default after | main consequence |
//! | --- | --- | --- |
//! | lags | a lag of 10 ms | The balancer prefers other brokers |
//! | is slow | 300 ms plus a round trip, if another broker has answered a later request | The circuit breaker opens |
//! | is suspect | 300 ms of silence plus a round trip (capped at 1 s) | The broker gets no redeliveries, and new messages only as a last resort |
//! | is hung | 1 s of silence plus a round trip | `stats()` says `hung`. With `atLeastOnce`, the messages go to another broker, if one works |
//! | has missed its ping | 2 s of silence on a PING or any other request | The broker is dropped if its heartbeats have stopped or have said `down` |
//! | has timed out | 5 s of silence | Without `atLeastOnce`, senders get `ERR_OUTCOME_UNKNOWN`. A new connection may replace the writer |
//!
//! An individual wait, such as the one in `start()`, may have its own silence timeout. That timeout
//! only ends the wait, and doesn't affect the broker's state.

use std::time::Duration;

use super::broker_record::BrokerRecord;
use super::{Config, Time};

/// A broker's health, as defined in the table above. Each threshold is configurable, so no field
/// implies another.
///
/// The default value describes a broker with no outstanding requests.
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
    /// The worst level of silence that applies, for the debug log. Lags change too often to be logged.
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
    config: Config,
    /// When the newest answered request was sent, to any broker.
    newest_sent_at: Time,
    /// How long the newest answered request took.
    round_trip: Duration,
    /// A healthy broker has answered all requests that were sent before this time.
    due_before: Time,
    /// Timeouts are measured up to the previous tick rather than the current time. If this process
    /// stalls, replies sit unread in the sockets, which isn't the brokers' fault.
    pub(super) previous_tick: Time,
}

impl HealthMonitor {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            newest_sent_at: Time::ZERO,
            round_trip: Duration::ZERO,
            due_before: Time::ZERO,
            previous_tick: Time::ZERO,
        }
    }

    /// Records a reply to a request that was sent at `sent_at`.
    pub(super) fn on_reply(&mut self, sent_at: Time, now: Time) {
        if sent_at >= self.newest_sent_at {
            self.newest_sent_at = sent_at;
            self.round_trip = now - sent_at;
            self.advance(now);
        }
    }

    /// Marks all requests older than one round trip as due, so lag grows even while no broker is
    /// replying.
    pub(super) fn advance(&mut self, now: Time) {
        self.due_before = self.due_before.max(now.saturating_sub(self.round_trip));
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
        // All brokers can lag at once. A broker is slow only if another broker has answered a later request.
        let is_overtaken = self.newest_sent_at > waiting_since;
        // After a pause of the whole fleet, the last round trip is huge. That must not hide a new failure.
        let plausible_round_trip = self.round_trip.min(config.hung_after);

        Health {
            lag,
            silence,
            overdue,
            is_lagging: lag > config.skip_after,
            is_slow: is_overtaken && time > waiting_since + self.round_trip + config.slow_after,
            is_suspect: silence > plausible_round_trip + config.slow_after,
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

    /// Returns the health of a broker, given its silence and the fleet's round-trip time.
    fn judge(silence_ms: u64, round_trip_ms: u64) -> Health {
        let sent_at = Duration::from_millis(round_trip_ms);
        let mut monitor = HealthMonitor::new(Config::default());
        monitor.on_reply(Time::ZERO, sent_at);
        let mut broker = BrokerRecord::new(0, "broker".into(), Time::ZERO);
        broker.begin(RequestKind::Other, 0, sent_at);
        monitor.previous_tick = sent_at + Duration::from_millis(silence_ms);
        monitor.health(&broker)
    }

    #[test]
    fn a_broker_is_hung_only_after_the_round_trip_of_the_fleet() {
        assert!(!judge(900, 1).is_hung);
        assert!(judge(1100, 1).is_hung);
        assert!(!judge(2400, 1500).is_hung);
        assert!(judge(2600, 1500).is_hung);
    }

    #[test]
    fn a_large_write_gets_more_time_before_its_broker_counts_as_slow() {
        let is_slow = |bytes| {
            let mut monitor = HealthMonitor::new(Config::default());
            let mut broker = BrokerRecord::new(0, "broker".into(), Time::ZERO);
            broker.begin(RequestKind::Other, bytes, Time::ZERO);
            monitor.on_reply(Time::from_millis(1), Time::from_millis(2));
            monitor.previous_tick = Time::from_millis(600);
            monitor.health(&broker).is_slow
        };
        assert!(is_slow(200) && !is_slow(5_000_000));
    }

    #[test]
    fn a_huge_round_trip_does_not_hide_a_new_failure() {
        let health = judge(5100, 60_000);
        assert!(health.is_suspect && health.has_missed_ping && health.has_timed_out);
    }
}
