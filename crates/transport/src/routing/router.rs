//! The router's state and the happy path: batching messages, writing them and confirming them.
//!
//! Without an outbox, each message is stored at most once, and its sender gets exactly one error if
//! no broker confirms it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use tracing::debug;

use super::at_least_once::backlog::Loss;
use super::at_least_once::in_flight_calls::RedisRun;
use super::at_least_once::outbox::Outbox;
use super::at_least_once::parked::ParkedJobs;
use super::at_least_once::unverified::{Search, UnverifiedMessage};
use super::balancer::Balancer;
use super::broker_record::{BrokerRecord, PendingRequest, RequestKind};
use super::closing::Closing;
use super::message::Batch;
use super::old_writers::{OldWriter, OldWriterId};
use super::waiting::WaitingBytes;
use super::{
    Action, Allowance, BrokerCounters, BrokerId, CircuitCause, CircuitState, ConnectionState,
    Health, Message, OutboxStats, Outcome, Readers, RedisId, RoutingConfig, StateInput, Time,
};

/// How many waiting batches a later one can overtake. This bounds the work in `write_waiting`.
const MAX_OVERTAKEN_BATCHES: usize = 256;

/// The router's part of a broker's `stats()`.
pub(crate) struct RoutingStats {
    pub(crate) broker: BrokerId,
    pub(crate) circuit: CircuitState,
    /// The number of requests awaiting a reply.
    pub(crate) pending: usize,
    pub(crate) counters: BrokerCounters,
}

/// Decides where and when each message is written. After each call, the owner must take and execute
/// the [`actions`](Self::actions).
#[derive(Debug)]
pub(crate) struct Router {
    pub(super) config: RoutingConfig,
    /// The brokers, sorted by ID.
    pub(super) brokers: Vec<BrokerRecord>,
    next_id: BrokerId,
    pub(super) balancer: Balancer,
    /// Batches awaiting their first write, oldest first.
    pub(super) waiting: VecDeque<Batch>,
    pub(crate) waiting_bytes: WaitingBytes,
    /// Batches that a broker rejected or lost, waiting to be retried.
    pub(super) retries: Vec<Batch>,
    pub(super) parked: ParkedJobs,
    pub(super) old_writers: BTreeMap<OldWriterId, OldWriter>,
    /// See `outage.rs`.
    pub(super) excused_until: Time,
    /// When any write last made progress.
    pub(super) progress_at: Time,
    /// The senders that are being destroyed.
    pub(super) closing: HashMap<u32, Closing>,
    pub(super) is_shutting_down: bool,
    /// The last time that no broker was connected. Only tracked with `atLeastOnce`.
    pub(super) cut_off_at: Time,
    /// Whether any broker has ever worked. Until one has, a failure probably indicates a
    /// misconfiguration, so messages fail instead of waiting.
    pub(crate) has_connected: bool,
    pub(super) outbox: Outbox,
    pub(super) reported_evicted: u64,
    pub(super) unverified: Vec<UnverifiedMessage>,
    pub(super) search: Search,
    /// The result of the last presence key lookup, by queue.
    pub(super) readers: BTreeMap<Rc<str>, Readers>,
    /// The Redis servers that may hold in-flight calls. Only tracked with `atLeastOnce`.
    pub(super) servers: BTreeMap<RedisId, RedisRun>,
    /// The time and endpoint of the last lost Redis, which may have been a drain's target.
    pub(super) last_loss: Option<(Time, Arc<str>)>,
    pub(super) next_call_check_at: Time,
    pub(crate) actions: Vec<Action>,
}

