//! Each message is written once, or its sender gets one error.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::backlog::Loss;
use super::balancer::Balancer;
use super::broker::{Broker, Request, RequestKind};
use super::message::Batch;
use super::open_calls::Redis;
use super::outbox::Outbox;
use super::strays::{Search, Stray};
use super::{
    Action, BrokerId, Cause, CircuitState, Config, Counters, Input, Message, OutboxStats, Outcome,
    RedisId, State, Time,
};

/// Bounds the work of each search for a batch that can be written.
const MAX_OVERTAKEN_BATCHES: usize = 256;

/// After each call, the owner has to take and execute the [`actions`](Self::actions).
#[derive(Debug)]
pub(crate) struct Router {
    pub(super) config: Config,
    /// In the order of their ids.
    pub(super) brokers: Vec<Broker>,
    next_id: BrokerId,
    pub(super) balancer: Balancer,
    /// Batches before their first write, oldest first.
    pub(super) waiting: VecDeque<Batch>,
    /// Batches that were refused or lost.
    pub(super) retries: Vec<Batch>,
    /// When any write last made progress.
    pub(super) progress_at: Time,
    /// The senders that are being destroyed, and since when.
    pub(super) closing: HashMap<u32, Time>,
    /// Until a broker has worked, the cause is probably a wrong setting.
    pub(crate) has_connected: bool,
    pub(super) outbox: Outbox,
    pub(super) reported_forgotten: u64,
    pub(super) strays: Vec<Stray>,
    pub(super) search: Search,
    /// With an outbox: the Redis servers that may have open calls.
    pub(super) servers: BTreeMap<RedisId, Redis>,
    /// When a Redis was last given up without a successful drain, and its endpoint.
    pub(super) last_loss: Option<(Time, Arc<str>)>,
    pub(super) next_call_check_at: Time,
    pub(crate) actions: Vec<Action>,
}

impl Router {
    /// `first_turn` should be random, so that short-lived senders do not all start with the same broker.
    pub(crate) fn new(config: Config, first_turn: usize) -> Self {
        Self {
            config,
            brokers: Vec::new(),
            next_id: 0,
            balancer: Balancer::new(config, first_turn),
            waiting: VecDeque::new(),
            retries: Vec::new(),
            progress_at: Time::ZERO,
            closing: HashMap::new(),
            outbox: Outbox::default(),
            reported_forgotten: 0,
            has_connected: false,
            strays: Vec::new(),
            search: Search::default(),
            servers: BTreeMap::new(),
            last_loss: None,
            next_call_check_at: Time::ZERO,
            actions: Vec::new(),
        }
    }

    /// The new broker is up, and connecting.
    pub(crate) fn add_broker(&mut self, now: Time) -> BrokerId {
        let id = self.next_id;
        self.next_id += 1;
        self.brokers.push(Broker::new(id, now));
        id
    }

    /// The only place where the state of a broker changes.
    pub(crate) fn transition(&mut self, id: BrokerId, input: Input, now: Time) {
        let Some(index) = self.index(id) else { return };
        let broker = &mut self.brokers[index];
        let (before, state) = (broker.state, broker.state.next(input));
        if state == before {
            return;
        }
        broker.state = state;
        self.has_connected |= state.is_connected();
        if state.presence() != before.presence() {
            broker.presence_since = now;
        }
        if before == State::Lost {
            broker.known_since = now;
        }
        if state.presence().is_none() {
            self.lose_backlogs(index, Loss::Certain, now);
            self.end_requests(index, 0, "the broker was dropped", now);
        }
        self.actions.push(Action::StateChanged(id, state));
        if state == State::Gone {
            self.brokers.remove(index);
        }
        self.retry(now);
        self.write_waiting(now);
    }

    /// Messages for the same key and the same preferred broker keep their order, and share a batch.
    pub(crate) fn send(&mut self, messages: impl IntoIterator<Item = Rc<Message>>, now: Time) {
        let batches = self.batches(messages, now);
        if let Some(limit) = self.config.outbox_bytes {
            let messages = batches.iter().flat_map(|it| &it.messages);
            messages.for_each(|message| self.outbox.add(message, limit));
        }
        self.waiting.extend(batches);
        self.write_waiting(now);
    }

