//! Picks the broker for a batch or an event.
//!
//! Brokers are picked round-robin, skipping any that lag or reject writes, as in Kafka's adaptive
//! partitioner (KIP-794). If none is healthy, the least bad one is used. See `health.rs` for terms.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::broker_record::BrokerRecord;
use super::health::HealthMonitor;
use super::message::Batch;
use super::{BrokerId, ConnectionState, Membership, RoutingConfig, Time};

/// How suitable a broker is for the next batch, from best to worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Rank {
    Healthy,
    Lagging,
    CircuitOpen,
    /// Consumers may not be reading it: its source no longer reports it, or we can't read replies.
    PossiblyUnread,
    /// Nobody reads the batch's queue on this broker.
    Unread,
    /// The broker announced `down` a while ago but is still working.
    Leaving,
    Suspect,
    /// The broker has no writer, has just announced `down`, or is probably dead.
    Unusable,
}

#[derive(Debug)]
pub(super) struct Balancer {
    config: RoutingConfig,
    /// The index of the broker whose turn is next.
    turn: usize,
    /// Channels that were used during initial discovery. They stay on their first broker, because
    /// rehashing as the rest of the fleet appears would reorder their events.
    pinned_channels: HashMap<Box<str>, BrokerId>,
    /// When initial discovery finished. Until then, we may only know part of the fleet.
    pub(super) discovered_at: Option<Time>,
    pub(super) monitor: HealthMonitor,
}

impl Balancer {
    pub(super) fn new(config: RoutingConfig, turn: usize) -> Self {
        Self {
            config,
            turn,
            pinned_channels: HashMap::new(),
            discovered_at: None,
            monitor: HealthMonitor::new(config),
        }
    }

    /// Returns the index of the broker to write a batch to, or `None` if none can take it.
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
        // The queue is long on this broker, so compare the next few without using up their turns.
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

    /// Returns the index of the next working candidate to move stranded messages to.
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

    /// Picks the broker for an event. Ties are broken by rendezvous hashing, which keeps each
    /// channel in order while spreading channels out. A full or lagging broker keeps its channels.
    pub(super) fn pick_for_event(
        &mut self,
        brokers: &[BrokerRecord],
        channel: &str,
        settle_time: Duration,
        tried: &[BrokerId],
        now: Time,
    ) -> Option<BrokerId> {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        // Avoid a new broker, since subscribers may not have found it yet. Brokers that we found at
        // startup have probably been around for a while.
        let is_new = |broker: &BrokerRecord| {
            self.discovered_at.is_some_and(|at| broker.known_since > at)
                && now < broker.known_since + settle_time
        };
        let usable = brokers
            .iter()
            .filter(|broker| broker.state.is_connected() && !tried.contains(&broker.id))
            .filter(|broker| !self.is_probably_dead(broker));
        let pinned = self.pinned_channels.get(channel).copied();
        let best = usable.min_by_key(|broker| {
            let health = self.monitor.health(broker);
            (
                health.is_suspect,
                broker.state.membership() != Some(Membership::Up),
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

    /// Whether another broker could take over this one's messages.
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
                && broker.state == ConnectionState::Connected(Membership::Up)
                && !self.monitor.health(broker).is_suspect
                && !batch.rejected_by.contains(&id)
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
                && !batch.rejected_by.contains(&broker.id))
            .then_some(index)
        })
    }

    /// Picks among unhealthy brokers by rank, then by window space and lag, then round-robin.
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
                self.rank(broker, now) < too_bad && !batch.rejected_by.contains(&broker.id)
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

    /// Whether a broker has left the fleet and stopped answering. In an outage, we keep it for the
    /// sake of what it has been sent, but new messages are safer in memory.
    fn is_probably_dead(&self, broker: &BrokerRecord) -> bool {
        broker.state.membership() != Some(Membership::Up)
            && self.monitor.health(broker).has_missed_ping
    }

    fn rank_for(&self, batch: &Batch, broker: &BrokerRecord, now: Time) -> Rank {
        match broker.unread_queues.contains(batch.key()) {
            true => self.rank(broker, now).max(Rank::Unread),
            false => self.rank(broker, now),
        }
    }

    fn rank(&self, broker: &BrokerRecord, now: Time) -> Rank {
        let ConnectionState::Connected(membership) = broker.state else {
            return Rank::Unusable;
        };
        let health = self.monitor.health(broker);
        match membership {
            Membership::Down if now < broker.membership_since + self.config.leaving_grace => {
                Rank::Unusable
            }
            _ if self.is_probably_dead(broker) => Rank::Unusable,
            _ if health.is_suspect => Rank::Suspect,
            Membership::Down => Rank::Leaving,
            Membership::Silent | Membership::Unlisted => Rank::PossiblyUnread,
            _ if broker.is_unreadable => Rank::PossiblyUnread,
            _ if !broker.circuit_allows_write(now) => Rank::CircuitOpen,
            _ if health.is_lagging => Rank::Lagging,
            _ if broker.is_window_full(&self.config) => Rank::Lagging,
            _ => Rank::Healthy,
        }
    }
}
