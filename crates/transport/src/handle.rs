//! The side of a transport that its user sees, and the thread that all transports of a process share.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, mpsc as sync_mpsc};
use std::time::Duration;

use imqueue_udp_net::{Waker, spawn_without_signals};
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};

use crate::mailbox::{Mail, Mailbox};
use crate::{Command, Event, Outgoing, Request, Settings, Stats, worker};

/// Above so many bytes that wait for their first write, senders should wait.
const MAX_UNSENT_BYTES: usize = 16_000_000;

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
        self.0.end_turn();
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

type Job = (Settings, Arc<Mailbox>);

/// The thread starts with the first transport. Without one, it sleeps.
fn run_on_thread(job: Job) -> io::Result<()> {
    static JOBS: Mutex<Option<mpsc::UnboundedSender<Job>>> = Mutex::new(None);

    let mut jobs = JOBS.lock().unwrap_or_else(PoisonError::into_inner);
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
