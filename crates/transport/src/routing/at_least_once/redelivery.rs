//! Tracks confirmed messages in their brokers' backlogs, and redelivers them if a broker is lost.
//!
//! ```text
//! send ──▶ write ── confirmed ──▶ backlog of its broker ── taken ──▶ done
//!           ▲  │ outcome unknown          │ broker lost
//!           │  ▼                          │
//!          retries ◀──────────────────────┘
//! ```

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use imqueue_redis::keys::is_reply_queue;
use tracing::{debug, field};

use super::backlog::{Loss, PollResult, SenderBacklog};
use crate::packet;
use crate::routing::broker_record::{BacklogName, RequestKind};
use crate::routing::message::Batch;
use crate::routing::{Action, BrokerId, ConnectionState, Message, Router, Time};

/// How many times a redelivered batch's timeout may double. Without a limit, a hung broker would
/// hold on to a copy for minutes.
const MAX_TIMEOUT_DOUBLINGS: u32 = 3;

impl Router {
    /// Records whether a broker's writer reached a writable replica.
    pub(crate) fn record_role(&mut self, id: BrokerId, is_replica: bool) {
        if let Some(index) = self.index(id) {
            self.brokers[index].is_replica = is_replica;
        }
    }

    /// Handles a broker whose Redis was demoted, or has synced with another one.
    pub(crate) fn on_writes_discarded(&mut self, id: BrokerId, now: Time) {
        if let Some(index) = self.index(id) {
            self.lose_backlogs(index, Loss::Certain, "the broker is or was a replica", now);
        }
    }

    /// Adds a confirmed batch to its broker's backlog. `length` is what LPUSH returned.
    pub(in crate::routing) fn track(
        &mut self,
        index: usize,
        batch: &Batch,
        length: u64,
        sent_at: Time,
        now: Time,
    ) {
        if !batch.messages.iter().any(|message| message.is_in_outbox()) {
            return;
        }
        self.record_locations(index, &batch.messages, now);
        let is_replica = self.brokers[index].is_replica;
        let first = &batch.messages[0];
        let backlogs = &mut self.brokers[index].backlogs;
        let mut name = BacklogName {
            queue: Rc::clone(&first.key),
            number: u32::from(first.delay.is_some()),
        };
        // A backlog must know the order of its messages. In rare cases, this means that a delayed
        // message needs an additional backlog.
        while backlogs
            .get(&name)
            .is_some_and(|backlog| !backlog.can_order(first, now))
        {
            name.number += 1;
        }
        let poll_at = now + self.config.poll_interval;
        let backlog = backlogs
            .entry(name)
            .or_insert_with(|| SenderBacklog::new(poll_at, now));
        if first.delay.is_some() {
            backlog.add_delayed(Rc::clone(first));
        } else {
            backlog.add(&batch.messages, length);
            // A replica's list also shrinks in a sync, which only a poll can tell from pops.
            if !is_replica {
                backlog.release(length, sent_at, now, &self.config, &mut self.outbox);
            }
        }
    }

    /// Like [`track`](Self::track), for moved messages. Even delayed ones go straight to the list.
    pub(in crate::routing) fn track_moved(
        &mut self,
        index: usize,
        messages: &[Rc<Message>],
        length: u64,
        now: Time,
    ) {
        let Some(first) = messages.first() else {
            return;
        };
        self.record_locations(index, messages, now);
        let name = BacklogName {
            queue: Rc::clone(&first.key),
            number: 0,
        };
        self.brokers[index]
            .backlogs
            .entry(name)
            .or_insert_with(|| SenderBacklog::new(now + self.config.poll_interval, now))
            .add(messages, length);
    }

    /// Takes responsibility for messages that one of our readers requeued, oldest first. Their
    /// senders may have already discarded their copies.
    pub(crate) fn adopt(&mut self, id: BrokerId, messages: Vec<Rc<Message>>, now: Time) {
        let Some(limit) = self.config.outbox_bytes else {
            return;
        };
        messages
            .iter()
            .for_each(|message| self.outbox.add(message, limit));
        let Some(index) = self
            .index(id)
            .filter(|index| self.brokers[*index].state != ConnectionState::Lost)
        else {
            return self.redeliver(
                None,
                messages,
                0,
                "the broker was lost after a requeue",
                now,
            );
        };
        // Requeued messages are ahead of older ones, so they need a backlog of their own.
        let backlogs = &mut self.brokers[index].backlogs;
        let mut name = BacklogName {
            queue: Rc::clone(&messages[0].key),
            number: u32::MAX,
        };
        while backlogs.contains_key(&name) {
            name.number -= 1;
        }
        backlogs.insert(name, SenderBacklog::from_requeued(&messages, now));
    }

