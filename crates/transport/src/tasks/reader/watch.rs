//! Watches a pending read for a broken connection, and interrupts it when the queue stops.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::time::Duration;

use imqueue_common::Level;
use redis::cmd;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::api::log_code::LogCode;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{Link, Receiver};

/// How soon to retry `CLIENT UNBLOCK` if the pop hasn't reached Redis yet. This delays `stop()`.
const UNBLOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// State shared by the reader and the futures that watch for a broken connection or `stop()`.
#[derive(Default)]
pub(super) struct ReadWatch {
    /// When the pending read's reply becomes overdue, or `None` if no read is pending.
    pub(super) deadline: Cell<Option<Instant>>,
    /// Canceled when another connection takes over, making the pending read this one's last.
    pub(super) retired: CancellationToken,
    /// Whether a pop without a lease is in flight. If its reply never arrives, a message may be
    /// lost.
    pub(super) has_unleased_pop: Cell<bool>,
    /// The copy of the batch that's in flight. Whoever takes it owns those messages: the reader
    /// when they arrive, or the task that restores them.
    pub(super) unanswered_copy: RefCell<Option<CopyKeys>>,
}

/// The keys that one read works with.
pub(super) struct CopyKeys {
    /// Its batch's copy.
    pub(super) new: String,
    /// What it deletes.
    pub(super) spent: String,
}

/// Resolves once the pending read is overdue by `time`. Incoming bytes extend the deadline.
pub(super) async fn silent_for(time: Duration, watch: &ReadWatch) {
    loop {
        let deadline = watch.deadline.get();
        sleep_until(deadline.unwrap_or_else(Instant::now) + time).await;
        if deadline.is_some() && watch.deadline.get() == deadline {
            return;
        }
    }
}

/// Warns that a pop without a lease got no reply. `closed_by` is why its connection closed, or
/// `None` if it just stayed silent.
///
/// When Redis exits, it closes every idle pop and we log that separately, so a closed connection
/// only counts if Redis is still running.
pub(super) async fn warn_lost_pop(
    context: &Context,
    receiver: &Receiver,
    link: &Link,
    closed_by: Option<String>,
) {
    if closed_by.is_some() {
        link.broker.replied(context, &cmd("PING")).await;
        if link.redis_lost.is_cancelled() {
            return;
        }
    }
    let problem = format!(
        "a pop from {} got no reply ({}). If Redis had handed out messages, up to two are lost",
        receiver.queue,
        closed_by
            .as_deref()
            .unwrap_or("the connection has been silent for five minutes")
    );
    context
        .log
        .about(&link.broker, Level::Warn, LogCode::PopUnanswered, problem);
}

/// Resolves when the reader's connection is silent even though the writer gets replies.
pub(super) async fn overdue(
    context: &Context,
    link: &Link,
    watch: &ReadWatch,
    block_time: Duration,
) {
    loop {
        let deadline = watch.deadline.get();
        sleep_until(deadline.unwrap_or_else(|| Instant::now() + block_time)).await;
        if deadline.is_some() && watch.deadline.get() == deadline {
            link.broker.replied_and_grace_passed(context).await;
            if watch.deadline.get() == deadline {
                return;
            }
        }
    }
}

/// Interrupts the blocking pop with `CLIENT UNBLOCK` once the receiver is closed. Closing the
/// connection instead could lose an in-flight message.
///
/// This normally never resolves, because the reader exits by itself. If Redis rejects the command,
/// the pop has to time out. That takes a long time on a reply queue, so in that case this resolves
/// and leaves the pop to finish in the background.
pub(super) async fn unblock_when_closed(
    context: &Context,
    receiver: &Receiver,
    link: &Link,
    watch: &ReadWatch,
    client_id: Option<i64>,
) {
    receiver.closed.cancelled().await;
    // The pop may not have reached Redis yet.
    while watch.deadline.get().is_some() {
        let reply = match client_id {
            Some(id) => link
                .broker
                .execute_one(context, &command("CLIENT", ("UNBLOCK", id)))
                .await
                .ok(),
            None => None,
        };
        match reply {
            Some(Reply::Integer(0)) => sleep(UNBLOCK_RETRY_DELAY).await,
            Some(Reply::Integer(_)) => break,
            _ if receiver.is_reply_queue => return,
            _ => break,
        }
    }
    pending().await
}
