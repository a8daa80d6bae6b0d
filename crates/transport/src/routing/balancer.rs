//! Picks a broker: round-robin, without those that lag or refuse writes, as in Kafka's adaptive
//! partitioner (KIP-794).
//!
//! Lag is relative. If a request sent at 100 ms has its reply, a broker that still owes one from 70 ms
//! lags by 30 ms. So a slow network counts against no broker.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::broker::Broker;
use super::message::Batch;
use super::{BrokerId, Config, Presence, State, Time};

/// How good a broker is for the next batch, best first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Rank {
    Healthy,
    Lagging,
    CircuitOpen,
    Silent,
    Leaving,
    Hung,
    Unusable,
}

#[derive(Debug)]
pub(super) struct Balancer {
    config: Config,
    turn: usize,
    /// When the newest request that has a reply was sent, to any broker, and how long it took.
    newest: (Time, Duration),
    /// A healthy broker has replied to all that was sent before this time.
    due_before: Time,
    /// Silence counts up to here, not up to now: after a stall of this process, replies wait unread.
    pub(super) previous_tick: Time,
}

impl Balancer {
    pub(super) fn new(config: Config, turn: usize) -> Self {
        Self {
            config,
            turn,
            newest: (Time::ZERO, Duration::ZERO),
            due_before: Time::ZERO,
            previous_tick: Time::ZERO,
        }
    }

    pub(super) fn on_reply(&mut self, sent_at: Time, now: Time) {
        if sent_at >= self.newest.0 {
            self.newest = (sent_at, now - sent_at);
            self.advance(now);
        }
    }

    /// What was sent more than a round trip ago is due. So lags also grow while nobody replies.
    pub(super) fn advance(&mut self, now: Time) {
        self.due_before = self.due_before.max(now.saturating_sub(self.newest.1));
    }

    /// The index of the broker for a batch.
    pub(super) fn pick(&mut self, brokers: &[Broker], batch: &Batch, now: Time) -> Option<usize> {
        if let Some(index) = self.preferred(brokers, batch) {
            return Some(index);
        }
        let Some(first) = self.next_healthy(brokers, batch, now) else {
            return self.least_bad(brokers, batch, now);
        };
        if brokers[first].length(batch.key()) == 0 {
            return Some(first);
        }
        // Its queue is long. Compare with the next few, which keep their turn.
        let turn = self.turn;
        let others =
            (1..self.config.choices).filter_map(|_| self.next_healthy(brokers, batch, now));
        let depth = |broker: &Broker| broker.length(batch.key()) + broker.requests.len() as u64;
        let best = [first]
            .into_iter()
            .chain(others)
            .min_by_key(|index| depth(&brokers[*index]));
        self.turn = turn;
        best
    }

    /// The broker for an event. Among equally good brokers, a hash of the channel decides (rendezvous hashing). So the
    /// events of a channel keep their order, and different channels spread over the fleet. A full broker still takes events.
    pub(super) fn pick_for_event(
        &self,
        brokers: &[Broker],
        channel: &str,
        settle_time: Duration,
        tried: &[BrokerId],
        now: Time,
    ) -> Option<BrokerId> {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        // Subscribers may not have found a new broker yet. Those that we have found at our own start are probably old.
        let is_new = |broker: &Broker| {
            broker.known_since > self.config.discovery_time
                && now < broker.known_since + settle_time
        };
        let usable = brokers
            .iter()
            .filter(|broker| broker.state.is_connected() && !tried.contains(&broker.id));
        let best = usable.min_by_key(|broker| {
            (
                self.is_hung(broker),
                broker.state.presence() != Some(Presence::Up),
                is_new(broker).then_some(broker.known_since),
                self.lag(broker) > self.config.skip_after,
                hasher.hash_one((channel, broker.id)),
            )
        });
        best.map(|broker| broker.id)
    }

    pub(super) fn is_usable(&self, broker: &Broker, now: Time) -> bool {
        self.rank(broker, now) < Rank::Hung
    }

