//! How commands and events cross between the user's thread and that of the transport.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc as sync_mpsc};
use std::time::Duration;
use std::{fmt, mem, vec};

use imqueue_udp_net::Waker;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::leases::LeaseId;
use crate::recent::Recent;
use crate::routing::CallId;
use crate::{BrokerAddress, Command, Event, Outgoing, Stats};

/// If a turn of the user's event loop takes longer, the thread goes ahead with what it has.
const TURN_TIMEOUT: Duration = Duration::from_millis(1);

/// A flood of events must leave the user's event loop time for other work.
const MAX_EVENTS_IN_TURN: usize = 500;

/// From the user to the thread.
#[derive(Debug)]
pub(crate) enum Mail {
    Send {
        message: Outgoing,
        is_awaited: bool,
    },
    Command(Command),
    /// The event loop has claimed this message.
    Started(LeaseId),
    /// The event loop has the reply to this call.
    Answered(CallId),
    Stats(sync_mpsc::Sender<Stats>),
    Obstacle(sync_mpsc::Sender<Option<String>>),
    /// From a task: a name has left this Redis, which has this `run_id`. It is read until it is empty.
    Abandoned(BrokerAddress, Option<String>),
    /// It is dropped when the next shutdown is done.
    Watch(sync_mpsc::Sender<()>),
    /// Flushes for at most this time, and closes all connections.
    End(Duration),
}

#[derive(Default)]
struct Incoming {
    mail: Vec<Mail>,
    /// Whether the thread has been woken for this mail.
    is_announced: bool,
    is_turn_open: bool,
    is_closed: bool,
}

#[derive(Default)]
struct Outbound {
    events: VecDeque<Event>,
    confirmed: Vec<u64>,
    published_bytes: usize,
}

/// What the two threads share.
pub(crate) struct Mailbox {
    incoming: Mutex<Incoming>,
    has_mail: Notify,
    outbound: Mutex<Outbound>,
    /// By batch: the messages that the event loop may still start. Either thread can take a message out, but
    /// only one does. So no message is both started and requeued.
    offers: Mutex<HashMap<u64, vec::IntoIter<LeaseId>>>,
    answered_calls: Mutex<Recent<CallId, ()>>,
    waker: Waker,
    pub(crate) unsent_bytes: AtomicUsize,
    pub(crate) is_available: AtomicBool,
    /// Whether any broker has ever worked.
    pub(crate) has_connected: AtomicBool,
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

impl Mailbox {
    pub(crate) fn new(waker: Waker) -> Self {
        Self {
            incoming: Mutex::default(),
            has_mail: Notify::new(),
            outbound: Mutex::default(),
            offers: Mutex::default(),
            answered_calls: Mutex::default(),
            waker,
            unsent_bytes: AtomicUsize::new(0),
            is_available: AtomicBool::new(false),
            has_connected: AtomicBool::new(false),
        }
    }

    pub(crate) fn post(&self, mail: Mail, ends_turn: bool) {
        let mut incoming = lock(&self.incoming);
        if incoming.is_closed {
            return;
        }
        let is_first = !mem::replace(&mut incoming.is_announced, true);
        incoming.mail.push(mail);
        incoming.is_turn_open = !ends_turn && (is_first || incoming.is_turn_open);
        drop(incoming);
        if is_first || ends_turn {
            self.has_mail.notify_one();
        }
    }

    /// For mail that is not worth waking the thread. It goes with the next mail, or with [`remind`](Self::remind).
    pub(crate) fn post_quietly(&self, mail: Mail) {
        let mut incoming = lock(&self.incoming);
        if !incoming.is_closed {
            incoming.mail.push(mail);
        }
    }

    pub(crate) fn end_turn(&self) {
        if mem::take(&mut lock(&self.incoming).is_turn_open) {
            self.has_mail.notify_one();
        }
    }

    /// Waits for the mail of one turn. If no batch is expected, it does not wait for the end of the turn.
    pub(crate) async fn receive(&self, expects_batch: bool) -> Vec<Mail> {
        self.has_mail.notified().await;
        if expects_batch && lock(&self.incoming).is_turn_open {
            timeout(TURN_TIMEOUT, self.has_mail.notified()).await.ok();
        }
        mem::take(&mut *lock(&self.incoming)).mail
    }

    pub(crate) fn close(&self) {
        *lock(&self.incoming) = Incoming {
            is_closed: true,
            ..Incoming::default()
        };
    }

    pub(crate) fn emit(&self, event: Event) {
        let mut outbound = lock(&self.outbound);
        outbound.published_bytes += published_bytes(&event);
        outbound.events.push_back(event);
        drop(outbound);
        (self.waker)();
    }

    /// The oldest events, and whether more are left.
    pub(crate) fn take_events(&self) -> (Vec<Event>, bool) {
        let mut outbound = lock(&self.outbound);
        let confirmed = mem::take(&mut outbound.confirmed);
        let mut events =
            Vec::from_iter((!confirmed.is_empty()).then_some(Event::Confirmed(confirmed)));
        let count = outbound.events.len().min(MAX_EVENTS_IN_TURN);
        events.extend(outbound.events.drain(..count));
        outbound.published_bytes -= events.iter().map(published_bytes).sum::<usize>();
        let has_more = !outbound.events.is_empty();
        if !has_more {
            outbound.events.shrink_to(MAX_EVENTS_IN_TURN);
        }
        (events, has_more)
    }

    /// Confirmations are not urgent. They go with the next event, or with [`remind`](Self::remind).
    pub(crate) fn confirm(&self, tickets: impl Iterator<Item = u64>) {
        lock(&self.outbound).confirmed.extend(tickets);
    }

    /// Wakes either thread for what was not urgent.
    pub(crate) fn remind(&self) {
        if !lock(&self.incoming).mail.is_empty() {
            self.has_mail.notify_one();
        }
        if !lock(&self.outbound).confirmed.is_empty() {
            (self.waker)();
        }
    }

    /// The bytes of the published events that the user has not taken.
    pub(crate) fn published_bytes(&self) -> usize {
        lock(&self.outbound).published_bytes
    }

    /// From now on, the event loop may start these messages.
    pub(crate) fn offer(&self, batch: u64, messages: Vec<LeaseId>) {
        lock(&self.offers).insert(batch, messages.into_iter());
    }

    /// The event loop claims the next message of a batch.
    pub(crate) fn start_next(&self, batch: u64) -> Option<LeaseId> {
        let message = lock(&self.offers).get_mut(&batch)?.next()?;
        self.post_quietly(Mail::Started(message));
        Some(message)
    }

    /// Returns whether this is the first reply to the call.
    pub(crate) fn claim_reply(&self, call: CallId) -> bool {
        let mut answered = lock(&self.answered_calls);
        let is_first = answered.get(&call).is_none();
        if is_first {
            answered.insert(call, ());
            self.post_quietly(Mail::Answered(call));
        }
        is_first
    }

    /// Ends an offer. Returns how many of its messages, counted from the last, were not started.
    pub(crate) fn withdraw(&self, batch: u64) -> usize {
        lock(&self.offers)
            .remove(&batch)
            .map_or(0, |rest| rest.len())
    }
}

fn published_bytes(event: &Event) -> usize {
    match event {
        Event::Published(_, payload) => size_of::<Event>() + payload.len(),
        _ => 0,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