    /// The owner has sent a request of its own. It counts for the health of the broker.
    pub(crate) fn begin(&mut self, id: BrokerId, bytes: usize, now: Time) {
        if let Some(index) = self.index(id) {
            self.brokers[index].begin(RequestKind::Other, bytes, now);
        }
    }

    /// Bytes of the oldest request have left, or bytes of its reply have come.
    pub(crate) fn on_progress(&mut self, id: BrokerId, now: Time) {
        let Some(index) = self.index(id) else { return };
        let broker = &mut self.brokers[index];
        broker.progress_at = now;
        if let Some(Request {
            kind: RequestKind::Write(_),
            ..
        }) = broker.requests.front()
        {
            self.progress_at = now;
        }
    }

    pub(crate) fn on_reply(&mut self, id: BrokerId, outcome: Outcome, now: Time) {
        self.on_progress(id, now);
        let Some(index) = self.index(id) else { return };
        let broker = &mut self.brokers[index];
        let Some(Request { sent_at, kind, .. }) = broker.end_oldest() else {
            return;
        };
        self.balancer.on_reply(sent_at, now);

        // A full broker still replies to other commands, so only a write shows that it has room.
        let has_recovered = match outcome {
            Outcome::Written(_) => !matches!(&kind, RequestKind::Write(batch) if batch.is_forced),
            Outcome::Refused(_) => false,
            _ => matches!(broker.circuit.cause, Some(Cause::Slow(_))),
        };
        if has_recovered && let Some(cause) = broker.circuit.on_success(sent_at, now) {
            self.actions.push(Action::CircuitClosed(id, cause));
        }
        match (kind, outcome) {
            (RequestKind::Write(batch), Outcome::Refused(error)) => {
                self.on_refused(index, batch, error, now)
            }
            (RequestKind::Write(batch), _) if batch.messages.is_empty() => {}
            (RequestKind::Write(batch), Outcome::Written(length)) => {
                broker.counters.written += batch.messages.len() as u64;
                if batch.messages[0].delay.is_none() {
                    broker.set_length(batch.key(), length, now, &self.config);
                }
                self.note_diverted_replies(id, &batch.messages);
                self.keep(index, &batch, length, sent_at, now);
                self.actions.push(Action::Confirmed(id, batch.messages));
            }
            (RequestKind::Poll(name), Outcome::Polled(result)) => {
                self.on_poll_result(index, &name, &result, sent_at, now);
            }
            (RequestKind::Search(search), Outcome::Found(found)) => {
                self.on_search_result(index, search, &found, now);
            }
            (RequestKind::DrainState, Outcome::Drain(state)) => {
                self.on_drain_state(index, state, now)
            }
            _ => {}
        }
        self.write_waiting(now);
    }

    /// The writer has closed. No byte of its newest `unsent` requests had left.
    pub(crate) fn on_closed(&mut self, id: BrokerId, unsent: usize, cause: &str, now: Time) {
        if let Some(index) = self.index(id) {
            self.end_requests(index, unsent, cause, now);
            self.transition(id, Input::Disconnected, now);
        }
    }

    /// Applies the timeouts. The owner has to read its sockets between two calls.
    pub(crate) fn tick(&mut self, now: Time) {
        self.balancer.advance(now);
        if self.config.outbox_bytes.is_some() {
            self.tick_redelivery(now);
            self.tick_open_calls(now);
        }
        // From the last, since a broker may go.
        for index in (0..self.brokers.len()).rev() {
            self.check_health(index, now);
        }
        self.retry(now);
        self.write_waiting(now);
        self.drop_ended_calls(now);
        self.expire_waiting();
        self.balancer.previous_tick = now;
    }

    /// From now on, no message of this sender waits longer than `write_timeout` without progress. Returns
    /// whether all its messages up to this ticket are confirmed or have failed. Call it until they are.
    pub(crate) fn close_sender(&mut self, sender: u32, ticket: u64, now: Time) -> bool {
        let is_its = |it: &Message| it.sender == sender && it.ticket <= ticket;
        let mut strays = self
            .strays
            .iter()
            .chain(self.search.strays.iter().flatten());
        let is_busy = strays.any(|it| is_its(&it.message)) || self.unconfirmed().any(is_its);
        if is_busy {
            self.closing.entry(sender).or_insert(now);
        } else {
            self.closing.remove(&sender);
            self.close_calls(is_its);
        }
        !is_busy
    }

