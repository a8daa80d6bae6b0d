//! The side of a transport that its user sees, and the thread that all transports of a process share.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc as sync_mpsc};
use std::time::Duration;
use std::{fmt, io, mem};

use imqueue_udp_net::{Waker, spawn_without_signals};
use tokio::sync::{Notify, mpsc};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

use crate::{Command, Event, Outgoing, Request, Settings, Stats, worker};

/// Above so many bytes that wait for their first write, senders should wait.
const MAX_UNSENT_BYTES: usize = 16_000_000;

/// If a turn of the user's event loop takes longer, the thread goes ahead with what it has.
const TURN_TIMEOUT: Duration = Duration::from_millis(1);

/// How long a transport that is dropped may flush.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the user waits for an answer of the thread, beyond the time that the work may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The connections to a fleet, with one login. If it is dropped, it shuts down in the background.
#[derive(Debug)]
pub struct Transport(Arc<Mailbox>);

impl Transport {
    /// Starts without any broker. `waker` is called on another thread when there are events.
    ///
    /// # Errors
    ///
    /// The system refused a thread, or its event loop.
    pub fn start(settings: Settings, waker: Waker) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::new(waker));
        run_on_thread((settings, Arc::clone(&mailbox)))?;
        Ok(Self(mailbox))
    }

    /// Hands a message to the thread. It is written at [`end_turn`](Self::end_turn), or after about 1 ms.
    ///
    /// Returns true if no broker is usable, or too much is unsent. The message is still taken, but its
    /// sender should wait for [`Event::Accepted`] or [`Event::Failed`].
    pub fn send(&self, message: Outgoing) -> bool {
        let unsent = self.0.unsent_bytes.fetch_add(message.packet.len(), Relaxed);
        let is_awaited = unsent > MAX_UNSENT_BYTES || !self.is_available();
        self.0.post(
            Mail::Send {
                message,
                is_awaited,
            },
            false,
        );
        is_awaited
    }

    /// Hands a command to the thread. Only [`Command::Release`] waits for the end of the turn.
    pub fn command(&self, command: Command) {
        let ends_turn = !matches!(command, Command::Release { .. });
        self.0.post(Mail::Command(command), ends_turn);
    }

    /// The user has nothing more to send for now.
    pub fn end_turn(&self) {
        if mem::take(&mut lock(&self.0.incoming).is_turn_open) {
            self.0.has_mail.notify_one();
        }
    }

    /// Whether a message would be written now.
    pub fn is_available(&self) -> bool {
        self.0.is_available.load(Relaxed)
    }

    /// The events since the last call, oldest first.
    pub fn take_events(&self) -> Vec<Event> {
        self.0.take_events()
    }

    /// Asks the thread, and blocks until it answers.
    pub fn stats(&self) -> Stats {
        let (sender, receiver) = sync_mpsc::channel();
        self.0.post(Mail::Stats(sender), true);
        receiver.recv_timeout(ANSWER_TIMEOUT).unwrap_or_default()
    }

    /// Why it cannot write to a broker, or cannot read one of its queues. It blocks until the thread answers.
    pub fn obstacle(&self) -> Option<String> {
        let (sender, receiver) = sync_mpsc::channel();
        self.0.post(Mail::Obstacle(sender), true);
        receiver
            .recv_timeout(ANSWER_TIMEOUT)
            .unwrap_or_else(|_| Some("the transport does not answer".to_owned()))
    }

    /// Like [`Request::Shutdown`], but it blocks. For a process that exits.
    pub fn shut_down_now(&self, limit: Duration) {
        let (sender, receiver) = sync_mpsc::channel();
        self.0.post(Mail::Watch(sender), false);
        self.command(Command::Request(0, Request::Shutdown(limit)));
        receiver.recv_timeout(limit + ANSWER_TIMEOUT).ok();
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.0.post(Mail::End(DROP_TIMEOUT), true);
    }
}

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

    fn post(&self, mail: Mail, ends_turn: bool) {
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

type Job = (Settings, Arc<Mailbox>);

/// The thread starts with the first transport. Without one, it sleeps.
fn run_on_thread(job: Job) -> io::Result<()> {
    static JOBS: Mutex<Option<mpsc::UnboundedSender<Job>>> = Mutex::new(None);

    let mut jobs = lock(&JOBS);
    let sender = match &mut *jobs {
        Some(sender) => sender,
        None => jobs.insert(start_thread()?),
    };
    sender.send(job).or(Err(io::Error::other(
        "the thread of the transport has ended",
    )))
}

fn start_thread() -> io::Result<mpsc::UnboundedSender<Job>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("imq-lookup")
        .max_blocking_threads(4)
        .build()?;
    let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
    spawn_without_signals("imq-transport", move || {
        LocalSet::new().block_on(&runtime, async {
            while let Some((settings, mailbox)) = jobs.recv().await {
                spawn_local(worker::run(settings, mailbox));
            }
        });
    })?;
    Ok(sender)
}
