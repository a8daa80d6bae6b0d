//! The lease table and the transitions that readers trigger. Sibling files add the other rules.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys;
use tracing::{debug, field};

use super::duplicates::{Duplicates, Fingerprint, FirstCopy};
use super::failure_count::failure_count_key;
use super::lease::{Lease, LeaseState, Outcome, Protection, StoredKey};
use super::queue::{ConcurrencyLimiter, Queue, QueueSettings, QueueStats, Slot};
use super::reason::Cause;
use super::steps::BrokerWork;
use super::{Endpoint, LeaseAction, LeaseId, LeaseLimits, LogRecord, Time};
use crate::packet::{self, Marker};

/// The minimum lease TTL. Only stock services look at the expiry, and core's default of 5 s would
/// mean renaming each lease every 1.7 s, which is expensive with thousands of running handlers.
const MIN_LEASE_TTL: Duration = Duration::from_secs(30);

/// The length of a lease key, apart from its queue and owner.
const KEY_OVERHEAD: usize = 60;

/// An empty key for a pop to move a message into.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) lease: LeaseId,
    pub(crate) key: String,
}

/// Holds all of a transport's leases. After each call, the owner must [take the
/// actions](Self::take_actions).
#[derive(Debug)]
pub(crate) struct LeaseTable {
    /// Identifies this process as a consumer. It's the same across queues and brokers, so we can
    /// find our leases wherever a drain moves them.
    pub(super) consumer_id: String,
    /// This process, as `pid:N:host:NAME`.
    owner: String,
    pub(super) limits: LeaseLimits,
    next_id: LeaseId,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) queues: BTreeMap<Rc<str>, Queue>,
    /// The brokers currently in use. Keys on any other broker are left until it comes back.
    pub(super) brokers: BTreeMap<Endpoint, BrokerWork>,
    pub(super) duplicates: Duplicates,
    pub(super) heartbeats_sent: i64,
    pub(super) next_scan_at: Time,
    /// Whether the transport is shutting down.
    pub(super) is_closing: bool,
    pub(super) actions: Vec<LeaseAction>,
    /// Pending log records, with the number of messages that each one covers.
    log_records: BTreeMap<(Rc<str>, LogRecord), usize>,
}

impl LeaseTable {
    pub(crate) fn new(consumer_id: String, owner: String, limits: LeaseLimits) -> Self {
        Self {
            consumer_id,
            owner,
            limits,
            next_id: 1,
            leases: BTreeMap::new(),
            queues: BTreeMap::new(),
            brokers: BTreeMap::new(),
            duplicates: Duplicates::default(),
            heartbeats_sent: 0,
            next_scan_at: Time::ZERO,
            is_closing: false,
            actions: Vec::new(),
            log_records: BTreeMap::new(),
        }
    }

    pub(crate) fn consumer_id(&self) -> &str {
        &self.consumer_id
    }

    pub(crate) fn take_actions(&mut self) -> Vec<LeaseAction> {
        while let Some(((queue, record), count)) = self.log_records.pop_first() {
            self.actions.push(LeaseAction::Log {
                queue,
                record,
                count,
            });
        }
        mem::take(&mut self.actions)
    }

    /// Registers a reader and returns the queue's concurrency limiter, which also counts handlers
    /// still running from earlier readers.
    pub(crate) fn open_reader(
        &mut self,
        queue: &Rc<str>,
        mut settings: QueueSettings,
    ) -> Option<ConcurrencyLimiter> {
        let entry = self.queues.entry(Rc::clone(queue));
        let state = entry.or_insert_with(|| Queue::new(settings.clone()));
        // An earlier reader's leases may still need the heartbeat.
        settings.lease_ttl = settings.lease_ttl.or(state.settings.lease_ttl);
        state.settings = settings;
        state.readers += 1;
        debug!(%queue, "reader started");
        let limiter = state.limiter.clone();
        self.send_heartbeat_now(queue);
        limiter
    }

    /// Unregisters a reader, e.g. after `stop()`. Its running handlers keep their leases.
    pub(crate) fn close_reader(&mut self, queue: &Rc<str>) {
        if let Some(state) = self.queues.get_mut(queue) {
            state.readers -= 1;
            debug!(%queue, "reader stopped");
            self.send_heartbeat_now(queue);
        }
    }

    /// Reserves a key for a pop. `unix_ms` is the latest time at which it could take a message.
    pub(crate) fn reserve(
        &mut self,
        queue: &Rc<str>,
        broker: &Endpoint,
        unix_ms: u64,
        now: Time,
    ) -> Reservation {
        let key = self.key_name(queue, self.next_id, unix_ms);
        let stored = StoredKey {
            broker: Endpoint::clone(broker),
            name: key.clone(),
            due_at: now + self.renewal_interval(queue),
        };
        let lease = self.insert(Lease::new(queue, vec![stored]));
        Reservation { lease, key }
    }

