//! Reads one queue on one connection.
//!
//! One read is a blocking pop for the first message, and in the same round trip a second command for the rest of the
//! batch. The batch doubles while the handlers are fast, and shrinks to one message when they are slow. So slow
//! messages stay in Redis, where other processes can take them. The next read begins only when the event loop has
//! dispatched the batch.
//!
//! With `concurrency`, a reader that has just found messages first waits for free slots, and its next pop does not
//! block. So the messages beyond the limit stay in Redis, and a reader on an empty broker holds no slot that a busy
//! broker needs. A reader that asks for one message while most slots are free leaves that step out.
//!
//! The reader also notes when its queue was last empty. The option `skipLateCalls` needs that time.
//!
//! This file decides when to read, and how much. `pops.rs` has the commands, and `replies.rs` the shorter way of the
//! replies to an rpc client.

mod pops;
mod replies;

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::RedisErrorKind;
use imqueue_udp_net::Level;
use redis::{Cmd, cmd};
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::replies::ArrivedBatch;
use crate::broker::Broker;
use crate::broker_io::probe;
use crate::connection::{Connection, command, describe};
use crate::context::Context;
use crate::leases::{ConcurrencyLimiter, Slot};
use crate::log_code::LogCode;
use crate::receiver::{Link, Receiver};
use crate::resp::Reply;
use crate::routing::is_not_primary;
use crate::system::unix_millis;
use crate::tasks::delivery::{Deliverer, START_TIMEOUT, Taken};
use crate::{Event, ReceiverKind, delay};

/// The most messages in one batch.
const MAX_COUNT: usize = 64;
/// A batch ends with the message that exceeds this size. Its first message does not count.
const MAX_BATCH_BYTES: usize = 128_000;
/// While messages come one by one, only one read in so many asks for a second message. That question costs a command,
/// and with leases a lease.
const LONE_READS_PER_PROBE: usize = 8;
/// How long the pop of a large batch may block. The size was learned from the last burst, and the next burst may
/// consist of slow messages.
const BURST_TIMEOUT: Duration = Duration::from_millis(50);

/// A pop holds its concurrency slots for at most this time, so that a slow broker cannot keep the slots from the
/// other brokers.
const SLOT_HOLD_TIME: Duration = Duration::from_millis(50);
/// Replaces [`SLOT_HOLD_TIME`] after a reader has had to requeue a message for lack of a slot. Otherwise the queue of
/// a slow broker would never be served.
const LONG_SLOT_HOLD_TIME: Duration = Duration::from_secs(2);

/// How long a message whose pop has lost its slots waits for a new slot. That is as long as for the event loop.
const NEW_SLOT_TIMEOUT: Duration = START_TIMEOUT;

/// While a reader waits for a slot, the reader sends a command this often. So `doctor` can tell a busy process from a
/// frozen one.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a pop blocks on an empty queue. The empty reply shows that the connection works, and the reader then
/// looks for due delayed messages.
const BLOCK_TIME: Duration = Duration::from_secs(1);
/// How long a pop blocks on an empty reply queue. A process may have thousands of reply queues, and none has delayed
/// messages.
const REPLY_QUEUE_BLOCK_TIME: Duration = Duration::from_secs(5);

/// How long a pop blocks if the ACL forbids `CLIENT UNBLOCK`. `stop()` then has to wait for the end of the pop.
const SHORT_BLOCK_TIME: Duration = Duration::from_millis(250);

/// No pop blocks for less than this. For Redis, 0 means for ever, and old versions round down.
const SHORTEST_BLOCK_TIME: Duration = Duration::from_millis(2);

/// The delay before the next pop, after Redis has refused a pop. The cause is usually a setting, which a quick retry
/// would not change.
const REFUSED_POP_DELAY: Duration = Duration::from_secs(1);

/// The delay before `CLIENT UNBLOCK` is sent again, if the pop has not reached Redis yet. `stop()` waits meanwhile.
const UNBLOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A connection that we have replaced is still read, until it has been silent for this much longer. After a network
/// partition, that connection may still bring a message. Without a lease, that message is the only copy.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(60);

const STOPPED: &str = "the reader was stopped";

/// Why a reader gives up its connection, for the debug log.
struct ReaderEnd(String);

impl ReaderEnd {
    fn stopped() -> Self {
        Self(STOPPED.to_owned())
    }
}

