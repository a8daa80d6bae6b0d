//! The connection that all queues write to, and its unanswered requests.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::task::{self, Poll, Waker, ready};
use std::time::Duration;
use std::{io, mem};

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::connection::{Connection, Progress};
use crate::client::resp::Reply;
use crate::routing::{Message, Outcome, SendState};

/// How long a single reply can keep counting as progress. Without a limit, a peer that sends an
/// endless reply would stall our writes forever.
const MAX_REPLY_TIME: Duration = Duration::from_secs(30);

/// The broker connection shared by all queues. `tasks/writer.rs` reads its replies.
pub(crate) struct Writer {
    pub(crate) connection: Connection,
    /// Unanswered requests, oldest first. The router keeps a parallel list, so every request must
    /// be added to both.
    pub(crate) pending: VecDeque<Pending>,
    /// Batches whose `send()` waits for them to leave the process, oldest first, each with its end
    /// in the connection's output stream.
    pub(crate) awaited: VecDeque<(u64, Vec<Rc<Message>>)>,
    /// The replies received so far for the oldest request.
    replies: Vec<Reply>,
    /// The total size of `replies`.
    reply_bytes: usize,
    /// When those replies started arriving.
    replying_since: Option<Instant>,
    /// The connection's byte counts as of the last progress check.
    progress: Progress,
    /// Where the last request that has an only copy ends in the output stream.
    pub(super) only_copies_end: u64,
    pub(super) waker: Waker,
}

/// A request on the writer: one or more commands, each of which gets one reply.
pub(crate) struct Pending {
    pub(crate) commands: usize,
    /// The request's byte range in the connection's output stream.
    pub(crate) span: Range<u64>,
    pub(crate) purpose: Purpose,
}

/// Why a request was sent. Replies go to the router, except for `Task`.
pub(crate) enum Purpose {
    /// If it `asks_info`, the first reply is to an `INFO` that precedes the write.
    Write {
        asks_info: bool,
    },
    /// `delayed_lookups` is the number of `ZSCORE` commands sent, or `None` if the backlog has no
    /// delayed messages.
    Poll {
        delayed_lookups: Option<usize>,
    },
    Search,
    Move,
    Ping,
    DrainState,
    /// The task gets no replies if the request never left, and loses its channel if it may have.
    Task(oneshot::Sender<Vec<Reply>>),
}

impl Writer {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            progress: Progress {
                delivered: connection.written,
                received: connection.received,
            },
            connection,
            pending: VecDeque::new(),
            awaited: VecDeque::new(),
            replies: Vec::new(),
            reply_bytes: 0,
            replying_since: None,
            only_copies_end: 0,
            waker: Waker::noop().clone(),
        }
    }

    /// Resolves once all of the oldest request's replies have arrived. Meanwhile, passes the awaited
    /// jobs that have left the process to `accept`.
    pub(crate) fn poll_replies(
        &mut self,
        accept: impl Fn(&[Rc<Message>]),
        task_context: &mut task::Context<'_>,
    ) -> Poll<io::Result<(Purpose, Vec<Reply>)>> {
        self.waker.clone_from(task_context.waker());
        loop {
            let reply = self.connection.poll_reply(task_context);
            let flushed = self.connection.flushed;
            while let Some((_, jobs)) = self.awaited.pop_front_if(|(end, _)| *end <= flushed) {
                jobs.iter()
                    .for_each(|job| job.send.update(SendState::written));
                accept(&jobs);
            }
            let reply = ready!(reply)?;
            let written = self.connection.written;
            if (self.pending.front()).is_none_or(|oldest| oldest.span.start >= written) {
                let problem = reply.error().unwrap_or("an unsolicited reply");
                return Poll::Ready(Err(io::Error::other(problem)));
            }
            self.reply_bytes += reply.size();
            self.connection.check_collected(self.reply_bytes)?;
            self.replies.push(reply);
            let count = self.replies.len();
            if let Some(oldest) = self.pending.pop_front_if(|oldest| oldest.commands == count) {
                self.reply_bytes = 0;
                self.replying_since = None;
                return Poll::Ready(Ok((oldest.purpose, mem::take(&mut self.replies))));
            }
        }
    }

    /// Whether any of the oldest request was sent, or any of its reply received, since the last
    /// check. Later requests don't count, because the kernel accepts their bytes even if Redis is
    /// frozen.
    pub(super) fn has_progressed(&mut self) -> bool {
        let Some(oldest) = self.pending.front() else {
            return false;
        };
        let now = self.connection.progress();
        let before = mem::replace(&mut self.progress, now);
        let is_sending =
            now.delivered.min(oldest.span.end) > before.delivered.max(oldest.span.start);
        let is_replying = now.received > before.received
            && self
                .replying_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                < MAX_REPLY_TIME;
        is_sending || is_replying
    }

    /// Whether closing the connection now could lose a message or an event.
    pub(crate) fn has_only_copy(&self) -> bool {
        (self.pending.front()).is_some_and(|oldest| oldest.span.start < self.only_copies_end)
    }

    /// Removes the requests that haven't begun to leave, and returns how many there were.
    pub(crate) fn cancel_unsent(&mut self) -> usize {
        let written = self.connection.written;
        let sent = (self.pending).partition_point(|request| request.span.start < written);
        let unsent = self.pending.split_off(sent);
        if let Some(first) = unsent.front() {
            self.connection.cancel_from(first.span.start);
        }
        let count = unsent.len();
        for request in unsent {
            if let Purpose::Task(task) = request.purpose {
                task.send(Vec::new()).ok();
            }
        }
        count
    }
}

impl Outcome {
    pub(crate) fn of_write(reply: &Reply) -> Self {
        match reply {
            Reply::Integer(length) => Self::Written(*length as u64),
            _ => Self::Rejected(reply.error().unwrap_or("an unexpected reply").into()),
        }
    }
}