impl Router {
    /// `first_turn` should be random, so that short-lived senders start with different brokers.
    pub(crate) fn new(config: RoutingConfig, first_turn: usize, allowance: Arc<Allowance>) -> Self {
        Self {
            config,
            brokers: Vec::new(),
            next_id: 0,
            balancer: Balancer::new(config, first_turn),
            waiting: VecDeque::new(),
            waiting_bytes: WaitingBytes::default(),
            retries: Vec::new(),
            parked: ParkedJobs::default(),
            old_writers: BTreeMap::new(),
            excused_until: Time::ZERO,
            progress_at: Time::ZERO,
            closing: HashMap::new(),
            is_shutting_down: false,
            cut_off_at: Time::ZERO,
            outbox: Outbox::new(allowance),
            reported_evicted: 0,
            has_connected: false,
            unverified: Vec::new(),
            search: Search::default(),
            readers: BTreeMap::new(),
            servers: BTreeMap::new(),
            last_loss: None,
            next_call_check_at: Time::ZERO,
            actions: Vec::new(),
        }
    }

    /// Adds a broker that's up but not connected yet.
    pub(crate) fn add_broker(&mut self, endpoint: Arc<str>, now: Time) -> BrokerId {
        let id = self.next_id;
        self.next_id += 1;
        debug!(broker = %endpoint, "broker added");
        self.brokers.push(BrokerRecord::new(id, endpoint, now));
        id
    }

    /// Call this once every broker has had time to announce itself.
    pub(crate) fn on_discovery_finished(&mut self, now: Time) {
        self.balancer.discovered_at.get_or_insert(now);
    }

    /// Applies an input to a broker's connection state, which isn't changed anywhere else.
    pub(crate) fn transition(&mut self, id: BrokerId, input: StateInput, now: Time) {
        let Some(index) = self.index(id) else { return };
        let broker = &mut self.brokers[index];
        let before = broker.state;
        let state = before.next(input);
        if state == before {
            return;
        }
        debug!(broker = %broker.endpoint, from = ?before, to = ?state, cause = ?input, "broker changed");
        broker.state = state;
        self.has_connected |= state.is_connected();
        if state.membership() != before.membership() {
            broker.membership_since = now;
        }
        if before == ConnectionState::Lost {
            broker.known_since = now;
        }
        if state.membership().is_none() {
            self.lose_backlogs(index, Loss::Certain, "the broker was dropped", now);
            self.abort_requests(index, 0, "the broker was dropped", now);
        }
        self.actions.push(Action::StateChanged(id, state));
        if state == ConnectionState::Gone {
            self.brokers.remove(index);
        }
        self.retry(now);
        self.write_waiting(now);
    }

    /// Queues new messages. Those with the same key and preferred broker are batched in order.
    pub(crate) fn send(&mut self, messages: impl IntoIterator<Item = Rc<Message>>, now: Time) {
        let batches = self.batches(messages, now);
        if let Some(limit) = self.config.outbox_bytes {
            let messages = batches.iter().flat_map(|batch| &batch.messages);
            messages.for_each(|message| self.outbox.on_sent(message, limit));
        }
        self.waiting.extend(batches);
        self.write_waiting(now);
    }

    /// Makes sure that nothing sent to this queue so far is written again after a `clear()`.
    pub(crate) fn clear(&mut self, key: &str) {
        let mut messages = Vec::from_iter(self.outbox.messages().chain(&self.parked.jobs).cloned());
        messages.extend(self.unconfirmed().flat_map(|batch| batch.messages.clone()));
        for message in messages.iter().filter(|message| *message.key == *key) {
            message.is_obsolete.set(true);
            self.outbox.remove(message);
        }
        self.fail_parked(|_, job| job.is_obsolete.get());
    }

    /// Records a request that a task sent on the writer, so it counts toward the broker's health.
    pub(crate) fn begin(&mut self, id: BrokerId, bytes: usize, now: Time) {
        if let Some(index) = self.index(id) {
            self.brokers[index].begin(RequestKind::Other, bytes, now);
        }
    }

