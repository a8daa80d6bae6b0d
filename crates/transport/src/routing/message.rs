//! Outgoing messages and their batches.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::{BrokerId, OnFailure, RedisId, Room, SendState, Time, Tracking};
use crate::packet;

/// The ID in a request's packet, which the reply refers back to.
pub(crate) type CallId = uuid::Uuid;

const LARGE_BYTES: usize = 100_000;

/// An outgoing message. Its packet is the same on every broker, so retries don't re-encode it.
#[derive(Debug, Default)]
pub(crate) struct Message {
    pub(crate) key: Rc<str>,
    pub(crate) packet: Bytes,
    pub(crate) delay: Option<Box<Delay>>,
    /// Only set for rpc requests.
    pub(crate) call: Option<Box<Call>>,
    /// With `atLeastOnce`, a reply goes to its request's broker, where the client expects it. A
    /// rescheduled job goes to the broker that has its lease.
    pub(crate) preferred_broker: Option<BrokerId>,
    /// The ID of the queue that sent the message.
    pub(crate) sender: u32,
    /// The sequence number that identifies the message to its sender, or 0 if it's internal.
    pub(crate) seq: u64,
    /// Taken when the outcome is reported, so that the sender only hears of one.
    pub(crate) tracking: Cell<Tracking>,
    pub(crate) send: Cell<SendState>,
    pub(crate) on_failure: OnFailure,
    /// Whether this is neither an rpc request nor a reply, so no caller is waiting for it.
    pub(crate) is_job: bool,
    /// Whether the message can wait while every broker rejects it. See `Router::park`.
    pub(crate) may_be_parked: bool,
    /// For a reply or a rescheduled job, the ID of the lease that's held until it's safe.
    pub(crate) answers: Cell<Option<u64>>,
    /// Whether this is a reply that was stored on a different broker than its request.
    pub(crate) is_rerouted: Cell<bool>,
    /// Whether the message is no longer needed, because it was answered or cleared.
    pub(crate) is_obsolete: Cell<bool>,
    pub(crate) outbox_slot: Cell<Option<u64>>,
    pub(crate) room: RefCell<Room>,
}

impl Message {
    /// Whether the sender's `send()` is still waiting.
    pub(crate) fn is_awaited(&self) -> bool {
        self.send.get().is_waiting()
    }

    pub(crate) fn is_in_outbox(&self) -> bool {
        self.outbox_slot.get().is_some() || self.has_reservation()
    }

    /// Whether this is an `atLeastOnce` job that no broker has confirmed yet.
    pub(super) fn is_unconfirmed_job(&self) -> bool {
        !matches!(*self.room.borrow(), Room::NotNeeded)
    }

    pub(super) fn has_reservation(&self) -> bool {
        matches!(*self.room.borrow(), Room::Reserved(_))
    }

    /// Whether this is a job that the outbox can't keep, so its `send()` must not resolve yet.
    pub(crate) fn lacks_room(&self) -> bool {
        matches!(*self.room.borrow(), Room::Lacking) && !self.is_obsolete.get()
    }

    /// A job that lacks room can't wait for a broker, but can still go to one that works.
    pub(crate) fn may_be_redelivered(&self) -> bool {
        self.is_in_outbox() || self.lacks_room()
    }

    pub(crate) fn is_large(&self) -> bool {
        self.packet.len() > LARGE_BYTES
    }

    /// Whether this is a job that will replace a lease on its preferred broker.
    pub(super) fn is_rescheduled_job(&self) -> bool {
        self.is_job && self.answers.get().is_some()
    }

    /// Whether consumers may take the message at `time`. A message without a delay is always due.
    pub(super) fn is_due_by(&self, time: Time) -> bool {
        self.delay.as_ref().is_none_or(|delay| delay.due_at <= time)
    }

    /// Whether this is a request that's being kept in the outbox until its reply arrives.
    pub(crate) fn is_in_flight_call(&self) -> bool {
        self.call.is_some() && self.is_in_outbox()
    }

