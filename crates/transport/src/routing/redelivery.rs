//! At-least-once delivery: the router keeps each message until a consumer has taken it, and writes it again
//! if its broker is lost. This is "upstream backup" (Hwang et al., ICDE 2005).
//!
//! ```text
//! send ──▶ write ── confirmed ──▶ backlog of its broker ── taken ──▶ done
//!           ▲  │ outcome unknown          │ broker lost
//!           │  ▼                          │
//!          retries ◀──────────────────────┘
//! ```
//!
//! An rpc request is not done when it is taken. `open_calls.rs` keeps the request until its reply arrives.

use std::mem;
use std::rc::Rc;

use super::backlog::{Backlog, Loss, PollResult};
use super::broker::{BacklogName, RequestKind};
use super::message::Batch;
use super::{Action, BrokerId, Message, Router, State, Time};

impl Router {
    /// Notes that a broker has these messages. `length` is the reply to LPUSH.
    pub(super) fn keep(
        &mut self,
        index: usize,
        batch: &Batch,
        length: u64,
        sent_at: Time,
        now: Time,
    ) {
        if !batch.messages.iter().any(|it| it.is_kept()) {
            return;
        }
        self.locate(index, &batch.messages, now);
        let (first, backlogs) = (&batch.messages[0], &mut self.brokers[index].backlogs);
        let mut name = (Rc::clone(&first.key), u32::from(first.delay.is_some()));
        // Rarely, a delayed message needs a further backlog.
        while backlogs
            .get(&name)
            .is_some_and(|it| !it.can_order(first, now))
        {
            name.1 += 1;
        }
        let poll_at = now + self.config.poll_interval;
        let backlog = backlogs
            .entry(name)
            .or_insert_with(|| Backlog::new(poll_at));
        if first.delay.is_some() {
            backlog.add_delayed(Rc::clone(first));
        } else {
            backlog.add(&batch.messages, length);
            backlog.release(length, sent_at, now, &self.config, &mut self.outbox);
        }
    }

    /// A consumer has put these back at the front of their queue, in this order.
    pub(crate) fn adopt(&mut self, id: BrokerId, messages: Vec<Rc<Message>>, now: Time) {
        let Some(limit) = self.config.outbox_bytes else {
            return;
        };
        messages.iter().for_each(|it| self.outbox.add(it, limit));
        let Some(index) = self
            .index(id)
            .filter(|it| self.brokers[*it].state != State::Lost)
        else {
            return self.redeliver(None, messages, 0, now);
        };
        // They are ahead of older messages, so they need a backlog of their own.
        let backlogs = &mut self.brokers[index].backlogs;
        let mut name = (Rc::clone(&messages[0].key), u32::MAX);
        while backlogs.contains_key(&name) {
            name.1 -= 1;
        }
        let backlog = backlogs.entry(name).or_insert(Backlog::new(now));
        backlog.add(&messages, messages.len() as u64);
    }

    pub(super) fn on_poll_result(
        &mut self,
        index: usize,
        name: &BacklogName,
        result: &PollResult,
        sent_at: Time,
        now: Time,
    ) {
        if result.is_replica {
            self.lose_backlogs(index, Loss::Certain, now);
        } else if let Some(backlog) = self.brokers[index].backlogs.get_mut(name) {
            let vanished = backlog.on_poll_result(result, sent_at, now, &self.config);
            if let Some(length) = result.length {
                backlog.release(length, sent_at, now, &self.config, &mut self.outbox);
            }
            self.add_strays(vanished, self.brokers[index].id, now);
        }
    }

    /// The confirmed messages that this broker may still have are written again.
    pub(super) fn lose_backlogs(&mut self, index: usize, loss: Loss, now: Time) {
        let broker = &mut self.brokers[index];
        if broker.backlogs.is_empty() {
            return;
        }
        for request in &mut broker.requests {
            if let RequestKind::Poll(_) = request.kind {
                request.kind = RequestKind::Other;
            }
        }
        let messages = mem::take(&mut broker.backlogs)
            .into_values()
            .flat_map(|backlog| backlog.into_lost_messages(loss));
        let is_urgent = |it: &Rc<Message>| {
            loss == Loss::Certain || it.is_due_by(now + self.config.search_ahead)
        };
        let (urgent, later): (Vec<_>, _) = messages.filter(|it| it.is_kept()).partition(is_urgent);
        self.add_strays(later, self.brokers[index].id, now);
        for batch in self.batches(urgent, now) {
            self.redeliver(Some(index), batch.messages, 0, now);
        }
    }

