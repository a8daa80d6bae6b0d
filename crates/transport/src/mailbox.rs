//! How commands and events cross between the user's thread and that of the transport.

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc as sync_mpsc};
use std::time::Duration;
use std::{fmt, mem};

use imqueue_udp_net::Waker;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::{BrokerAddress, Command, Event, Outgoing, Stats};

/// If a turn of the user's event loop takes longer, the thread goes ahead with what it has.
const TURN_TIMEOUT: Duration = Duration::from_millis(1);

/// From the user to the thread.
#[derive(Debug)]
pub(crate) enum Mail {
    Send {
        message: Outgoing,
        is_awaited: bool,
    },
    Command(Command),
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
    is_turn_open: bool,
    is_closed: bool,
}

#[derive(Default)]
struct Outbound {
    events: Vec<Event>,
    confirmed: Vec<u64>,
    published_bytes: usize,
}

/// What the two threads share.
pub(crate) struct Mailbox {
    incoming: Mutex<Incoming>,
    has_mail: Notify,
    outbound: Mutex<Outbound>,
    waker: Waker,
    pub(crate) unsent_bytes: AtomicUsize,
    pub(crate) is_available: AtomicBool,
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
            waker,
            unsent_bytes: AtomicUsize::new(0),
            is_available: AtomicBool::new(false),
        }
    }

    pub(crate) fn post(&self, mail: Mail, ends_turn: bool) {
        let mut incoming = lock(&self.incoming);
        if incoming.is_closed {
            return;
        }
        let is_first = incoming.mail.is_empty();
        incoming.mail.push(mail);
        incoming.is_turn_open = !ends_turn && (is_first || incoming.is_turn_open);
        drop(incoming);
        if is_first || ends_turn {
            self.has_mail.notify_one();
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
        if let Event::Published(_, payload) = &event {
            outbound.published_bytes += size_of::<Event>() + payload.len();
        }
        outbound.events.push(event);
        drop(outbound);
        (self.waker)();
    }

    pub(crate) fn take_events(&self) -> Vec<Event> {
        let Outbound {
            mut events,
            confirmed,
            ..
        } = mem::take(&mut *lock(&self.outbound));
        // Any other event may run code of the user, which may end the process. It has to have the batches then.
        events.sort_by_key(|it| !matches!(it, Event::Messages { .. }));
        if !confirmed.is_empty() {
            events.insert(0, Event::Confirmed(confirmed));
        }
        events
    }

    /// Confirmations are not urgent. They go with the next event, or with [`remind`](Self::remind).
    pub(crate) fn confirm(&self, tickets: impl Iterator<Item = u64>) {
        lock(&self.outbound).confirmed.extend(tickets);
    }

    pub(crate) fn remind(&self) {
        if !lock(&self.outbound).confirmed.is_empty() {
            (self.waker)();
        }
    }

    /// The bytes of the published events that the user has not taken.
    pub(crate) fn published_bytes(&self) -> usize {
        lock(&self.outbound).published_bytes
    }

    /// Withdraws the batches that the user has not taken, and returns their ids.
    pub(crate) fn withdraw_batches(&self) -> Vec<u64> {
        let mut ids = Vec::new();
        lock(&self.outbound).events.retain(|event| {
            let Event::Messages { batch, .. } = event else {
                return true;
            };
            ids.push(*batch);
            false
        });
        ids
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
