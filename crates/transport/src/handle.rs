//! The side of a transport that its user sees.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::Duration;

use imqueue_udp_net::Waker;

use crate::mailbox::{Mail, Mailbox};
use crate::routing::CallId;
use crate::{Command, Event, Outgoing, Request, Settings, Stats, system, worker};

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
        let shared = Arc::clone(&mailbox);
        system::spawn_on_thread(move || worker::run(settings, shared))?;
        Ok(Self(mailbox))
    }

    /// Hands a message to the thread. It is written at [`end_turn`](Self::end_turn), or after about 1 ms.
    ///
    /// Returns true if no broker is usable, or too much is unsent. The message is still taken, but its
    /// sender should wait for [`Event::Accepted`] or [`Event::Failed`].
    ///
    /// A call with a timeout waits only for the very first broker. rpc starts its timer when `send()` resolves,
    /// so each further wait would be added to the timeout.
    pub fn send(&self, message: Outgoing) -> bool {
        let unsent = self.0.unsent_bytes.fetch_add(message.packet.len(), Relaxed);
        let is_blocked = unsent > MAX_UNSENT_BYTES || !self.is_available();
        let has_timeout = message.call.is_some_and(|call| call.timeout.is_some());
        let is_awaited = is_blocked && !(has_timeout && self.0.has_connected.load(Relaxed));
        self.0.post(
            Mail::Send {
                message,
                is_awaited,
            },
            false,
        );
        is_awaited
    }

    /// Hands a command to the thread. Only [`Command::HandlerEnded`] waits for the end of the turn.
    pub fn command(&self, command: Command) {
        match command {
            Command::HandlerEnded {
                is_urgent: false, ..
            } => self.0.post_quietly(Mail::Command(command)),
            Command::HandlerEnded { .. } => self.0.post(Mail::Command(command), false),
            _ => self.0.post(Mail::Command(command), true),
        }
    }

    /// Claims the next message of a batch, right before its handler is called, and returns the id of that message.
    ///
    /// Returns `None` if the event loop has come too late: the rest of the batch has been requeued.
    pub fn start_next(&self, batch: u64) -> Option<u64> {
        self.0.start_next(batch)
    }

    /// A reply to the request with this id has arrived, so the outbox no longer needs the request.
    ///
    /// Returns false for a second reply to the same request, which the client must not get.
    pub fn claim_reply(&self, request_id: &str) -> bool {
        CallId::try_parse(request_id).map_or(true, |call| self.0.claim_reply(call))
    }

    /// The user has nothing more to send for now.
    pub fn end_turn(&self) {
        self.0.end_turn();
    }

    /// Whether a message would be written now.
    pub fn is_available(&self) -> bool {
        self.0.is_available.load(Relaxed)
    }

    /// The next events, oldest first, and whether more are left. No wakeup comes for those.
    pub fn take_events(&self) -> (Vec<Event>, bool) {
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
    pub fn shut_down_now(&self, limit: Duration, is_error: bool) {
        let (sender, receiver) = sync_mpsc::channel();
        self.0.post(Mail::Watch(sender), false);
        self.command(Command::Request(0, Request::Shutdown { limit, is_error }));
        receiver.recv_timeout(limit + ANSWER_TIMEOUT).ok();
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.0.post(Mail::End(DROP_TIMEOUT), true);
    }
}