    /// A broker has lost a batch that was already lost so often.
    pub(super) fn redeliver(
        &mut self,
        index: Option<usize>,
        messages: Vec<Rc<Message>>,
        losses: u32,
        now: Time,
    ) {
        if !messages.is_empty() {
            if let Some(index) = index {
                self.brokers[index].counters.redelivered += messages.len() as u64;
            }
            self.outbox.stats.redelivered += messages.len() as u64;
            let copies = messages
                .into_iter()
                .map(|message| self.outbox.next_copy(message));
            self.retries.push(Batch {
                messages: copies.collect(),
                losses: losses + 1,
                since: now,
                ..Batch::default()
            });
        }
    }

    pub(super) fn tick_redelivery(&mut self, now: Time) {
        let forgotten = self.outbox.stats.forgotten - self.reported_forgotten;
        if forgotten > 0 {
            self.reported_forgotten += forgotten;
            self.actions.push(Action::Forgotten(forgotten));
            self.strays.retain(|it| it.message.is_kept());
        }
        self.advance_search(now);
        // While no broker is connected, the fault may be ours. That time does not count.
        let is_cut_off = !self.brokers.iter().any(|it| it.state.is_connected());

        for index in 0..self.brokers.len() {
            let broker = &mut self.brokers[index];
            if forgotten > 0 {
                broker.backlogs.values_mut().for_each(Backlog::prune);
            }
            broker.backlogs.retain(|_, backlog| !backlog.is_done());
            if broker.state.is_connected() || is_cut_off {
                broker.connected_at = now;
            }
            if broker.state.is_connected() {
                self.give_up_if_silent(index, now);
                self.poll(index, now);
            } else if self.balancer.previous_tick
                > broker.connected_at + self.config.reconnect_within
            {
                self.lose_backlogs(index, Loss::Suspected, now);
            }
        }
    }

    /// Copies slow each other down, so each one has more time than the last.
    fn give_up_if_silent(&mut self, index: usize, now: Time) {
        let silence = self.balancer.overdue(&self.brokers[index]);
        if silence <= self.config.redeliver_after
            || !self
                .balancer
                .has_alternative(&self.brokers, self.brokers[index].id, now)
        {
            return;
        }
        self.lose_backlogs(index, Loss::Suspected, now);
        let patience = |losses: u32| self.config.redeliver_after * (1 << losses.min(3));
        let soon = now + self.config.search_ahead;
        let overdue = self.brokers[index]
            .writes()
            .filter(|(_, it)| silence > patience(it.losses))
            .filter(|(_, it)| {
                it.messages[0].is_due_by(soon) || silence > self.config.write_timeout
            });
        let lost = Vec::from_iter(overdue.map(|(_, it)| (it.extract(Message::is_kept), it.losses)));
        for (messages, losses) in lost {
            self.on_unknown(
                index,
                Batch {
                    messages,
                    losses,
                    ..Batch::default()
                },
                "no reply",
                now,
            );
        }
    }

    /// Polls the queues of a broker that have waited longest.
    fn poll(&mut self, index: usize, now: Time) {
        let broker = &mut self.brokers[index];
        let due = broker.backlogs.iter().filter_map(|(name, backlog)| {
            Some((backlog.poll_at.filter(|at| *at <= now)?, name.clone()))
        });
        let mut due = Vec::from_iter(due);
        due.sort();
        for (_, name) in due.into_iter().take(self.config.poll_batch) {
            if let Some(backlog) = broker.backlogs.get_mut(&name) {
                let poll = backlog.poll(Rc::clone(&name.0));
                let bytes = poll.packets.iter().map(bytes::Bytes::len).sum();
                broker.begin(RequestKind::Poll(name), bytes, now);
                self.actions.push(Action::Poll(broker.id, poll));
            }
        }
    }
}
