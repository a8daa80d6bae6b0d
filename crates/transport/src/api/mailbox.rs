//! Passes input and notifications between the user's thread and the transport thread.
//!
//! Waking a thread costs more than sending a message, so input accumulates for one *turn* of the
//! user's event loop and the transport thread takes it all together. That's how messages sent in
//! the same turn end up in one batch.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc as sync_mpsc};
use std::time::Duration;
use std::{fmt, mem, vec};

use bytes::Bytes;
use imqueue_common::Waker;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::api::notifications::NotificationQueue;
use crate::leases::LeaseId;
use crate::recent_map::RecentMap;
use crate::routing::{Allowance, CallId, Room};
use crate::{BrokerAddress, Command, Notification, Outgoing, Stats};

/// How long the transport thread waits for a turn to end before taking the input it has so far.
const TURN_TIMEOUT: Duration = Duration::from_millis(1);

/// Work for the transport thread. Nearly all of it comes from the user.
#[derive(Debug)]
pub(crate) enum Input {
    Send {
        message: Outgoing,
        /// Whether the sender is held back, because the message can't be written right away.
        is_blocked: bool,
        room: Room,
    },
    Command(Command),
    /// The event loop claimed this message.
    Started(LeaseId),
    /// The event loop received the reply to this call.
    Answered(CallId),
    Stats(sync_mpsc::Sender<Stats>),
    NotReadyReason(sync_mpsc::Sender<Option<String>>),
    /// Sent by a task when a DNS name no longer resolves to the Redis with this address and
    /// `run_id`. We keep reading from that Redis until its queues are empty.
    DnsChanged(BrokerAddress, Option<String>),
    /// The user is blocked on this channel. Dropping the sender after the next shutdown releases
    /// it.
    ShutdownWaiter(sync_mpsc::Sender<()>),
    /// The user dropped the transport, which has this long to shut down and close its connections.
    Dropped(Duration),
}

#[derive(Default)]
struct ToTransport {
    inputs: Vec<Input>,
    /// Whether the transport thread was already woken for this input.
    is_notified: bool,
    is_turn_open: bool,
    is_closed: bool,
}

#[derive(Default)]
struct ToEventLoop {
    notifications: NotificationQueue,
    confirmed: Vec<u64>,
}

/// State shared by the two threads.
pub(crate) struct Mailbox {
    to_transport: Mutex<ToTransport>,
    has_input: Notify,
    to_event_loop: Mutex<ToEventLoop>,
    /// The messages that the event loop may still start, by batch. It removes each one as it starts
    /// it, and the transport removes the rest to requeue them. The lock ensures that no message is
    /// both started and requeued.
    offers: Mutex<HashMap<u64, Offer>>,
    /// Recently answered calls, so that a duplicate reply can be dropped.
    answered_calls: Mutex<RecentMap<CallId, ()>>,
    waker: Waker,
    /// The total size of the messages waiting for their first write.
    pub(crate) unsent_bytes: AtomicUsize,
    pub(crate) is_available: AtomicBool,
    pub(crate) allowance: Arc<Allowance>,
    /// Whether any broker has ever worked.
    pub(crate) has_connected: AtomicBool,
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

impl Mailbox {
    pub(crate) fn new(waker: Waker, outbox_bytes: Option<usize>) -> Self {
        Self {
            to_transport: Mutex::default(),
            has_input: Notify::new(),
            to_event_loop: Mutex::default(),
            offers: Mutex::default(),
            answered_calls: Mutex::default(),
            waker,
            unsent_bytes: AtomicUsize::new(0),
            is_available: AtomicBool::new(false),
            allowance: Allowance::new(outbox_bytes),
            has_connected: AtomicBool::new(false),
        }
    }

    /// Queues input. A turn's first input wakes the transport thread, which then waits for the
    /// rest.
    pub(crate) fn post(&self, input: Input, ends_turn: bool) {
        let mut to_transport = lock(&self.to_transport);
        if to_transport.is_closed {
            return;
        }
        let is_first = !mem::replace(&mut to_transport.is_notified, true);
        to_transport.inputs.push(input);
        to_transport.is_turn_open = !ends_turn && (is_first || to_transport.is_turn_open);
        drop(to_transport);
        if is_first || ends_turn {
            self.has_input.notify_one();
        }
    }

    /// Queues input without waking the transport thread. It's picked up with the next input, or
    /// after [`wake_if_pending`](Self::wake_if_pending).
    pub(crate) fn post_quietly(&self, input: Input) {
        let mut to_transport = lock(&self.to_transport);
        if !to_transport.is_closed {
            to_transport.inputs.push(input);
        }
    }

    pub(crate) fn end_turn(&self) {
        if mem::take(&mut lock(&self.to_transport).is_turn_open) {
            self.has_input.notify_one();
        }
    }