    /// Whether another broker would take the messages of this one.
    pub(super) fn has_alternative(&self, brokers: &[Broker], id: BrokerId, now: Time) -> bool {
        let works = |it| self.rank(it, now) < Rank::Hung && it.circuit_allows_write(now);
        brokers.iter().any(|it| it.id != id && works(it))
    }

    /// Stricter than a lag, which all brokers can have at once: another one has answered a later request.
    pub(super) fn is_slow(&self, broker: &Broker) -> bool {
        let (sent_at, round_trip) = self.newest;
        broker.waiting_since().is_some_and(|since| {
            sent_at > since && self.previous_tick > since + round_trip + self.config.slow_after
        })
    }

    pub(super) fn silence(&self, broker: &Broker) -> Duration {
        broker.silence(self.previous_tick, &self.config)
    }

    /// Its silence, beyond the round trip that the fleet has now.
    pub(super) fn overdue(&self, broker: &Broker) -> Duration {
        self.silence(broker).saturating_sub(self.newest.1)
    }

    /// The broker of a request gets the reply, unless that broker has failed or leaves. To be slow is not enough:
    /// the client would not notice if another broker lost the reply.
    fn preferred(&self, brokers: &[Broker], batch: &Batch) -> Option<usize> {
        let id = batch.messages.first()?.preferred_broker?;
        brokers.iter().position(|broker| {
            broker.id == id
                && broker.state == State::Connected(Presence::Up)
                && !self.is_hung(broker)
                && !batch.refused_by.contains(&id)
        })
    }

    fn next_healthy(&mut self, brokers: &[Broker], batch: &Batch, now: Time) -> Option<usize> {
        (0..brokers.len()).find_map(|_| {
            let index = self.take_turn(brokers);
            let broker = &brokers[index];
            (self.rank(broker, now) == Rank::Healthy && !batch.refused_by.contains(&broker.id))
                .then_some(index)
        })
    }

    /// By rank, then by lag, then in turn.
    fn least_bad(&mut self, brokers: &[Broker], batch: &Batch, now: Time) -> Option<usize> {
        // A redelivery can wait for a broker that replies.
        let too_bad = if batch.losses > 0 {
            Rank::Hung
        } else {
            Rank::Unusable
        };
        let start = (!brokers.is_empty()).then(|| self.take_turn(brokers))?;
        (start..brokers.len())
            .chain(0..start)
            .map(|index| (index, &brokers[index]))
            .filter(|(_, it)| self.rank(it, now) < too_bad && !batch.refused_by.contains(&it.id))
            .min_by_key(|(_, it)| {
                // Small lags count as equal.
                let lag = self.lag(it).max(self.config.skip_after);
                (self.rank(it, now), it.is_window_full(&self.config), lag)
            })
            .map(|(index, _)| index)
    }

    fn take_turn(&mut self, brokers: &[Broker]) -> usize {
        let index = self.turn % brokers.len();
        self.turn = index + 1;
        index
    }

    fn lag(&self, broker: &Broker) -> Duration {
        let since = broker.waiting_since().unwrap_or(Time::MAX);
        self.due_before.saturating_sub(since)
    }

    pub(super) fn is_hung(&self, broker: &Broker) -> bool {
        self.silence(broker)
            > self.newest.1.min(self.config.redeliver_after) + self.config.slow_after
    }

    fn rank(&self, broker: &Broker, now: Time) -> Rank {
        let State::Connected(presence) = broker.state else {
            return Rank::Unusable;
        };
        match presence {
            Presence::Down if now < broker.presence_since + self.config.leaving_grace => {
                Rank::Unusable
            }
            _ if self.is_hung(broker) => Rank::Hung,
            Presence::Down => Rank::Leaving,
            Presence::Silent | Presence::Unlisted => Rank::Silent,
            _ if broker.is_unreadable => Rank::Silent,
            _ if !broker.circuit_allows_write(now) => Rank::CircuitOpen,
            _ if self.lag(broker) > self.config.skip_after => Rank::Lagging,
            _ if broker.is_window_full(&self.config) => Rank::Lagging,
            _ => Rank::Healthy,
        }
    }
}