    /// Records that part of the oldest request was sent, or that part of its reply was received.
    pub(crate) fn on_progress(&mut self, id: BrokerId, now: Time) {
        let Some(index) = self.index(id) else { return };
        let broker = &mut self.brokers[index];
        broker.progress_at = now;
        if let Some(PendingRequest {
            kind: RequestKind::Write(_),
            ..
        }) = broker.requests.front()
        {
            self.progress_at = now;
        }
    }

    /// Handles a broker's reply to its oldest pending request.
    pub(crate) fn on_reply(&mut self, id: BrokerId, outcome: Outcome, now: Time) {
        self.on_progress(id, now);
        let Some(index) = self.index(id) else { return };
        let Some(PendingRequest { sent_at, kind, .. }) = self.brokers[index].finish_oldest() else {
            return;
        };
        self.balancer.monitor.on_reply(sent_at, now);
        self.record_answer(index, sent_at);
        let broker = &mut self.brokers[index];

        // A full broker still replies to other commands, so only a write shows that it has room.
        let has_recovered = match outcome {
            Outcome::Written(_) => !matches!(&kind, RequestKind::Write(batch) if batch.is_forced),
            Outcome::Rejected(_) => false,
            _ => matches!(broker.circuit.cause, Some(CircuitCause::Slow(_))),
        };
        if has_recovered && let Some(cause) = broker.circuit.on_success(sent_at, now) {
            debug!(broker = %broker.endpoint, "circuit closed");
            self.actions.push(Action::CircuitClosed(id, cause));
        }
        match (kind, outcome) {
            (RequestKind::Write(batch), Outcome::Rejected(error)) => {
                self.on_rejected(index, batch, error, now)
            }
            (RequestKind::Write(batch), _) if batch.messages.is_empty() => {}
            (RequestKind::Write(batch), Outcome::Written(length)) => {
                broker.counters.written += batch.messages.len() as u64;
                if batch.messages[0].delay.is_none() {
                    broker.set_length(batch.key(), length, now, &self.config);
                }
                if let Some(limit) = self.config.outbox_bytes {
                    let messages = batch.messages.iter();
                    messages.for_each(|message| self.outbox.on_confirmed(message, limit));
                }
                self.record_rerouted_replies(index, &batch.messages);
                self.track(index, &batch, length, sent_at, now);
                self.actions.push(Action::Confirmed(id, batch.messages));
            }
            (RequestKind::Poll(name), Outcome::Polled(result)) => {
                self.on_poll_result(index, &name, result, sent_at, now);
            }
            (RequestKind::Search(search), Outcome::Found(found)) => {
                self.on_search_result(index, search, &found, now);
            }
            (RequestKind::Move(step, batch), outcome) => {
                self.on_move_reply(index, step, batch, &outcome, now)
            }
            (RequestKind::DrainState, Outcome::Drain(state)) => {
                self.on_drain_state(index, state, now)
            }
            _ => {}
        }
        self.write_waiting(now);
    }

    /// Handles a broker's writer closing. No part of the newest `unsent` requests was transmitted,
    /// so they're safe to retry.
    pub(crate) fn on_closed(&mut self, id: BrokerId, unsent: usize, cause: &str, now: Time) {
        if let Some(index) = self.index(id) {
            self.abort_requests(index, unsent, cause, now);
            self.transition(id, StateInput::Disconnected, now);
        }
    }

    /// Applies timeouts. Read the sockets between ticks, or unread replies will count as silence.
    pub(crate) fn tick(&mut self, now: Time) {
        self.balancer.monitor.advance(now);
        self.watch_for_outage(now);
        if self.config.is_at_least_once() {
            self.tick_allowance();
            self.tick_redelivery(now);
            self.tick_in_flight_calls(now);
            self.tick_parked(now);
            self.tick_stranded(now);
        }
        // Iterate in reverse, because dead brokers are removed as we go.
        for index in (0..self.brokers.len()).rev() {
            self.act_on_health(index, now);
        }
        self.retry(now);
        self.write_waiting(now);
        self.fail_stale_waiting(now);
        self.expire_waiting();
        self.fail_old_writes("no reply", |router, message| {
            router.has_been_closing_for(message, router.config.pause_timeout())
        });
        self.release_senders();
        self.balancer.monitor.previous_tick = now;
    }

