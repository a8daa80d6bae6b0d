//! Each message is written once, or its sender gets one error.

use std::collections::{HashMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys::is_reply_queue;

use super::balancer::Balancer;
use super::broker::{Broker, Request, RequestKind};
use super::message::Batch;
use super::outbox::Outbox;
use super::redelivery::Loss;
use super::strays::{Search, Stray};
use super::{
    Action, BrokerId, Cause, CircuitState, Config, Counters, Failure, Input, Message, OutboxStats,
    Outcome, PollResult, Presence, State, Time,
};

/// After each call, the owner has to take and execute the [`actions`](Self::actions).
#[derive(Debug)]
pub(crate) struct Router {
    pub(super) config: Config,
    /// In the order of their ids.
    pub(super) brokers: Vec<Broker>,
    next_id: BrokerId,
    pub(super) balancer: Balancer,
    /// Batches before their first write, oldest first.
    waiting: VecDeque<Batch>,
    /// Batches that were refused or lost.
    pub(super) retries: Vec<Batch>,
    /// When any write last made progress.
    progress_at: Time,
    /// The senders that are being destroyed, and since when.
    pub(super) closing: HashMap<u32, Time>,
    /// Until a broker has worked, the cause is probably a wrong setting.
    has_connected: bool,
    pub(super) outbox: Outbox,
    pub(super) reported_forgotten: u64,
    pub(super) strays: Vec<Stray>,
    pub(super) search: Search,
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

    /// Messages for the same key keep their order, and share a batch.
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
            (RequestKind::Write(batch), _) if batch.messages.is_empty() => {}
            (RequestKind::Write(batch), Outcome::Written(length)) => {
                broker.counters.written += batch.messages.len() as u64;
                if batch.messages[0].delay.is_none() {
                    broker.set_length(batch.key(), length, now, &self.config);
                }
                self.keep(index, &batch, length, sent_at, now);
                self.actions.push(Action::Confirmed(id, batch.messages));
            }
            (RequestKind::Write(batch), Outcome::Refused(error)) => {
                self.on_refused(index, batch, error, now)
            }
            (RequestKind::Poll(name), Outcome::Polled(result)) => {
                self.on_poll_result(index, &name, &result, sent_at, now);
            }
            (RequestKind::Search(search), Outcome::Found(found)) => {
                self.on_search_result(index, search, &found, now);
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
        }
        // From the last, since a broker may go.
        for index in (0..self.brokers.len()).rev() {
            self.check_health(index, now);
        }
        self.retry(now);
        self.write_waiting(now);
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

    /// Whether a message would be written now.
    pub(crate) fn has_usable_broker(&self, now: Time) -> bool {
        self.brokers
            .iter()
            .any(|it| self.balancer.is_usable(it, now))
    }

    /// Whether it may have messages of the outbox, or no other broker works.
    pub(crate) fn is_needed(&self, id: BrokerId, now: Time) -> bool {
        self.index(id)
            .is_some_and(|index| !self.brokers[index].backlogs.is_empty())
            || !self.balancer.has_alternative(&self.brokers, id, now)
    }

    pub(crate) fn pick_for_event(
        &self,
        refused_by: &[BrokerId],
        settle_time: Duration,
        now: Time,
    ) -> Option<BrokerId> {
        self.balancer
            .pick_for_event(&self.brokers, refused_by, settle_time, now)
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
        // For each key: the index and the bytes of its newest batch.
        let mut newest = HashMap::<Rc<str>, (usize, usize)>::new();
        for message in messages {
            let size = message.packet.len();
            match newest.get_mut(&message.key) {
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
                        newest.insert(Rc::clone(&message.key), (batches.len(), size));
                    }
                    batches.push(Batch::of(vec![message], now));
                }
            }
        }
        batches
    }

    fn write_waiting(&mut self, now: Time) {
        while let Some(batch) = self.waiting.front()
            && let Some(index) = self.balancer.pick(&self.brokers, batch, now)
            && !self.brokers[index].is_window_full(&self.config)
            && let Some(batch) = self.waiting.pop_front()
        {
            self.actions.push(Action::Dequeued(batch.bytes()));
            self.write(index, batch, now);
        }
    }

    fn write(&mut self, index: usize, batch: Batch, now: Time) {
        let (broker, bytes) = (&mut self.brokers[index], batch.bytes());
        let action = if batch.is_forced {
            Action::Force
        } else {
            Action::Write
        };
        self.actions.push(action(broker.id, batch.messages.clone()));
        broker.begin(RequestKind::Write(batch), bytes, now);
    }

    fn on_refused(&mut self, index: usize, mut batch: Batch, error: String, now: Time) {
        let broker = &mut self.brokers[index];
        broker.counters.refused += batch.messages.len() as u64;
        batch.refused_by.push(broker.id);
        batch.since = now;
        if !is_fault_of_request(&error) {
            self.open_circuit(index, Cause::Refused(error.clone()), now);
        }
        batch.refusal = Some(error);
        self.retry_one(batch, now);
    }

    fn open_circuit(&mut self, index: usize, cause: Cause, now: Time) {
        let broker = &mut self.brokers[index];
        if broker.circuit.on_failure(&cause, now, &self.config) {
            broker.counters.circuit_opens += 1;
            self.actions.push(Action::CircuitOpened(broker.id, cause));
        }
    }

    fn retry(&mut self, now: Time) {
        for batch in mem::take(&mut self.retries) {
            self.retry_one(batch, now);
        }
    }

    /// Writes a batch, fails it, or keeps it for later.
    fn retry_one(&mut self, mut batch: Batch, now: Time) {
        if now >= batch.retry_at {
            if let Some(index) = self.balancer.pick(&self.brokers, &batch, now) {
                return self.write(index, batch, now);
            }
            if let Some(refusal) = batch
                .refusal
                .clone()
                .filter(|_| !batch.refused_by.is_empty())
            {
                // Nobody can send a reply again, and its caller would wait for ever.
                let is_reply = is_reply_queue(batch.key()) && batch.messages[0].delay.is_none();
                if is_reply && !batch.is_forced && refusal.starts_with("OOM") {
                    (batch.is_forced, batch.refused_by) = (true, Vec::new());
                    return self.retry_one(batch, now);
                }
                if is_reply && batch.stalled_at.is_none() && !is_fault_of_request(&refusal) {
                    batch.stalled_at = Some(now);
                    let (replies, is_full) = (batch.messages.clone(), batch.is_forced);
                    self.actions.push(Action::Stalled {
                        replies,
                        cause: refusal,
                        is_full,
                    });
                }
                if batch.losses > 0 || batch.stalled_at.is_some() {
                    batch.retry_at = now + self.config.retry_after;
                    (batch.is_forced, batch.refused_by) = (false, Vec::new());
                }
            }
        }
        let is_over = match batch.stalled_at {
            Some(since) => now > since + self.config.send_timeout,
            None if batch.losses > 0 => true,
            None => {
                // A broker that has not refused it may be about to connect.
                let is_untried =
                    |it: &Broker| it.state != State::Lost && !batch.refused_by.contains(&it.id);
                let may_come =
                    now < self.config.discovery_time || self.brokers.iter().any(is_untried);
                !may_come || now > batch.since + self.config.write_timeout
            }
        };
        // The sender of a refused request is told, so that it can back off.
        let is_rejected =
            batch.losses == 0 && batch.stalled_at.is_none() && !batch.refused_by.is_empty();
        let failed = batch.extract(|it| {
            (is_over && (is_rejected || !self.may_wait(it))) || self.is_closing_overdue(it)
        });
        self.fail_unwritten(failed, batch.losses, batch.refusal.clone());
        if !batch.messages.is_empty() {
            self.retries.push(batch);
        }
    }

    /// Waiting messages fail only while no write at all makes progress.
    fn expire_waiting(&mut self) {
        let time = self.balancer.previous_tick;
        let timeout = self.config.send_timeout;
        if time <= self.progress_at + timeout.min(self.config.write_timeout) {
            return;
        }
        for mut batch in mem::take(&mut self.waiting) {
            let is_over = time > batch.since.max(self.progress_at) + timeout;
            if is_over || !self.closing.is_empty() {
                let failed = batch
                    .extract(|it| (is_over && !self.may_wait(it)) || self.is_closing_overdue(it));
                if is_over && batch.messages.iter().any(|it| it.is_awaited.get()) {
                    self.actions.push(Action::Kept(batch.messages.clone()));
                }
                self.actions.push(Action::Dequeued(
                    failed.iter().map(|it| it.packet.len()).sum(),
                ));
                self.fail_unwritten(failed, 0, None);
            }
            if !batch.messages.is_empty() {
                self.waiting.push_back(batch);
            }
        }
    }

    /// A message waits for as long as its place in the outbox lasts.
    fn may_wait(&self, message: &Message) -> bool {
        message.is_kept() && self.has_connected
    }

    fn is_closing_overdue(&self, message: &Message) -> bool {
        let since = self.closing.get(&message.sender);
        since.is_some_and(|since| self.balancer.previous_tick > *since + self.config.write_timeout)
    }

    fn check_health(&mut self, index: usize, now: Time) {
        let broker = &mut self.brokers[index];
        let (id, state, silence) = (broker.id, broker.state, self.balancer.silence(broker));
        broker.forget_old_lengths(now, &self.config);
        if state.is_connected()
            && broker.requests.is_empty()
            && now >= broker.progress_at + self.config.ping_interval
        {
            broker.begin(RequestKind::Other, 0, now);
            self.actions.push(Action::Ping(id));
        }
        if self.balancer.is_slow(broker) {
            self.open_circuit(index, Cause::Slow(self.config.slow_after), now);
        }
        if silence > self.config.ping_timeout
            && matches!(state.presence(), Some(Presence::Silent | Presence::Down))
        {
            self.lose_backlogs(index, Loss::Suspected, now);
            self.transition(id, Input::Dead, now);
        } else if silence > self.config.write_timeout {
            self.time_out_writes(index);
            if !self.balancer.has_alternative(&self.brokers, id, now) {
                self.actions.push(Action::AllHung(id));
            }
        }
    }

    /// A message in the outbox has no timeout while its sender lives: it waits for this broker, or another.
    fn time_out_writes(&mut self, index: usize) {
        let timeout = self.config.write_timeout;
        let deadline = self.balancer.previous_tick.saturating_sub(timeout);
        let ends = |it: &Message| !it.is_kept() || self.closing.contains_key(&it.sender);
        let old = self.brokers[index]
            .writes()
            .take_while(|(sent_at, _)| *sent_at < deadline);
        let messages = old.flat_map(|(_, batch)| batch.extract(ends)).collect();
        self.fail_unknown(
            index,
            messages,
            &format!("no reply in {} ms", timeout.as_millis()),
        );
    }

    fn end_requests(&mut self, index: usize, unsent: usize, cause: &str, now: Time) {
        let mut unwritten = Vec::new();
        while let Some(Request { kind, sent_at, .. }) = self.brokers[index].end_oldest() {
            match kind {
                RequestKind::Write(batch) if self.brokers[index].requests.len() < unsent => {
                    unwritten.push(batch);
                }
                RequestKind::Write(batch) => self.on_unknown(index, batch, cause, now),
                RequestKind::Poll(name) => {
                    self.on_poll_result(index, &name, &PollResult::default(), sent_at, now);
                }
                RequestKind::Search(search) => self.on_search_result(index, search, &[], now),
                RequestKind::Other => {}
            }
        }
        for mut batch in unwritten.into_iter().filter(|it| !it.messages.is_empty()) {
            batch.since = now;
            self.retries.push(batch);
        }
    }

    /// Most such messages did arrive, so a second write would be a duplicate.
    pub(super) fn on_unknown(&mut self, index: usize, mut batch: Batch, cause: &str, now: Time) {
        if batch.losses < self.config.max_losses {
            self.redeliver(
                Some(index),
                batch.extract(Message::is_kept),
                batch.losses,
                now,
            );
        }
        self.fail_unknown(index, batch.messages, cause);
    }

    fn fail_unknown(&mut self, index: usize, messages: Vec<Rc<Message>>, cause: &str) {
        let broker = &mut self.brokers[index];
        broker.counters.unknown += messages.len() as u64;
        let id = Some(broker.id);
        self.fail(
            messages,
            Failure::OutcomeUnknown,
            Some(cause.to_owned()),
            id,
        );
    }

    /// After a loss, an earlier write may have arrived.
    fn fail_unwritten(&mut self, messages: Vec<Rc<Message>>, losses: u32, cause: Option<String>) {
        let failure = if losses > 0 {
            Failure::OutcomeUnknown
        } else {
            Failure::NoBroker
        };
        self.fail(messages, failure, cause, None);
    }

    fn fail(
        &mut self,
        messages: Vec<Rc<Message>>,
        failure: Failure,
        cause: Option<String>,
        broker: Option<BrokerId>,
    ) {
        if !messages.is_empty() {
            messages
                .iter()
                .for_each(|message| self.outbox.remove(message));
            self.actions.push(Action::Failed {
                messages,
                failure,
                cause,
                broker,
            });
        }
    }
}

/// Whether an error reply is about this key or this packet, so that the broker may take all others.
fn is_fault_of_request(error: &str) -> bool {
    error.starts_with("WRONGTYPE")
        || error.starts_with("ERR Protocol error")
        || (error.starts_with("NOPERM") && error.contains("to access"))
}