    pub(super) fn location(&self) -> Option<Location> {
        self.call.as_ref()?.location.get()
    }

    /// Whether the message shouldn't be written, because it's obsolete or its call timed out.
    pub(super) fn is_stale(&self, now: Time) -> bool {
        let deadline = self.call.as_ref().and_then(|call| call.deadline.get());
        self.is_obsolete.get() || deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Starts the call's timer, as rpc does once the sender is no longer waiting in `send()`.
    pub(crate) fn start_call_timer(&self, now: Time) {
        if let Some(call) = &self.call {
            call.deadline.set(call.timeout.map(|timeout| now + timeout));
        }
    }

    /// Creates the next copy of a request, with a higher redelivery marker. The copy takes over the
    /// outbox slot and the responsibility for reporting the outcome to the sender.
    pub(super) fn take_next_copy(&self, call: &Call) -> Self {
        let call = Call {
            location: Cell::new(None),
            ..call.clone()
        };
        Self {
            key: Rc::clone(&self.key),
            packet: packet::with_next_marker(&self.packet),
            delay: self.delay.clone(),
            call: Some(Box::new(call)),
            tracking: self.tracking.take().into(),
            send: self.send.take().unwritten().into(),
            answers: self.answers.take().into(),
            is_rerouted: Cell::new(false),
            is_obsolete: self.is_obsolete.clone(),
            outbox_slot: self.outbox_slot.take().into(),
            room: RefCell::default(),
            ..*self
        }
    }
}

/// The state of the rpc call that a request belongs to.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(super) id: CallId,
    /// `callTimeout`, plus the delay.
    timeout: Option<Duration>,
    deadline: Cell<Option<Time>>,
    /// `None` until a broker has confirmed this copy of the request.
    pub(super) location: Cell<Option<Location>>,
}

impl Call {
    pub(crate) fn new(id: CallId, timeout: Option<Duration>) -> Self {
        Self {
            id,
            timeout,
            deadline: Cell::new(None),
            location: Cell::new(None),
        }
    }
}

/// Where a call's request, lease and reply are stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    pub(super) redis: RedisId,
    pub(super) confirmed_at: Time,
    /// The earliest time that a drain could have moved them to another broker.
    pub(super) may_have_moved_since: Option<Time>,
}

#[derive(Clone, Debug)]
pub(crate) struct Delay {
    /// When the message is due, in Unix milliseconds.
    pub(crate) score: u64,
    /// The same moment on the router's clock.
    pub(crate) due_at: Time,
    pub(crate) timer_key: String,
}

/// Messages for one key, written with a single command. Delayed messages are never batched.
#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<Rc<Message>>,
    /// When the batch was created, or last rejected, lost or returned unsent.
    pub(super) since: Time,
    /// How many times in a row the batch was lost. Only `atLeastOnce` survives a loss.
    pub(super) losses: u32,
    /// The broker to try first, if the messages have no preference of their own.
    pub(super) preferred_broker: Option<BrokerId>,
    pub(super) rejected_by: Vec<BrokerId>,
    /// The last error reply.
    pub(super) rejection: Option<String>,
    pub(super) retry_at: Time,
    pub(super) backoff: Duration,
    /// Whether the next write bypasses `maxmemory`, because every broker was too full for it.
    pub(super) is_forced: bool,
    /// When these replies were first rejected by every broker.
    pub(super) stalled_at: Option<Time>,
    /// Fire-and-forget messages that timed out while this write was pending. If Redis rejects the
    /// write later, e.g. after a long failover, we know they weren't stored and can retry them.
    pub(super) timed_out: Vec<Rc<Message>>,
    /// When a replica first rejected this batch, which has been waiting for a primary ever since.
    pub(super) awaits_primary_since: Option<Time>,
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
        self.messages
            .iter()
            .map(|message| message.packet.len())
            .sum()
    }

    pub(super) fn extract(&mut self, matches: impl Fn(&Message) -> bool) -> Vec<Rc<Message>> {
        Vec::from_iter(self.messages.extract_if(.., |message| matches(message)))
    }
}