    /// Begins shutdown. Returns whether every message has either reached a broker or failed.
    pub(crate) fn shut_down(&mut self) -> bool {
        self.is_shutting_down = true;
        !self.has_outstanding(|_| true) && self.moves().next().is_none()
    }

    /// Returns `None` while any message up to `seq` is still being written, and then the number of
    /// them that every broker is rejecting. A flush can't wait for those, because its caller may
    /// hold the very lease that's filling the broker.
    pub(crate) fn poll_flush(&mut self, seq: u64) -> Option<usize> {
        let has_outbox = self.config.is_at_least_once();
        let is_earlier = |message: &&Rc<Message>| message.seq <= seq;
        let mut waiting = 0;
        for batch in self.unconfirmed() {
            let is_rejected = batch.retry_at > Time::ZERO && batch.is_rejected_by_broker();
            match batch.messages.iter().filter(is_earlier).count() {
                0 => {}
                count if has_outbox && is_rejected => waiting += count,
                _ => return None,
            }
        }
        waiting += self.parked.jobs.iter().filter(is_earlier).count();
        // Keep waiting if this process is new, since it may still find a broker that has room.
        (waiting == 0 || self.balancer.discovered_at.is_some()).then_some(waiting)
    }

    /// Whether any matching message is still unconfirmed, parked or unverified.
    pub(super) fn has_outstanding(&mut self, matches: impl Fn(&Message) -> bool) -> bool {
        let is_match = |message: &Rc<Message>| matches(message);
        self.unverified_messages()
            .chain(&self.parked.jobs)
            .any(is_match)
            || self
                .unconfirmed()
                .any(|batch| batch.messages.iter().any(is_match))
    }

    pub(super) fn unconfirmed(&mut self) -> impl Iterator<Item = &Batch> {
        let writes = self
            .brokers
            .iter_mut()
            .flat_map(BrokerRecord::writes)
            .map(|(_, batch)| &*batch);
        let old = self.old_writers.values();
        let writes = writes.chain(old.flat_map(|writer| &writer.requests));
        writes.chain(&self.retries).chain(&self.waiting)
    }

    /// Fails every outstanding message.
    pub(crate) fn abort(&mut self, cause: &str) {
        let unverified = self
            .unverified_messages()
            .filter(|message| message.is_in_outbox())
            .cloned()
            .collect();
        self.fail_unwritten(unverified, 1, Some(cause.to_owned()));
        self.fail_parked(|_, _| true);
        while let Some(batch) = self.waiting.pop_front() {
            self.actions.push(Action::Dequeued(batch.bytes()));
            self.retries.push(batch);
        }
        for batch in mem::take(&mut self.retries) {
            self.fail_unwritten(batch.messages, batch.losses, Some(cause.to_owned()));
        }
        for index in 0..self.brokers.len() {
            let writes = self.brokers[index]
                .writes()
                .flat_map(|(_, batch)| mem::take(&mut batch.messages));
            let messages = writes.collect();
            self.fail_unknown(self.brokers[index].id, messages, cause);
        }
        self.fail_old_writes(cause, |_, _| true);
    }

    /// Whether any broker can take a write right now, not counting suspect ones.
    pub(crate) fn has_usable_broker(&self, now: Time) -> bool {
        self.brokers
            .iter()
            .any(|broker| self.balancer.is_usable(broker, now))
    }

    /// Whether the broker must be kept, either because it may still hold outbox messages or because
    /// no other broker works.
    pub(crate) fn is_needed(&self, id: BrokerId, now: Time) -> bool {
        let broker = self.index(id).map(|index| &self.brokers[index]);
        broker.is_some_and(|broker| !broker.backlogs.is_empty() || self.has_in_flight_calls(broker))
            || !self.balancer.has_alternative(&self.brokers, id, now)
    }

