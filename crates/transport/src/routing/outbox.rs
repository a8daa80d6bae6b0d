//! Counts the messages that are kept for redelivery. Above its limit, it forgets the oldest.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::Message;

/// What a message needs beside its packet, in bytes.
const OVERHEAD: usize = 800;

/// The counters of an outbox. index.d.ts explains them.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "see above")]
pub struct OutboxStats {
    pub messages: usize,
    pub bytes: usize,
    pub forgotten: u64,
    pub redelivered: u64,
}

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// By slot, which is their order.
    messages: BTreeMap<u64, Rc<Message>>,
    next_slot: u64,
    pub(super) stats: OutboxStats,
}

impl Outbox {
    pub(super) fn add(&mut self, message: &Rc<Message>, limit: usize) {
        let bytes = OVERHEAD + message.packet.len();
        if bytes > limit {
            self.stats.forgotten += 1;
            return;
        }
        while self.stats.bytes + bytes > limit
            && let Some(oldest) = self.messages.values().next().cloned()
        {
            self.remove(&oldest);
            self.stats.forgotten += 1;
        }
        self.next_slot += 1;
        message.outbox_slot.set(Some(self.next_slot));
        self.messages.insert(self.next_slot, Rc::clone(message));
        self.stats.messages += 1;
        self.stats.bytes += bytes;
    }

    pub(super) fn remove(&mut self, message: &Message) {
        if let Some(slot) = message.outbox_slot.take() {
            self.messages.remove(&slot);
            self.stats.messages -= 1;
            self.stats.bytes -= OVERHEAD + message.packet.len();
        }
    }
}