    /// Waits for one turn's input. Unless `expects_batch` is set, this returns as soon as there's
    /// any, so that a lone call isn't delayed.
    pub(crate) async fn receive(&self, expects_batch: bool) -> Vec<Input> {
        self.has_input.notified().await;
        if expects_batch && lock(&self.to_transport).is_turn_open {
            timeout(TURN_TIMEOUT, self.has_input.notified()).await.ok();
        }
        mem::take(&mut *lock(&self.to_transport)).inputs
    }

    pub(crate) fn close(&self) {
        *lock(&self.to_transport) = ToTransport {
            is_closed: true,
            ..ToTransport::default()
        };
    }

    pub(crate) fn emit(&self, notification: Notification) {
        lock(&self.to_event_loop).notifications.push(notification);
        (self.waker)();
    }

    /// Returns the next batch of notifications, and whether there are more.
    pub(crate) fn take_notifications(&self) -> (Vec<Notification>, bool) {
        let mut to_event_loop = lock(&self.to_event_loop);
        let confirmed = mem::take(&mut to_event_loop.confirmed);
        let mut notifications =
            Vec::from_iter((!confirmed.is_empty()).then_some(Notification::Confirmed(confirmed)));
        let has_more = to_event_loop.notifications.take_batch(&mut notifications);
        (notifications, has_more)
    }

    /// Queues events, each with its receiver.
    pub(crate) fn emit_events(&self, events: impl Iterator<Item = (u32, Bytes)>) {
        let mut to_event_loop = lock(&self.to_event_loop);
        events.for_each(|(id, event)| to_event_loop.notifications.push_event(id, event));
        drop(to_event_loop);
        (self.waker)();
    }

    pub(crate) fn take_events(&self, limit: usize) -> Vec<(u32, Bytes)> {
        lock(&self.to_event_loop).notifications.take_events(limit)
    }

    /// Whether replies or published events are waiting for this receiver.
    pub(crate) fn has_deliveries(&self, receiver: u32) -> bool {
        lock(&self.to_event_loop)
            .notifications
            .has_deliveries(receiver)
    }

    /// Queues confirmations, and only wakes the user if `is_eager` is set. Otherwise, they're picked
    /// up with the next notification, or after [`wake_if_pending`](Self::wake_if_pending).
    pub(crate) fn confirm(&self, seqs: impl Iterator<Item = u64>, is_eager: bool) {
        lock(&self.to_event_loop).confirmed.extend(seqs);
        if is_eager {
            (self.waker)();
        }
    }

    /// Wakes either thread if input or confirmations were quietly queued for it. Called every tick.
    pub(crate) fn wake_if_pending(&self) {
        if !lock(&self.to_transport).inputs.is_empty() {
            self.has_input.notify_one();
        }
        if !lock(&self.to_event_loop).confirmed.is_empty() {
            (self.waker)();
        }
    }

    /// The total size of the published events that the user hasn't taken yet.
    pub(crate) fn event_bytes(&self) -> usize {
        lock(&self.to_event_loop).notifications.event_bytes
    }

    /// The total size of the rpc replies that the user hasn't taken yet.
    pub(crate) fn reply_bytes(&self) -> usize {
        lock(&self.to_event_loop).notifications.reply_bytes
    }

    /// Allows the event loop to start these messages, but only if it has started all of the
    /// `previous` batch. Otherwise, they would overtake the ones that get requeued.
    pub(crate) fn offer(&self, batch: u64, messages: Vec<LeaseId>, previous: Option<u64>) {
        let messages = messages.into_iter();
        lock(&self.offers).insert(batch, Offer { messages, previous });
    }

    /// Claims a batch's next message for the event loop.
    pub(crate) fn start_next(&self, batch: u64) -> Option<LeaseId> {
        let mut offers = lock(&self.offers);
        let previous = offers.get(&batch)?.previous;
        if previous.is_some_and(|previous| offers.get(&previous).is_some_and(Offer::has_more)) {
            return None;
        }
        let message = offers.get_mut(&batch)?.messages.next()?;
        drop(offers);
        self.post_quietly(Input::Started(message));
        Some(message)
    }

    /// Returns the messages in a batch that have yet to start.
    pub(crate) fn unstarted(&self, batch: u64) -> Vec<LeaseId> {
        let offers = lock(&self.offers);
        let offer = offers.get(&batch);
        offer.map_or_else(Vec::new, |offer| offer.messages.as_slice().to_vec())
    }

    /// Returns whether this is the first reply to the call.
    pub(crate) fn claim_reply(&self, call: CallId) -> bool {
        let mut answered = lock(&self.answered_calls);
        let is_first = answered.get(&call).is_none();
        if is_first {
            answered.insert(call, ());
            self.post_quietly(Input::Answered(call));
        }
        is_first
    }

    /// Withdraws a batch, and returns how many of its messages never started. Those are always the
    /// last ones in the batch.
    pub(crate) fn withdraw(&self, batch: u64) -> usize {
        lock(&self.offers)
            .remove(&batch)
            .map_or(0, |offer| offer.messages.len())
    }
}

struct Offer {
    messages: vec::IntoIter<LeaseId>,
    previous: Option<u64>,
}

impl Offer {
    fn has_more(&self) -> bool {
        self.messages.len() > 0
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