    /// Whether the broker's window has room for more unconfirmed bytes.
    pub(crate) fn has_room(&self, id: BrokerId) -> bool {
        self.index(id)
            .is_some_and(|index| !self.brokers[index].is_window_full(&self.config))
    }

    pub(crate) fn state(&self, id: BrokerId) -> ConnectionState {
        self.index(id)
            .map_or(ConnectionState::Gone, |index| self.brokers[index].state)
    }

    /// An unknown broker is treated as having no outstanding requests.
    pub(crate) fn health(&self, id: BrokerId) -> Health {
        self.index(id)
            .map_or_else(Health::default, |index| self.health_at(index))
    }

    pub(super) fn health_at(&self, index: usize) -> Health {
        self.balancer.monitor.health(&self.brokers[index])
    }

    pub(crate) fn stats(&self, now: Time) -> impl Iterator<Item = RoutingStats> {
        self.brokers.iter().map(move |broker| RoutingStats {
            broker: broker.id,
            circuit: broker.circuit.state(now),
            pending: broker.requests.len(),
            counters: broker.counters,
        })
    }

    pub(crate) fn outbox_stats(&self) -> OutboxStats {
        self.outbox.total_stats()
    }

    pub(super) fn index(&self, id: BrokerId) -> Option<usize> {
        self.brokers
            .binary_search_by_key(&id, |broker| broker.id)
            .ok()
    }

    /// Groups messages into batches by queue and preferred broker.
    pub(super) fn batches(
        &self,
        messages: impl IntoIterator<Item = Rc<Message>>,
        now: Time,
    ) -> Vec<Batch> {
        let mut batches: Vec<Batch> = Vec::new();
        // Maps each destination to the index and byte size of its newest batch.
        let mut newest = HashMap::<_, (usize, usize)>::new();
        for message in messages {
            let size = message.packet.len();
            let destination = (Rc::clone(&message.key), message.preferred_broker);
            match newest.get_mut(&destination) {
                Some((index, bytes))
                    if message.delay.is_none()
                        && batches[*index].messages.len() < self.config.batch_len
                        && *bytes + size <= self.config.batch_bytes =>
                {
                    *bytes += size;
                    batches[*index].messages.push(message);
                }
                _ => {
                    if message.delay.is_none() {
                        newest.insert(destination, (batches.len(), size));
                    }
                    batches.push(Batch::of(vec![message], now));
                }
            }
        }
        batches
    }

    /// Writes waiting batches, oldest first, until no broker has room for the next one.
    fn write_waiting(&mut self, now: Time) {
        let mut position = 0;
        while let Some(batch) = self.waiting.get(position)
            && let Some(index) = self.balancer.pick(&self.brokers, batch, now)
        {
            let broker = &self.brokers[index];
            if !broker.is_window_full(&self.config) {
                if let Some(batch) = self.waiting.remove(position) {
                    self.actions.push(Action::Dequeued(batch.bytes()));
                    self.write(index, batch, now);
                }
            } else if batch.messages[0].preferred_broker == Some(broker.id)
                && position < MAX_OVERTAKEN_BATCHES
            {
                // Replies that are waiting for their own broker shouldn't hold up other batches.
                position += 1;
            } else {
                return;
            }
        }
    }

    pub(super) fn write(&mut self, index: usize, mut batch: Batch, now: Time) {
        self.fail_stale(&mut batch, now);
        if batch.messages.is_empty() {
            return;
        }
        let broker = &mut self.brokers[index];
        let bytes = batch.bytes();
        let action = if batch.is_forced {
            Action::Force
        } else {
            Action::Write
        };
        self.actions.push(action(broker.id, batch.messages.clone()));
        broker.begin(RequestKind::Write(batch), bytes, now);
    }
}
