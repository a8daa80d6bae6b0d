//! What the router does if a broker refuses a write, is silent, or closes its connection.

use std::mem;
use std::rc::Rc;

use imqueue_redis::keys::is_reply_queue;

use super::backlog::Loss;
use super::broker::{Broker, Request, RequestKind};
use super::message::Batch;
use super::{
    Action, BrokerId, Cause, Failure, Input, Message, PollResult, Presence, Router, State, Time,
};

impl Router {
    pub(super) fn on_refused(&mut self, index: usize, mut batch: Batch, error: String, now: Time) {
        batch.messages.append(&mut batch.timed_out);
        if batch.messages.is_empty() {
            return;
        }
        let broker = &mut self.brokers[index];
        broker.counters.refused += batch.messages.len() as u64;
        batch.since = now;
        if is_not_primary(&error) {
            // The owner connects anew, so this broker may soon take the batch. Until then, the broker gets no writes.
            if batch.awaits_primary_since.is_some() {
                batch.retry_at = now + self.config.retry_after;
            }
            batch.awaits_primary_since.get_or_insert(now);
        } else {
            batch.refused_by.push(broker.id);
            if !is_fault_of_request(&error) {
                self.open_circuit(index, Cause::Refused(error.clone()), now);
            }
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

    pub(super) fn retry(&mut self, now: Time) {
        for batch in mem::take(&mut self.retries) {
            self.retry_one(batch, now);
        }
    }

    /// Writes a batch, fails it, or keeps it for later.
    fn retry_one(&mut self, mut batch: Batch, now: Time) {
        self.fail_ended_calls(&mut batch, now);
        if batch.messages.is_empty() {
            return;
        }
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
        // The sender of a refused request is told, so that it can back off.
        let is_rejected =
            batch.losses == 0 && batch.stalled_at.is_none() && !batch.refused_by.is_empty();
        let waits_since = batch
            .stalled_at
            .or(batch.awaits_primary_since.filter(|_| !is_rejected));
        let is_over = match waits_since {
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
        // Nothing holds back the senders of refused replies, so only the outbox can limit how many of those wait.
        let is_stalled = batch.stalled_at.is_some();
        let failed = batch.extract(|message| {
            let may_wait =
                !is_rejected && self.may_wait(message) && (message.is_kept() || !is_stalled);
            (is_over && !may_wait) || self.is_closing_overdue(message)
        });
        self.fail_unwritten(failed, batch.losses, batch.refusal.clone());
        if !batch.messages.is_empty() {
            self.retries.push(batch);
        }
    }

    /// Takes the requests out of an unwritten batch whose callers have their reply, or have given up.
    pub(super) fn fail_ended_calls(&mut self, batch: &mut Batch, now: Time) {
        if batch.messages.iter().any(|message| message.has_ended(now)) {
            let ended = batch.extract(|message| message.has_ended(now));
            self.fail_unwritten(ended, batch.losses, batch.refusal.clone());
        }
    }

    /// The same for all batches that wait for their first write.
    pub(super) fn drop_ended_calls(&mut self, now: Time) {
        for mut batch in mem::take(&mut self.waiting) {
            let bytes = batch.bytes();
            self.fail_ended_calls(&mut batch, now);
            if batch.bytes() < bytes {
                self.actions.push(Action::Dequeued(bytes - batch.bytes()));
            }
            if !batch.messages.is_empty() {
                self.waiting.push_back(batch);
            }
        }
    }

    /// Waiting messages fail only while no write at all makes progress: after `send_timeout`, or at once beyond
    /// `max_waiting_bytes`.
    pub(super) fn expire_waiting(&mut self) {
        let time = self.balancer.previous_tick;
        let timeout = self.config.send_timeout;
        if time <= self.progress_at + timeout.min(self.config.write_timeout) {
            return;
        }
        let mut waiting_bytes = 0;
        for mut batch in mem::take(&mut self.waiting) {
            waiting_bytes += batch.bytes();
            let is_beyond_limit =
                self.has_connected && waiting_bytes > self.config.max_waiting_bytes;
            let is_over = is_beyond_limit || time > batch.since.max(self.progress_at) + timeout;
            if is_over || !self.closing.is_empty() {
                let failed = batch.extract(|message| {
                    let may_wait =
                        self.may_wait(message) && (message.is_kept() || !is_beyond_limit);
                    (is_over && !may_wait) || self.is_closing_overdue(message)
                });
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

    /// A message waits for as long as its place in the outbox lasts. So does a message whose sender could not be told
    /// of a failure: a reply, or a message without an error handler whose `send()` has resolved.
    fn may_wait(&self, message: &Message) -> bool {
        self.has_connected && (message.is_kept() || message.is_unobserved)
    }

    fn is_closing_overdue(&self, message: &Message) -> bool {
        let since = self.closing.get(&message.sender);
        since.is_some_and(|since| self.balancer.previous_tick > *since + self.config.write_timeout)
    }

    pub(super) fn check_health(&mut self, index: usize, now: Time) {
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
        let mut messages = Vec::new();
        for (_, batch) in old {
            let ended = batch.extract(ends);
            let unobserved = ended.iter().filter(|message| message.is_unobserved);
            batch.timed_out.extend(unobserved.cloned());
            messages.extend(ended);
        }
        self.fail_unknown(
            index,
            messages,
            &format!("no reply in {} ms", timeout.as_millis()),
        );
    }

    pub(super) fn end_requests(&mut self, index: usize, unsent: usize, cause: &str, now: Time) {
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
                RequestKind::DrainState | RequestKind::Other => {}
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

    pub(super) fn fail_unknown(&mut self, index: usize, messages: Vec<Rc<Message>>, cause: &str) {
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
    pub(super) fn fail_unwritten(
        &mut self,
        messages: Vec<Rc<Message>>,
        losses: u32,
        cause: Option<String>,
    ) {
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
        // A reply can overtake the confirmation of its request.
        let (answered, messages): (Vec<_>, Vec<_>) = messages
            .into_iter()
            .partition(|message| message.is_answered());
        if !answered.is_empty() {
            self.actions.push(Action::Closed(answered));
        }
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

/// Whether an error reply says that another Redis is the primary for our keys, as after a failover. In cluster mode,
/// a replica says MOVED.
pub(crate) fn is_not_primary(error: &str) -> bool {
    ["READONLY", "MASTERDOWN", "MOVED"]
        .iter()
        .any(|code| error.starts_with(code))
}

/// Whether an error reply is about this key or this packet, so that the broker may take all others.
pub(crate) fn is_fault_of_request(error: &str) -> bool {
    error.starts_with("WRONGTYPE")
        || error.starts_with("ERR Protocol error")
        || (error.starts_with("NOPERM") && error.contains("to access"))
}
