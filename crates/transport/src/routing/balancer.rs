//! Picks the broker for a batch or an event.
//!
//! The brokers take turns. A broker that lags or refuses writes is skipped, as in Kafka's adaptive partitioner
//! (KIP-794). If no broker is healthy, the least bad one gets the batch. `health.rs` defines the terms.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::broker_record::BrokerRecord;
use super::health::HealthMonitor;
use super::message::Batch;
use super::{BrokerId, Config, ConnectionState, Presence, Time};

/// How good a broker is for the next batch, best first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Rank {
    Healthy,
    Lagging,
    CircuitOpen,
    /// Consumers may not read this broker: its heartbeats have stopped, or we cannot read replies there.
    PossiblyUnread,
    /// Nobody reads the batch's queue on this broker.
    Unread,
    /// The broker announced `down` a while ago but is still working.
    Leaving,
    Suspect,
    /// The broker has no writer, or has just announced `down`.
    Unusable,
}

#[derive(Debug)]
pub(super) struct Balancer {
    config: Config,
    /// The index of the broker whose turn is next.
    turn: usize,
    /// The channels that were used during the first round of discovery. They stay on their first broker, because
    /// rehashing as the rest of the fleet appears would reorder their events.
    pinned_channels: HashMap<Box<str>, BrokerId>,
    /// When the first round of discovery ended. Until then, we may only know part of the fleet.
    pub(super) discovered_at: Option<Time>,
    pub(super) monitor: HealthMonitor,
}

impl Balancer {
    pub(super) fn new(config: Config, turn: usize) -> Self {
        Self {
            config,
            turn,
            pinned_channels: HashMap::new(),
            discovered_at: None,
            monitor: HealthMonitor::new(config),
        }
    }

    /// Returns the index of the broker that gets a batch, or `None` if no broker can take the batch.
    pub(super) fn pick(
        &mut self,
        brokers: &[BrokerRecord],
        batch: &Batch,
        now: Time,
    ) -> Option<usize> {
        if let Some(index) = self.preferred(brokers, batch) {
            return Some(index);
        }
        let Some(first) = self.next_healthy(brokers, batch, now) else {
            return self.least_bad(brokers, batch, now);
        };
        if brokers[first].length(batch.key()) == 0 {
            return Some(first);
        }
        // The queue is long on that broker. Compare with the next few brokers, which keep their turn.
        let turn = self.turn;
        let others =
            (1..self.config.choices).filter_map(|_| self.next_healthy(brokers, batch, now));
        let depth =
            |broker: &BrokerRecord| broker.length(batch.key()) + broker.requests.len() as u64;
        let best = [first]
            .into_iter()
            .chain(others)
            .min_by_key(|index| depth(&brokers[*index]));
        self.turn = turn;
        best
    }

    /// The index of the next working candidate that can take over stranded messages.
    pub(super) fn pick_for_move(
        &mut self,
        brokers: &[BrokerRecord],
        candidates: &[BrokerId],
        now: Time,
    ) -> Option<usize> {
        (0..brokers.len()).find_map(|_| {
            let index = self.take_turn(brokers);
            let broker = &brokers[index];
            (candidates.contains(&broker.id) && self.rank(broker, now) <= Rank::Lagging)
                .then_some(index)
        })
    }

    /// The broker for an event. Among equally good brokers, a hash of the channel decides (rendezvous hashing). So the
    /// events of a channel keep their order, and different channels spread over the fleet.
    /// A broker that is full or merely lagging keeps its channels.
    pub(super) fn pick_for_event(
        &mut self,
        brokers: &[BrokerRecord],
        channel: &str,
        settle_time: Duration,
        tried: &[BrokerId],
        now: Time,
    ) -> Option<BrokerId> {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        // Subscribers may not have found a new broker yet. The brokers that we found at our own start are probably
        // old.
        let is_new = |broker: &BrokerRecord| {
            self.discovered_at.is_some_and(|at| broker.known_since > at)
                && now < broker.known_since + settle_time
        };
        let usable = brokers
            .iter()
            .filter(|broker| broker.state.is_connected() && !tried.contains(&broker.id));
        let pinned = self.pinned_channels.get(channel).copied();
        let best = usable.min_by_key(|broker| {
            let health = self.monitor.health(broker);
            (
                health.is_suspect,
                broker.state.presence() != Some(Presence::Up),
                is_new(broker).then_some(broker.known_since),
                pinned != Some(broker.id),
                hasher.hash_one((channel, broker.id)),
            )
        });
        let id = best?.id;
        if pinned.is_none() && self.discovered_at.is_none() {
            self.pinned_channels.insert(channel.into(), id);
        }
        Some(id)
    }