impl From<io::Error> for ReaderEnd {
    fn from(error: io::Error) -> Self {
        Self(describe(&error))
    }
}

/// What the reader shares with the futures that watch for a broken connection and for `stop()`.
#[derive(Default)]
struct ReadWatch {
    /// While a read is pending: when its reply is overdue.
    deadline: Cell<Option<Instant>>,
    /// Cancelled when another connection takes over. The pending read is then the last on this connection.
    retired: CancellationToken,
    /// Whether a pop without a lease waits for its reply. If that reply never comes, a message may be lost.
    has_unleased_pop: Cell<bool>,
}

/// A share in [`Broker::unleased_pops`].
struct PendingPop(Rc<Broker>, usize);

impl Drop for PendingPop {
    fn drop(&mut self) {
        self.0.unleased_pops.update(|pops| pops - self.1);
    }
}

/// Reads until the connection closes or is given up, or the receiver ends. Returns the reason, for the debug log.
pub(crate) async fn read(
    context: &Rc<Context>,
    receiver: &Rc<Receiver>,
    link: &Rc<Link>,
    connection: Connection,
    client_id: Option<i64>,
) -> String {
    let ReceiverKind::Reader(options) = &receiver.kind else {
        return "the receiver is no reader".to_owned();
    };
    let watch = Rc::new(ReadWatch::default());
    let block_time = if receiver.is_reply_queue {
        REPLY_QUEUE_BLOCK_TIME
    } else {
        BLOCK_TIME
    };
    let reader = Reader {
        deliverer: Deliverer::new(context, receiver, link),
        watch: Rc::clone(&watch),
        connection,
        block_time,
        has_leases: options.lease_ttl.is_some(),
        watches_length: options.watches_length,
        can_unblock: client_id.is_some(),
        allows_rpop: true,
        allows_scripts: true,
        slot_hold_time: SLOT_HOLD_TIME,
        count: 1,
        lone_reads: 0,
        has_found: false,
        arrived_batch: None,
        length_before_pop: None,
        next_due: u64::MAX,
        due_check_at: Instant::now(),
    };
    let mut reading = Box::pin(reader.run());
    let (reason, has_ended) = select! {
        biased;
        reason = &mut reading => (reason, true),
        () = link.redis_lost.cancelled() => ("the broker was dropped".to_owned(), false),
        () = overdue(context, link, &watch, block_time) => ("no reply, although the broker answers the writer".to_owned(), false),
        () = unblock_when_closed(context, receiver, link, &watch, client_id) => (STOPPED.to_owned(), false),
    };
    // The pending read goes on in the background, since its reply may have the only copy of a message.
    watch.retired.cancel();
    let closed_by = has_ended.then(|| reason.clone());
    let (shared, receiver, link) = (Rc::clone(context), Rc::clone(receiver), Rc::clone(link));
    context.spawn_once(async move {
        let closed_by = match closed_by {
            Some(reason) => Some(reason),
            None => select! {
                biased;
                reason = &mut reading => Some(reason),
                () = silent_for(LAST_READ_TIMEOUT, &watch) => None,
            },
        };
        drop(reading);
        if watch.has_unleased_pop.get() {
            warn_of_lost_pop(&shared, &receiver, &link, closed_by).await;
        }
    });
    reason
}

/// Resolves when the reply to the pending read has been overdue for this time. Bytes that arrive move its deadline.
async fn silent_for(time: Duration, watch: &ReadWatch) {
    loop {
        let deadline = watch.deadline.get();
        sleep_until(deadline.unwrap_or_else(Instant::now) + time).await;
        if deadline.is_some() && watch.deadline.get() == deadline {
            return;
        }
    }
}

/// A pop without a lease has got no reply. `closed_by` says why its connection has closed, and is `None` if the
/// connection has stayed silent.
///
/// The end of a Redis closes all idle pops, and has its own lines in the log. So a closed connection counts only if
/// its Redis lives on.
async fn warn_of_lost_pop(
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
        "a pop from {} got no reply ({}). If Redis had handed out messages, they are lost",
        receiver.queue,
        closed_by
            .as_deref()
            .unwrap_or("the connection has been silent for a minute")
    );
    context.log_about(&link.broker, Level::Warn, LogCode::PopUnanswered, problem);
}