    /// Whether all messages up to this ticket are confirmed or have failed.
    pub(crate) fn is_flushed(&mut self, ticket: u64) -> bool {
        self.unconfirmed().all(|it| it.ticket > ticket)
    }

    fn unconfirmed(&mut self) -> impl Iterator<Item = &Message> {
        let writes = self
            .brokers
            .iter_mut()
            .flat_map(Broker::writes)
            .map(|(_, batch)| &*batch);
        let batches = writes.chain(&self.retries).chain(&self.waiting);
        batches.flat_map(|it| &it.messages).map(|it| &**it)
    }

    /// Fails all messages that are not confirmed.
    pub(crate) fn abort(&mut self, cause: &str) {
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
                .flat_map(|(_, it)| mem::take(&mut it.messages));
            let messages = writes.collect();
            self.fail_unknown(index, messages, cause);
        }
    }

    /// Whether a message would be written now, to a broker that does not hang.
    pub(crate) fn has_usable_broker(&self, now: Time) -> bool {
        self.brokers
            .iter()
            .any(|it| self.balancer.is_usable(it, now))
    }

    /// Whether it may have messages of the outbox, or no other broker works.
    pub(crate) fn is_needed(&self, id: BrokerId, now: Time) -> bool {
        let broker = self.index(id).map(|index| &self.brokers[index]);
        broker.is_some_and(|broker| !broker.backlogs.is_empty() || self.has_open_calls(broker))
            || !self.balancer.has_alternative(&self.brokers, id, now)
    }

    pub(crate) fn pick_for_event(
        &self,
        channel: &str,
        settle_time: Duration,
        tried: &[BrokerId],
        now: Time,
    ) -> Option<BrokerId> {
        self.balancer
            .pick_for_event(&self.brokers, channel, settle_time, tried, now)
    }

    /// Whether a broker may get more bytes, although it has not confirmed the earlier ones.
    pub(crate) fn has_room(&self, id: BrokerId) -> bool {
        self.index(id)
            .is_some_and(|index| !self.brokers[index].is_window_full(&self.config))
    }

    pub(crate) fn state(&self, id: BrokerId) -> State {
        self.index(id)
            .map_or(State::Gone, |index| self.brokers[index].state)
    }

    /// For how long a broker has owed a reply without any progress.
    pub(crate) fn silence(&self, id: BrokerId) -> Duration {
        self.index(id).map_or(Duration::ZERO, |index| {
            self.balancer.silence(&self.brokers[index])
        })
    }

    /// For each broker: its circuit, how many requests wait for its reply, and its counters.
    pub(crate) fn stats(
        &self,
        now: Time,
    ) -> impl Iterator<Item = (BrokerId, CircuitState, usize, Counters)> {
        let brokers = self.brokers.iter();
        brokers.map(move |it| (it.id, it.circuit.state(now), it.requests.len(), it.counters))
    }

    pub(crate) fn outbox_stats(&self) -> OutboxStats {
        self.outbox.stats
    }

    pub(super) fn index(&self, id: BrokerId) -> Option<usize> {
        self.brokers.binary_search_by_key(&id, |it| it.id).ok()
    }

    pub(super) fn batches(
        &self,
        messages: impl IntoIterator<Item = Rc<Message>>,
        now: Time,
    ) -> Vec<Batch> {
        let mut batches: Vec<Batch> = Vec::new();
        // For each destination: the index and the bytes of its newest batch.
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
                // These replies wait for their own broker, and must not hold up the other brokers.
                position += 1;
            } else {
                return;
            }
        }
    }

    pub(super) fn write(&mut self, index: usize, mut batch: Batch, now: Time) {
        self.fail_ended_calls(&mut batch, now);
        if batch.messages.is_empty() {
            return;
        }
        let (broker, bytes) = (&mut self.brokers[index], batch.bytes());
        let action = if batch.is_forced {
            Action::Force
        } else {
            Action::Write
        };
        self.actions.push(action(broker.id, batch.messages.clone()));
        broker.begin(RequestKind::Write(batch), bytes, now);
    }
}