    pub(in crate::routing) fn on_poll_result(
        &mut self,
        index: usize,
        name: &BacklogName,
        mut result: PollResult,
        sent_at: Time,
        now: Time,
    ) {
        result.is_draining |= self.brokers[index].state.has_left_fleet();
        if let Some(backlog) = self.brokers[index].backlogs.get_mut(name) {
            let vanished = backlog.on_poll_result(&result, sent_at, now, &self.config);
            if let Some(length) = result.length {
                backlog.release(length, sent_at, now, &self.config, &mut self.outbox);
            }
            if result.is_draining {
                self.add_unverified(vanished, index, None, now);
            } else {
                // This Redis has been running all along, so the missing messages must have been
                // deleted.
                for message in vanished {
                    self.outbox.remove(&message);
                }
            }
        }
    }

    /// Redelivers the confirmed messages that may still be on this broker. If a delayed message
    /// isn't due soon, we search for it first (`unverified.rs`).
    pub(in crate::routing) fn lose_backlogs(
        &mut self,
        index: usize,
        loss: Loss,
        reason: &str,
        now: Time,
    ) {
        self.lose_backlogs_where(index, |_| true, loss, reason, now);
    }

    fn lose_backlogs_where(
        &mut self,
        index: usize,
        is_lost: impl Fn(&SenderBacklog) -> bool,
        loss: Loss,
        reason: &str,
        now: Time,
    ) {
        let broker = &mut self.brokers[index];
        let (lost, kept): (BTreeMap<_, _>, _) = mem::take(&mut broker.backlogs)
            .into_iter()
            .partition(|(_, backlog)| is_lost(backlog));
        broker.backlogs = kept;
        if lost.is_empty() {
            return;
        }
        for request in &mut broker.requests {
            if matches!(&request.kind, RequestKind::Poll(name) if lost.contains_key(name)) {
                request.kind = RequestKind::Other;
            }
        }
        let messages = lost
            .into_values()
            .flat_map(|backlog| backlog.into_lost_messages(loss));
        let is_urgent = |message: &Rc<Message>| message.is_due_by(now + self.config.search_ahead);
        let (urgent, later): (Vec<_>, _) = messages
            .filter(|message| message.is_in_outbox())
            .partition(is_urgent);
        self.add_unverified(later, index, Some(loss), now);
        for batch in self.batches(urgent, now) {
            self.redeliver(Some(index), batch.messages, 0, reason, now);
        }
    }