/// Resolves when the reader's connection is silent, although the broker replies on the writer.
async fn overdue(context: &Context, link: &Link, watch: &ReadWatch, block_time: Duration) {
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

/// When the receiver is closed, ends the blocking pop by `CLIENT UNBLOCK`. To close the connection instead would lose
/// a message that is on its way.
///
/// This future usually never resolves, and the reader ends by itself. If Redis refuses to unblock, the pop ends by
/// its own timeout. That timeout is long for a reply queue, so the future then resolves, and the pop ends in the
/// background.
async fn unblock_when_closed(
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

struct Reader {
    deliverer: Deliverer,
    watch: Rc<ReadWatch>,
    connection: Connection,
    block_time: Duration,
    has_leases: bool,
    watches_length: bool,
    /// This field and the next two say what the ACL allows. Each becomes false when Redis refuses the command.
    can_unblock: bool,
    allows_rpop: bool,
    allows_scripts: bool,
    /// For how long the next pop may keep its slots.
    slot_hold_time: Duration,
    /// The most messages that the next read takes.
    count: usize,
    /// How many batches in a row have had a single message.
    lone_reads: usize,
    /// Whether the last read has found a message.
    has_found: bool,
    /// On a reply queue with leases: the key that the next read has to delete.
    arrived_batch: Option<ArrivedBatch>,
    /// With `watches_length`: the length of the queue when the pending pop reached Redis.
    length_before_pop: Option<usize>,
    /// When the next delayed message is due, in ms since 1970.
    next_due: u64,
    due_check_at: Instant,
}

impl Reader {
    /// Returns why the reader has ended.
    async fn run(mut self) -> String {
        loop {
            if let Err(ReaderEnd(reason)) = self.read_once().await {
                return reason;
            }
        }
    }

    async fn read_once(&mut self) -> Result<(), ReaderEnd> {
        if self.has_ended() {
            return Err(ReaderEnd::stopped());
        }
        self.move_due().await?;
        self.read_batch().await
    }

    fn has_ended(&self) -> bool {
        self.deliverer.receiver.closed.is_cancelled() || self.watch.retired.is_cancelled()
    }

    /// Pops one batch, delivers the batch, and adapts the size of the next one.
    async fn read_batch(&mut self) -> Result<(), ReaderEnd> {
        let may_lack_slots =
            |limiter: &ConcurrencyLimiter| self.count > 1 || !limiter.is_mostly_free();
        let limiter = self.deliverer.receiver.limiter.clone();
        let limiter = limiter.filter(|limiter| self.has_found && may_lack_slots(limiter));
        let mut slots = Vec::new();
        if let Some(limiter) = &limiter {
            slots.push(self.wait_for_slot(limiter).await?);
            limiter.resize(&mut slots, self.count);
            self.count = slots.len();
        }
        let mut taken = Vec::new();
        let result = self.pop_with(&mut slots, &mut taken).await;

        let popped_at = Instant::now();
        let length = self.length_before_pop.take();
        let emptied_at = length
            .is_some_and(|length| length <= taken.len())
            .then_some(popped_at);
        // A pop that blocks on an empty queue gets its messages as they arrive.
        if length == Some(0) || (taken.is_empty() && matches!(result, Ok(None))) {
            self.deliverer.note_empty(popped_at);
        }
        self.count = 1;
        self.has_found = !taken.is_empty();
        self.slot_hold_time = SLOT_HOLD_TIME;
        if let Some(largest) = taken
            .iter()
            .map(|message| message.packet.len().max(1))
            .max()
        {
            // The pop was so slow that its slots went to other brokers. Wait briefly for a new slot, since an
            // immediate requeue would starve a slow broker.
            if let Some(limiter) = limiter.filter(|_| slots.is_empty()) {
                match timeout(NEW_SLOT_TIMEOUT, self.unless_ended(limiter.acquire())).await {
                    Ok(slot) => slots.extend(slot),
                    Err(_) => self.slot_hold_time = LONG_SLOT_HOLD_TIME,
                }
            }
            let count = taken.len();
            self.lone_reads = if count == 1 { self.lone_reads + 1 } else { 0 };
            let fast_count = if self.deliverer.receiver.is_reply_queue {
                self.deliver_replies(taken).await;
                count
            } else {
                self.deliverer.deliver(taken, slots, emptied_at).await
            };
            self.count = self.next_count(fast_count, largest);
        } else {
            drop(slots);
            self.deliverer.on_queue_empty();
        }
        let refusal = result?;
        if !self.has_ended() {
            self.deliverer.link.is_reading.set(refusal.is_none());
        }
        match refusal {
            Some(error) => self.on_refused_pop(&error).await,
            None => Ok(()),
        }
    }

    /// The size of the next batch, after one in which the event loop has dealt quickly with `fast_count` messages.
    fn next_count(&self, fast_count: usize, largest_bytes: usize) -> usize {
        if self.lone_reads > 1 && !self.lone_reads.is_multiple_of(LONE_READS_PER_PROBE) {
            return 1;
        }
        (2 * fast_count)
            .min(MAX_BATCH_BYTES / largest_bytes)
            .clamp(1, if self.allows_scripts { MAX_COUNT } else { 2 })
    }

    /// Reports the refusal, and waits before the next pop. If Redis is no primary, the reader ends instead.
    async fn on_refused_pop(&self, error: &str) -> Result<(), ReaderEnd> {
        if self.has_failed_over(error).await? {
            return Err(ReaderEnd(error.to_owned()));
        }
        let step = if self.has_leases {
            "OnReadSafe"
        } else {
            "OnReadUnsafe"
        };
        if self.has_leases && RedisErrorKind::of(error) == RedisErrorKind::UnknownCommand {
            let cause = "Redis lacks BLMOVE or LMOVE. \"atLeastOnce\" and \"safeDelivery\" need Redis 6.2 or newer";
            self.report(step, "cannot read", cause);
        } else {
            self.report(step, "cannot read", error);
        }
        debug!(broker = %self.deliverer.link.broker.endpoint, queue = %self.deliverer.receiver.queue, reason = error, delay_ms = REFUSED_POP_DELAY.as_millis(), "retrying a refused pop");
        self.unless_ended(sleep(REFUSED_POP_DELAY)).await?;
        // The writer has the primary, but a proxy has led this connection to a replica. A new connection may do better.
        if is_not_primary(error) {
            return Err(ReaderEnd(error.to_owned()));
        }
        Ok(())
    }

    /// Whether a refused pop comes from a failover, which is no error of this queue. The probe makes the writer
    /// look for the new primary at once.
    async fn has_failed_over(&self, error: &str) -> Result<bool, ReaderEnd> {
        let Deliverer { context, link, .. } = &self.deliverer;
        // A primary that becomes a replica ends its blocking pops with UNBLOCKED.
        if !is_not_primary(error) && RedisErrorKind::of(error) != RedisErrorKind::Unblocked {
            return Ok(false);
        }
        let reply = self
            .unless_ended(link.broker.execute_one(context, &probe(context)))
            .await?;
        Ok(reply.map_or(true, |reply| reply.error().is_some_and(is_not_primary)))
    }

    /// Fails if the connection closes meanwhile. The reader then connects again, or `cleanup` would take the queue
    /// for abandoned.
    async fn wait_for_slot(&mut self, limiter: &ConcurrencyLimiter) -> Result<Slot, ReaderEnd> {
        let Deliverer { receiver, link, .. } = &self.deliverer;
        let mut slot = pin!(receiver.unless_ended(link, limiter.acquire()));
        loop {
            select! {
                biased;
                slot = &mut slot => return slot.ok_or_else(ReaderEnd::stopped),
                _ = self.connection.reply() => return Err(ReaderEnd("the connection was closed".to_owned())),
                () = sleep(SIGN_OF_LIFE_INTERVAL) => self.connection.send_and_ignore(&command("LLEN", &*receiver.queue)),
            }
        }
    }

    async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Result<T, ReaderEnd> {
        self.deliverer
            .receiver
            .unless_ended(&self.deliverer.link, work)
            .await
            .ok_or_else(ReaderEnd::stopped)
    }

    /// Waits for the next reply, which Redis may hold back for `block_time`. The deadline in the watch moves on
    /// whenever bytes arrive.
    async fn reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        let connection = &mut self.connection;
        let watch = &self.watch;
        let timeout = block_time + self.deliverer.context.settings.routing.read_timeout;
        let mut received = None;
        let reply = poll_fn(|task_context| {
            let poll = connection.poll_reply(task_context);
            if poll.is_pending()
                && received.replace(connection.received) != Some(connection.received)
            {
                watch.deadline.set(Some(Instant::now() + timeout));
            }
            poll
        });
        let reply = reply.await;
        watch.deadline.set(None);
        reply
    }

    async fn ask(&mut self, command: &Cmd) -> io::Result<Reply> {
        self.connection.send(command);
        self.reply(Duration::ZERO).await
    }

    /// Moves the due delayed messages into the queue, or asks when the next one is due.
    async fn move_due(&mut self) -> io::Result<()> {
        let queue = Rc::clone(&self.deliverer.receiver.queue);
        let reply = if self.next_due <= unix_millis() {
            match self.ask(&delay::move_due(&queue)).await? {
                refusal @ Reply::Error(_) => match self.ask(&delay::load_script()).await?.text() {
                    Some(hash) => self.ask(&delay::move_due_by_hash(&queue, hash)).await?,
                    None => refusal,
                },
                reply => reply,
            }
        } else if self.due_check_at <= Instant::now() {
            // Look two intervals ahead, since the next check may be late by one blocking pop.
            let horizon = unix_millis() + 2 * self.block_time.as_millis() as u64;
            self.ask(&delay::ask_next_due(&queue, Some(horizon)))
                .await?
        } else {
            return Ok(());
        };
        self.next_due = delay::next_due(&reply).unwrap_or(u64::MAX);
        self.due_check_at = Instant::now() + self.block_time;
        if let Some(error) = reply.error() {
            self.report(
                "OnProcessDelayed",
                "cannot move the delayed messages of",
                error,
            );
        }
        Ok(())
    }

    /// Pops a batch into `taken`. With `slots`, the pop does not block, and gives up the slots if the broker is slow.
    ///
    /// Returns the error reply if Redis refuses a blocking pop. Even if the connection fails, `taken` has the
    /// messages that have arrived.
    async fn pop_with(
        &mut self,
        slots: &mut Vec<Slot>,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Option<String>> {
        if slots.is_empty() {
            // After a refusal, a short pop soon shows whether the cause has passed.
            let longest = if self.count > 1 || !self.deliverer.link.is_reading.get() {
                BURST_TIMEOUT
            } else if self.can_unblock || self.deliverer.receiver.is_reply_queue {
                self.block_time
            } else {
                SHORT_BLOCK_TIME
            };
            let until_due = Duration::from_millis(self.next_due.saturating_sub(unix_millis()))
                .max(SHORTEST_BLOCK_TIME);
            let until_next_login = self.connection.longest_block_time();
            return self
                .pop(longest.min(until_due).min(until_next_login), taken)
                .await;
        }
        let hold_time = self.slot_hold_time;
        let mut popping = pin!(self.pop(Duration::ZERO, taken));
        if let Ok(result) = timeout(hold_time, &mut popping).await {
            return result.and(Ok(None));
        }
        slots.clear();
        popping.await.and(Ok(None))
    }

    async fn pop(
        &mut self,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Option<String>> {
        let first = match self.has_leases {
            _ if self.has_ended() => return Ok(None),
            false => {
                let _pending = self.count_unleased_pop();
                self.watch.has_unleased_pop.set(true);
                let first = self.pop_plain(block_time, taken).await?;
                self.watch.has_unleased_pop.set(false);
                first
            }
            true if self.deliverer.receiver.is_reply_queue => {
                self.pop_replies_into_key(block_time, taken).await?
            }
            true => self.pop_leased(block_time, taken).await?,
        };
        self.connection.check_all_sent()?;
        Ok(first.error().map(Into::into))
    }

    /// Counts a pop for its broker until the result is dropped, so that the end of the transport can warn of the pop.
    /// The client of a reply queue ends with the transport, and needs no more replies.
    fn count_unleased_pop(&self) -> PendingPop {
        let Deliverer { link, receiver, .. } = &self.deliverer;
        let count = usize::from(!receiver.is_reply_queue);
        link.broker.unleased_pops.update(|pops| pops + count);
        PendingPop(Rc::clone(&link.broker), count)
    }

    fn report(&self, step: &'static str, action: &str, error: &str) {
        let endpoint = &self.deliverer.link.broker.endpoint;
        let queue = &self.deliverer.receiver.queue;
        self.deliverer.link.broker.note_error(error);
        let message = format!("{endpoint}: {action} {queue}: {error}");
        self.deliverer.context.emit(Event::ReceiverFailed {
            receiver: self.deliverer.receiver.id,
            step,
            message,
        });
    }
}
