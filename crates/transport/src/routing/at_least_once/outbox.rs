//! The outbox holds copies of messages that may have to be redelivered.
//!
//! Large copies are evicted first, so that a few of them can't push out thousands of small calls.
//! Unconfirmed jobs are never evicted, and are counted separately (`allowance.rs`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use super::allowance::{Allowance, Room, cost};
use crate::routing::{CallId, Message};

/// Outbox counters, documented in index.d.ts.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "see above")]
pub struct OutboxStats {
    pub messages: usize,
    pub bytes: usize,
    pub evicted: u64,
    pub refused: u64,
    pub redelivered: u64,
}

#[derive(Debug, Default)]
pub(in crate::routing) struct Outbox {
    pub(super) allowance: Arc<Allowance>,
    /// The copies, keyed by a slot number that increases with each new one.
    messages: BTreeMap<u64, Rc<Message>>,
    next_slot: u64,
    large_slots: BTreeSet<u64>,
    /// The slot of each rpc request.
    calls: HashMap<CallId, u64>,
    /// The confirmed requests and rerouted replies that have left the outbox since the last tick. A
    /// sender or a lease is waiting for them to complete.
    completed: Vec<Rc<Message>>,
    /// `messages` and `bytes` only count the copies.
    pub(in crate::routing) stats: OutboxStats,
}

impl Outbox {
    pub(in crate::routing) fn new(allowance: Arc<Allowance>) -> Self {
        Self {
            allowance,
            ..Self::default()
        }
    }

    /// Returns the counters for copies and unconfirmed jobs together.
    pub(in crate::routing) fn total_stats(&self) -> OutboxStats {
        let (jobs, bytes) = self.allowance.usage();
        OutboxStats {
            messages: self.stats.messages + jobs,
            bytes: self.stats.bytes + bytes,
            ..self.stats
        }
    }

    /// Keeps a copy of a new message, unless it's a job. Those count against the allowance instead.
    pub(in crate::routing) fn on_sent(&mut self, message: &Rc<Message>, limit: usize) {
        if !message.is_unconfirmed_job() {
            self.add(message, limit);
        }
    }

    /// Turns a job into an ordinary copy when it's first confirmed.
    pub(in crate::routing) fn on_confirmed(&mut self, message: &Rc<Message>, limit: usize) {
        if !matches!(message.room.take(), Room::NotNeeded) && !message.is_obsolete.get() {
            self.add(message, limit);
        }
    }

    pub(in crate::routing) fn add(&mut self, message: &Rc<Message>, limit: usize) {
        let bytes = cost(&message.packet);
        self.next_slot += 1;
        message.outbox_slot.set(Some(self.next_slot));
        self.messages.insert(self.next_slot, Rc::clone(message));
        if let Some(call) = &message.call {
            self.calls.insert(call.id, self.next_slot);
        }
        self.stats.messages += 1;
        self.stats.bytes += bytes;
        if message.is_large() {
            self.large_slots.insert(self.next_slot);
        }
        while self.stats.bytes > limit {
            let slot = match self.large_slots.first() {
                _ if bytes > limit => Some(&self.next_slot),
                Some(oldest_large) => Some(oldest_large),
                None => self.messages.keys().next(),
            };
            let Some(victim) = slot.and_then(|slot| self.messages.get(slot)).cloned() else {
                return;
            };
            // Once a reply is evicted, we can't tell when the client takes it. Clear the flag so
            // that it isn't reported as complete, and its request's lease is held until it times
            // out.
            victim.is_rerouted.set(false);
            self.remove(&victim);
            self.stats.evicted += 1;
        }
    }

    pub(in crate::routing) fn remove(&mut self, message: &Message) {
        if message.has_reservation() {
            message.room.take();
        }
        let slot = message.outbox_slot.take();
        let Some((slot, message)) = slot.and_then(|slot| self.messages.remove_entry(&slot)) else {
            return;
        };
        self.stats.messages -= 1;
        self.stats.bytes -= cost(&message.packet);
        self.large_slots.remove(&slot);
        if let Some(call) = &message.call {
            self.calls.remove(&call.id);
        }
        if message.location().is_some() || message.is_rerouted.get() {
            self.completed.push(message);
        }
    }

    /// Returns the message to redeliver. For an rpc request, that's a copy with a higher marker.
    pub(in crate::routing) fn next_copy(&mut self, message: Rc<Message>) -> Rc<Message> {
        let Some(call) = &message.call else {
            return message;
        };
        let Some(slot) = message.outbox_slot.get() else {
            return message;
        };
        let copy = Rc::new(message.take_next_copy(call));
        self.messages.insert(slot, Rc::clone(&copy));
        copy
    }

    pub(in crate::routing) fn request(&self, call: CallId) -> Option<Rc<Message>> {
        self.messages.get(self.calls.get(&call)?).cloned()
    }

    pub(in crate::routing) fn messages(&self) -> impl Iterator<Item = &Rc<Message>> {
        self.messages.values()
    }

    /// Returns the requests for in-flight calls, oldest first.
    pub(in crate::routing) fn requests(&self) -> impl Iterator<Item = &Rc<Message>> {
        let requests = self.messages().filter(|message| message.call.is_some());
        // Stop after the last request, since a service's outbox can be full of replies.
        requests.take(self.calls.len())
    }

    pub(in crate::routing) fn take_completed(&mut self) -> Vec<Rc<Message>> {
        mem::take(&mut self.completed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rerouted_reply_completes_when_consumed_but_not_when_evicted() {
        let mut outbox = Outbox::default();
        let [evicted, taken] = [1, 2].map(|seq| {
            Rc::new(Message {
                seq,
                is_rerouted: true.into(),
                ..Message::default()
            })
        });
        outbox.add(&evicted, cost(b""));
        outbox.add(&taken, cost(b""));
        outbox.remove(&taken);
        let completed = Vec::from_iter(outbox.take_completed().iter().map(|reply| reply.seq));
        assert_eq!(completed, [2]);
    }
}