    /// Schedules redelivery of messages that the broker at `index` may have lost. `losses` is the
    /// number of times they were lost before, and `reason` is for the debug log.
    pub(in crate::routing) fn redeliver(
        &mut self,
        index: Option<usize>,
        messages: Vec<Rc<Message>>,
        losses: u32,
        reason: &str,
        now: Time,
    ) {
        if let Some(first) = messages.first() {
            debug!(
                from = index.map(|index| field::display(&self.brokers[index].endpoint)),
                queue = %first.key,
                messages = messages.len(),
                reason,
                message_ids = ?Vec::from_iter(messages.iter().filter_map(|message| packet::id(&message.packet))),
                "redelivering"
            );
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
                // If these messages are what breaks the connection, let others use it for a while.
                retry_at: match losses < self.config.max_losses {
                    true => Time::ZERO,
                    false => now + self.config.send_timeout,
                },
                ..Batch::default()
            });
        }
    }

    pub(in crate::routing) fn tick_redelivery(&mut self, now: Time) {
        let evicted = self.outbox.stats.evicted - self.reported_evicted;
        if evicted > 0 {
            self.reported_evicted += evicted;
            self.actions.push(Action::OutboxOverflowed(evicted));
        }
        self.advance_search(now);
        // If no broker is connected, our own network may be down, so don't blame any of them.
        let is_cut_off = !self
            .brokers
            .iter()
            .any(|broker| broker.state.is_connected());
        if is_cut_off {
            self.cut_off_at = now;
        }

        for index in 0..self.brokers.len() {
            let broker = &mut self.brokers[index];
            broker.backlogs.retain(|_, backlog| !backlog.is_done());
            if broker.state.is_connected() || is_cut_off {
                broker.connected_at = now;
            }
            if broker.state.is_connected() {
                self.redeliver_if_hung(index, now);
                self.poll(index, now);
            } else if self.balancer.monitor.previous_tick
                > broker.connected_at + self.config.reconnect_within
            {
                self.lose_backlogs(index, Loss::Suspected, "the broker stays disconnected", now);
            }
        }
    }

    /// Frees packets that have left the outbox for any reason, so that the outbox size reflects the
    /// memory that `atLeastOnce` uses.
    pub(in crate::routing) fn prune(&mut self) {
        self.unverified
            .retain(|missing| missing.message.is_in_outbox());
        for broker in &mut self.brokers {
            broker.backlogs.values_mut().for_each(SenderBacklog::prune);
        }
    }

    /// Returns the messages that are in a backlog or awaiting a search, for the simulation.
    #[cfg(test)]
    pub(crate) fn remembered_messages(&self) -> impl Iterator<Item = &Rc<Message>> {
        let backlogs = self
            .brokers
            .iter()
            .flat_map(|broker| broker.backlogs.values());
        let unverified = self.unverified.iter().map(|missing| &missing.message);
        backlogs.flat_map(SenderBacklog::messages).chain(unverified)
    }

    fn redeliver_if_hung(&mut self, index: usize, now: Time) {
        const REASON: &str = "no reply";

        let health = self.health_at(index);
        let id = self.brokers[index].id;
        if !health.is_hung || !self.balancer.has_alternative(&self.brokers, id, now) {
            return;
        }
        // Nobody is waiting for a job, and a short stall could repeat thousands of them.
        let is_lost = |backlog: &SenderBacklog| {
            health.has_timed_out || backlog.messages().any(|message| !message.is_job)
        };
        self.lose_backlogs_where(index, is_lost, Loss::Suspected, REASON, now);

        let config = &self.config;
        let is_overdue = |batch: &Batch| {
            // Copies slow each other down, so each one gets twice as long as the last.
            let timeout = config.hung_after * (1 << batch.losses.min(MAX_TIMEOUT_DOUBLINGS));
            // A delayed message that isn't due soon can wait longer for its confirmation, unless
            // its `send()` is waiting too.
            let first = &batch.messages[0];
            let is_urgent = first.is_due_by(now + config.search_ahead) || first.lacks_room();
            health.overdue > timeout && (is_urgent || health.overdue > config.write_timeout)
        };
        let writes = self.brokers[index].writes().map(|(_, batch)| batch);
        let lost = writes.filter(|batch| is_overdue(batch)).map(|batch| Batch {
            messages: batch.extract(Message::may_be_redelivered),
            losses: batch.losses,
            ..Batch::default()
        });
        for batch in Vec::from_iter(lost) {
            self.on_unknown(index, batch, REASON, now);
        }
    }

    /// Polls a broker's most overdue backlogs.
    fn poll(&mut self, index: usize, now: Time) {
        let broker = &mut self.brokers[index];
        let is_leaving = broker.state.has_left_fleet();
        let due = broker.backlogs.iter().filter_map(|(name, backlog)| {
            let slow_interval = match is_reply_queue(&name.queue) {
                true => self.config.max_poll_interval,
                false => self.config.slow_poll_interval,
            };
            let poll_at = backlog.next_poll_at(is_leaving, slow_interval, &self.config)?;
            (poll_at <= now).then(|| (poll_at, name.clone()))
        });
        let mut due = Vec::from_iter(due);
        due.sort();
        for (_, name) in due.into_iter().take(self.config.poll_batch) {
            if let Some(backlog) = broker.backlogs.get_mut(&name) {
                let poll = backlog.poll(Rc::clone(&name.queue), now, &self.config);
                let packets = poll.packets.iter().chain(&poll.delayed);
                let bytes = packets.map(bytes::Bytes::len).sum();
                broker.begin(RequestKind::Poll(name), bytes, now);
                self.actions.push(Action::Poll(broker.id, poll));
            }
        }
    }
}