    pub(super) fn is_usable(&self, broker: &BrokerRecord, now: Time) -> bool {
        self.rank(broker, now) < Rank::Suspect
    }

    /// Whether another broker could take over the messages of broker `id`.
    pub(super) fn has_alternative(
        &self,
        brokers: &[BrokerRecord],
        id: BrokerId,
        now: Time,
    ) -> bool {
        let works = |broker| self.is_usable(broker, now) && broker.circuit_allows_write(now);
        brokers
            .iter()
            .any(|broker| broker.id != id && works(broker))
    }

    /// For a batch of replies, returns the broker that the requests came from, unless it has failed
    /// or is leaving. A slow broker still gets the replies, because the client only watches that
    /// broker and wouldn't notice if another one lost them.
    fn preferred(&self, brokers: &[BrokerRecord], batch: &Batch) -> Option<usize> {
        let id = batch
            .messages
            .first()?
            .preferred_broker
            .or(batch.preferred_broker)?;
        brokers.iter().position(|broker| {
            broker.id == id
                && broker.state == ConnectionState::Connected(Presence::Up)
                && !self.monitor.health(broker).is_suspect
                && !batch.refused_by.contains(&id)
                && !broker.unread_queues.contains(batch.key())
        })
    }

    fn next_healthy(
        &mut self,
        brokers: &[BrokerRecord],
        batch: &Batch,
        now: Time,
    ) -> Option<usize> {
        (0..brokers.len()).find_map(|_| {
            let index = self.take_turn(brokers);
            let broker = &brokers[index];
            (self.rank_for(batch, broker, now) == Rank::Healthy
                && !batch.refused_by.contains(&broker.id))
            .then_some(index)
        })
    }

    /// Picks among the unhealthy brokers: by rank, then by lag, and then in turn.
    fn least_bad(&mut self, brokers: &[BrokerRecord], batch: &Batch, now: Time) -> Option<usize> {
        // A redelivery can wait for a broker that replies.
        let too_bad = if batch.losses > 0 {
            Rank::Suspect
        } else {
            Rank::Unusable
        };
        let start = (!brokers.is_empty()).then(|| self.take_turn(brokers))?;
        (start..brokers.len())
            .chain(0..start)
            .map(|index| (index, &brokers[index]))
            .filter(|(_, broker)| {
                self.rank(broker, now) < too_bad && !batch.refused_by.contains(&broker.id)
            })
            .min_by_key(|(_, broker)| {
                // Small lags count as equal.
                let lag = self.monitor.health(broker).lag.max(self.config.skip_after);
                (
                    self.rank_for(batch, broker, now),
                    broker.is_window_full(&self.config),
                    lag,
                )
            })
            .map(|(index, _)| index)
    }

    fn take_turn(&mut self, brokers: &[BrokerRecord]) -> usize {
        let index = self.turn % brokers.len();
        self.turn = index + 1;
        index
    }

    fn rank_for(&self, batch: &Batch, broker: &BrokerRecord, now: Time) -> Rank {
        match broker.unread_queues.contains(batch.key()) {
            true => self.rank(broker, now).max(Rank::Unread),
            false => self.rank(broker, now),
        }
    }

    fn rank(&self, broker: &BrokerRecord, now: Time) -> Rank {
        let ConnectionState::Connected(presence) = broker.state else {
            return Rank::Unusable;
        };
        let health = self.monitor.health(broker);
        match presence {
            Presence::Down if now < broker.presence_since + self.config.leaving_grace => {
                Rank::Unusable
            }
            _ if health.is_suspect => Rank::Suspect,
            Presence::Down => Rank::Leaving,
            Presence::Silent | Presence::Unlisted => Rank::PossiblyUnread,
            _ if broker.is_unreadable => Rank::PossiblyUnread,
            _ if !broker.circuit_allows_write(now) => Rank::CircuitOpen,
            _ if health.is_lagging => Rank::Lagging,
            _ if broker.is_window_full(&self.config) => Rank::Lagging,
            _ => Rank::Healthy,
        }
    }
}
