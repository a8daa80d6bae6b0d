//! The methods that the user calls on its own thread. They reach the transport thread through
//! `api/mailbox.rs`.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::Duration;

use bytes::Bytes;
use imqueue_common::Waker;

use crate::api::mailbox::{Input, Mailbox};
use crate::routing::{CallId, Room};
use crate::{Command, Notification, Outgoing, Request, Settings, Stats, system, worker};

/// Applies backpressure to fast senders: `send()` waits while more than this is still unwritten.
const MAX_UNSENT_BYTES: usize = 16_000_000;

/// How long a dropped transport can keep writing. Nothing waits on it, so the limit is generous.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a blocking method waits for the transport thread, on top of the work's own time limit.
/// This keeps a bug in that thread from freezing the event loop.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A set of connections to a fleet of brokers. Dropping it shuts it down in the background.
#[derive(Debug)]
pub struct Transport(Arc<Mailbox>);

impl Transport {
    /// Starts a transport with no brokers. `waker` is called from another thread when notifications
    /// are ready.
    ///
    /// # Errors
    ///
    /// Fails if the transport thread or its runtime can't be created.
    pub fn start(settings: Settings, waker: Waker) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::new(waker, settings.routing.outbox_bytes));
        let shared = Arc::clone(&mailbox);
        system::spawn_on_thread(move || worker::run(settings, shared))?;
        Ok(Self(mailbox))
    }

    /// Queues a message, to be written at [`end_turn`](Self::end_turn) or after about 1 ms.
    ///
    /// Returns `true` if the sender should wait for [`Notification::Accepted`] or
    /// [`Notification::Failed`]. A job waits until it has left the process. Any message waits if
    /// it's *blocked*: no broker is usable, too much is already waiting, or it's a job that the
    /// outbox has no room for.
    ///
    /// A call with a timeout only waits until the very first broker connects. rpc starts its timer
    /// when `send()` resolves, so any other wait would extend the timeout.
    pub fn send(&self, message: Outgoing) -> bool {
        let unsent = self.0.unsent_bytes.fetch_add(message.packet.len(), Relaxed);
        let room = match message.is_job() {
            true => self.0.allowance.reserve(message.packet.as_bytes()),
            false => Room::NotNeeded,
        };
        let is_held_up = unsent > MAX_UNSENT_BYTES
            || !self.0.is_available.load(Relaxed)
            || matches!(room, Room::Lacking);
        let has_timeout = message.call.is_some_and(|call| call.timeout.is_some());
        let is_blocked = is_held_up && !(has_timeout && self.0.has_connected.load(Relaxed));
        let is_awaited = is_blocked || message.awaits_write();
        self.0.post(
            Input::Send {
                message,
                is_blocked,
                room,
            },
            false,
        );
        is_awaited
    }

    /// Sends a command to the transport thread. Most commands wake it immediately, but
    /// [`Command::HandlerFinished`] waits for the turn to end, so that it arrives along with the
    /// handler's reply.
    pub fn command(&self, command: Command) {
        match command {
            Command::HandlerFinished {
                is_urgent: false, ..
            } => self.0.post_quietly(Input::Command(command)),
            Command::HandlerFinished { .. } => self.0.post(Input::Command(command), false),
            _ => self.0.post(Input::Command(command), true),
        }
    }

    /// Claims a batch's next message and returns its ID. Call this right before running its
    /// handler.
    ///
    /// Returns `None` if the event loop is too late and the rest of the batch was requeued.
    pub fn start_next(&self, batch: u64) -> Option<u64> {
        self.0.start_next(batch)
    }

    /// Reports that a request's reply has arrived, so the outbox can discard its copy.
    ///
    /// Returns `false` for a duplicate reply, which must not be passed to the client.
    pub fn claim_reply(&self, request_id: &str) -> bool {
        CallId::try_parse(request_id).map_or(true, |call| self.0.claim_reply(call))
    }

    /// Marks the end of an event loop *turn*. Messages sent in the same turn are batched together.
    pub fn end_turn(&self) {
        self.0.end_turn();
    }

    /// Returns the next batch of notifications, and whether there are more. The waker won't be
    /// called again for the remaining ones.
    pub fn take_notifications(&self) -> (Vec<Notification>, bool) {
        self.0.take_notifications()
    }

    /// Returns up to `limit` events, each with its subscriber's ID. Call this after
    /// [`Notification::EventsWaiting`], until it returns fewer.
    pub fn take_events(&self, limit: usize) -> Vec<(u32, Bytes)> {
        self.0.take_events(limit)
    }

    /// Returns the counters, blocking until the transport thread responds.
    pub fn stats(&self) -> Stats {
        let (sender, answer) = sync_mpsc::channel();
        self.0.post(Input::Stats(sender), true);
        answer.recv_timeout(ANSWER_TIMEOUT).unwrap_or_default()
    }

    /// A non-blocking [`stats`](Self::stats) for the simulation, which runs on a single thread.
    #[cfg(test)]
    pub(crate) fn ask_for_stats(&self) -> sync_mpsc::Receiver<Stats> {
        let (sender, answer) = sync_mpsc::channel();
        self.0.post_quietly(Input::Stats(sender));
        answer
    }

    /// Lets the simulation plant a leak.
    #[cfg(test)]
    pub(crate) fn reserve_room(&self) -> Room {
        self.0.allowance.reserve(b"")
    }

    /// Returns why the transport can't write to any broker or can't read one of its queues, or
    /// `None` if it's ready. Blocks until the transport thread responds.
    pub fn not_ready_reason(&self) -> Option<String> {
        let (sender, answer) = sync_mpsc::channel();
        self.0.post(Input::NotReadyReason(sender), true);
        answer
            .recv_timeout(ANSWER_TIMEOUT)
            .unwrap_or_else(|_| Some("the transport is not responding".to_owned()))
    }

    /// A non-blocking [`not_ready_reason`](Self::not_ready_reason) for the simulation.
    #[cfg(test)]
    pub(crate) fn ask_for_not_ready_reason(&self) -> sync_mpsc::Receiver<Option<String>> {
        let (sender, answer) = sync_mpsc::channel();
        self.0.post(Input::NotReadyReason(sender), true);
        answer
    }

    /// A blocking [`Request::Shutdown`], for an exiting process whose event loop has already
    /// stopped.
    pub fn shut_down_now(&self, limit: Duration, is_error: bool) {
        let (sender, answer) = sync_mpsc::channel();
        self.0.post(Input::ShutdownWaiter(sender), false);
        self.command(Command::Request(0, Request::Shutdown { limit, is_error }));
        answer.recv_timeout(limit + ANSWER_TIMEOUT).ok();
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.0.post(Input::Dropped(DROP_TIMEOUT), true);
    }
}