    /// Releases a reserved key after its pop came back empty, or a reply reader deleted it.
    pub(crate) fn on_key_empty(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id)
            && !self.queues.get(&lease.queue).is_some_and(Queue::has_index)
        {
            // The key isn't in an index, so there's nothing to clean up in Redis.
            lease.keys.clear();
        }
        self.complete(id, Outcome::Acknowledge, "the queue was empty", now);
    }

    /// Acknowledges a key whose replies arrived, if the reader didn't delete it itself.
    pub(crate) fn on_replies_arrived(&mut self, id: LeaseId, now: Time) {
        self.complete(id, Outcome::Acknowledge, "the replies have arrived", now);
    }

    /// Handles a pop whose connection was closed or abandoned before the reply arrived.
    pub(crate) fn on_pop_unanswered(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.set_state(
                id,
                LeaseState::InDoubt { since: now },
                "the pop got no reply",
            );
            self.schedule(id, now);
        }
    }

    /// Registers a popped message. `reserved` is its lease, if the queue uses leases.
    ///
    /// Returns the message's ID, or `None` if it's a duplicate that must not run.
    pub(crate) fn on_message(
        &mut self,
        queue: &Rc<str>,
        broker: &Endpoint,
        reserved: Option<LeaseId>,
        packet: &[u8],
        now: Time,
    ) -> Option<LeaseId> {
        let id = reserved.unwrap_or_else(|| self.insert(Lease::new(queue, Vec::new())));
        // Only a leased message can be delivered twice.
        let fingerprint = reserved.and_then(|_| self.duplicates.fingerprint(queue, packet));
        let marker = packet::marker(packet);
        let first_copy = fingerprint.map_or(FirstCopy::None, |message| {
            self.classify_copy(message, marker, broker, id)
        });
        if first_copy != FirstCopy::None {
            self.count(queue, |counters| &mut counters.duplicates);
        }

        let lease = self.leases.get_mut(&id)?;
        if reserved.is_some() {
            debug!(
                lease = id,
                message_id = packet::id(packet).map(field::display),
                "message leased"
            );
            lease.protection = Protection::Held;
        }
        match first_copy {
            FirstCopy::None => {
                lease.set_state(
                    id,
                    LeaseState::Read { slot: None },
                    "a pop has taken a message",
                );
                lease.fingerprint = fingerprint;
                let settings = self.queues.get(queue).map(|queue| &queue.settings);
                if settings.is_some_and(|settings| settings.retries_failed_jobs) {
                    lease.failure_count_key = failure_count_key(queue, packet);
                }
                lease.marker = marker;
                lease.reply_broker = Some(Endpoint::clone(broker));
                return Some(id);
            }
            // Keep this lease, in case the first copy has lost its own.
            FirstCopy::InProgress(original) if reserved.is_some() => {
                lease.set_state(id, LeaseState::Duplicate, "the first copy is still running");
                self.leases.get_mut(&original)?.duplicates.push(id);
            }
            FirstCopy::InProgress(_) | FirstCopy::Done => self.complete(
                id,
                Outcome::Acknowledge,
                "this process already had the message",
                now,
            ),
        }
        None
    }

    /// Determines what this process did with an earlier copy of a message.
    ///
    /// A request with a higher marker needs a reply on the new copy's broker. If the first copy
    /// hasn't replied yet, we redirect its reply there. Otherwise, the handler has to run again.
    fn classify_copy(
        &mut self,
        message: Fingerprint,
        marker: Marker,
        broker: &Endpoint,
        id: LeaseId,
    ) -> FirstCopy {
        let first_copy = self.duplicates.classify(message, marker, id);
        if let FirstCopy::InProgress(first_id) = first_copy
            && let Some(first) = self.leases.get_mut(&first_id)
            && marker > first.marker
        {
            if first.has_replied {
                self.duplicates.release(message, first_id);
                return self.duplicates.classify(message, marker, id);
            }
            first.marker = marker;
            first.reply_broker = Some(Endpoint::clone(broker));
        }
        first_copy
    }

    /// Sets or frees the concurrency slot of a message that hasn't started. Once it starts, it holds
    /// the slot until its handler finishes or times out.
    pub(crate) fn set_slot(&mut self, id: LeaseId, slot: Option<Slot>) {
        if let Some(Lease {
            state: LeaseState::Read { slot: place },
            ..
        }) = self.leases.get_mut(&id)
        {
            *place = slot;
        }
    }

    /// Requeues a message that this process isn't going to start.
    pub(crate) fn on_not_started(&mut self, id: LeaseId, now: Time) {
        self.complete(
            id,
            Outcome::Requeue,
            "no handler has started the message",
            now,
        );
    }

    /// Whether a broker may still hold this message's lease.
    pub(crate) fn is_in_redis(&self, id: LeaseId) -> bool {
        self.leases
            .get(&id)
            .is_some_and(|lease| !lease.keys.is_empty())
    }

    /// Whether this broker holds the lease for any message that we've read.
    pub(crate) fn has_messages_on(&self, broker: &Endpoint) -> bool {
        let mut held = self
            .leases
            .values()
            .filter(|lease| lease.protection == Protection::Held);
        held.any(|lease| lease.keys.iter().any(|key| key.broker == *broker))
    }

    /// Returns each queue's name and stats, excluding reply queues.
    pub(crate) fn stats(&self, now: Time) -> Vec<(String, QueueStats)> {
        let running = self.running_handlers();
        let queues = self
            .queues
            .iter()
            .filter(|(_, queue)| !queue.settings.is_reply_queue);
        let stats = queues.map(|(key, queue)| {
            let mut stats = queue.counters.clone();
            if let Some(handlers) = running.get(key) {
                stats.running = handlers.count;
                stats.oldest_running = now - handlers.oldest_since;
            }
            (queue.settings.name.clone(), stats)
        });
        stats.collect()
    }

    /// Gives a lease its final outcome. `reason` is for the debug log.
    pub(super) fn complete(&mut self, id: LeaseId, outcome: Outcome, reason: &str, now: Time) {
        let completed = LeaseState::Completed {
            since: now,
            outcome,
        };
        self.decide(id, completed, reason, now);
    }

    /// Moves a lease to a state with an outcome, which frees its concurrency slot. Any duplicates
    /// waiting for it get the same outcome.
    pub(super) fn decide(&mut self, id: LeaseId, state: LeaseState, reason: &str, now: Time) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if matches!(state, LeaseState::TimedOut { .. }) {
            lease.cause = Cause::Timeout;
        }
        lease.set_state(id, state, reason);
        if let Some(message) = lease.fingerprint {
            self.duplicates.release(message, id);
        }
        if let Some(outcome) = lease.outcome() {
            let cause = lease.cause.clone();
            for duplicate in mem::take(&mut lease.duplicates) {
                if let Some(copy) = self.leases.get_mut(&duplicate) {
                    copy.cause = cause.clone();
                }
                self.complete(duplicate, outcome, "the first copy finished", now);
            }
        }
        self.schedule(id, now);
        self.remove_if_finished(id);
    }

    fn insert(&mut self, lease: Lease) -> LeaseId {
        if let Some(queue) = self.queues.get_mut(&lease.queue) {
            queue.leases += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.leases.insert(id, lease);
        id
    }

    pub(super) fn remove_if_finished(&mut self, id: LeaseId) {
        if self.leases.get(&id).is_some_and(Lease::is_finished) {
            self.remove(id);
        }
    }

    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        if let Some(queue) = self.queues.get_mut(&lease.queue) {
            queue.leases -= 1;
            if !queue.is_in_use() {
                self.send_heartbeat_now(&lease.queue);
            }
        }
        Some(lease)
    }

    pub(super) fn ids_where(&self, matches: impl Fn(&Lease) -> bool) -> Vec<LeaseId> {
        let matching = self.leases.iter().filter(|(_, lease)| matches(lease));
        matching.map(|(id, _)| *id).collect()
    }

    pub(super) fn log(&mut self, queue: &Rc<str>, record: LogRecord, count: usize) {
        *self
            .log_records
            .entry((Rc::clone(queue), record))
            .or_default() += count;
    }

    pub(super) fn count(&mut self, queue: &str, counter: impl Fn(&mut QueueStats) -> &mut u64) {
        if let Some(queue) = self.queues.get_mut(queue) {
            *counter(&mut queue.counters) += 1;
        }
    }

    /// Returns the key for a lease taken or renewed at `unix_ms`. The key includes the expiry, so
    /// each renewal renames it.
    pub(super) fn key_name(&self, queue: &str, id: LeaseId, unix_ms: u64) -> String {
        let key = keys::Lease {
            queue,
            id: &keys::lease_id(&self.consumer_id, id),
            owner: Some(&self.owner),
            expiry: unix_ms + self.lease_ttl(queue).as_millis() as u64,
        };
        let mut name = String::with_capacity(queue.len() + self.owner.len() + KEY_OVERHEAD);
        write!(name, "{key}").ok();
        name
    }

    /// A third of the TTL, so that a lease survives one failed renewal.
    pub(super) fn renewal_interval(&self, queue: &str) -> Duration {
        self.lease_ttl(queue) / 3
    }

    fn lease_ttl(&self, queue: &str) -> Duration {
        let ttl = self
            .queues
            .get(queue)
            .and_then(|queue| queue.settings.lease_ttl);
        ttl.unwrap_or_default().max(MIN_LEASE_TTL)
    }
}
