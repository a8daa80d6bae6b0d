//! Messages, and the batches in which they are written.

use std::cell::Cell;
use std::mem;
use std::rc::Rc;

use bytes::Bytes;

use super::{BrokerId, Time};

/// A packet for a queue. It is the same on any broker, and so is the id of its call.
#[derive(Debug, Default)]
pub(crate) struct Message {
    pub(crate) key: Rc<str>,
    pub(crate) packet: Bytes,
    pub(crate) delay: Option<Box<Delay>>,
    /// The id of the queue that sent it.
    pub(crate) sender: u32,
    /// The sender's name for it. A later message has a higher one, and those of the transport itself have 0.
    pub(crate) ticket: u64,
    /// Whether the sender still wants to learn its outcome.
    pub(crate) is_tracked: Cell<bool>,
    /// The id of the message whose lease waits for this reply.
    pub(crate) answers: Cell<Option<u64>>,
    /// Whether the sender waits until it is first written.
    pub(crate) is_awaited: Cell<bool>,
    /// Its place in the outbox, while it has one.
    pub(crate) outbox_slot: Cell<Option<u64>>,
}

impl Message {
    pub(super) fn is_kept(&self) -> bool {
        self.outbox_slot.get().is_some()
    }

    pub(super) fn is_due_by(&self, time: Time) -> bool {
        self.delay.as_ref().is_none_or(|it| it.due_at <= time)
    }
}

#[derive(Debug)]
pub(crate) struct Delay {
    /// When the message is due, in ms since 1970.
    pub(crate) score: u64,
    /// The same on our clock.
    pub(crate) due_at: Time,
    pub(crate) timer_key: String,
}

/// Messages for one key that are written by one command. A delayed message is alone in its batch.
#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<Rc<Message>>,
    /// When it was sent, refused or lost.
    pub(super) since: Time,
    /// How often in a row it was lost. Only a message in the outbox survives that.
    pub(super) losses: u32,
    pub(super) refused_by: Vec<BrokerId>,
    /// The last error reply.
    pub(super) refusal: Option<String>,
    pub(super) retry_at: Time,
    /// Whether all brokers were too full for these replies.
    pub(super) is_forced: bool,
    /// Since when these replies wait for a broker that takes them.
    pub(super) stalled_at: Option<Time>,
}

impl Batch {
    pub(super) fn of(messages: Vec<Rc<Message>>, since: Time) -> Self {
        Self {
            messages,
            since,
            ..Self::default()
        }
    }

    pub(super) fn key(&self) -> &Rc<str> {
        &self.messages[0].key
    }

    pub(super) fn bytes(&self) -> usize {
        self.messages.iter().map(|it| it.packet.len()).sum()
    }

    /// Takes out the messages that match.
    pub(super) fn extract(&mut self, matches: impl Fn(&Message) -> bool) -> Vec<Rc<Message>> {
        let matching;
        (matching, self.messages) = mem::take(&mut self.messages)
            .into_iter()
            .partition(|it| matches(it));
        matching
    }
}
