//! Reads one queue on one connection.
//!
//! A read is a blocking pop, and behind it a pop of as many messages as the handlers have lately dealt with
//! at once. The next read begins only when that batch is dispatched.
//!
//! With `concurrency`, a reader that has just found messages first waits for free slots, and its pop does not
//! block. So the rest stays in Redis, and an empty broker takes no slot from a busy one.
//!
//! This file decides when to read, and how much. `pops.rs` has the commands.

mod pops;

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use redis::Cmd;
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::calls::probe;
use crate::connection::{Connection, command};
use crate::consumer::{Consumer, Link};
use crate::context::Context;
use crate::leases::{ConcurrencyLimiter, Slot};
use crate::resp::Reply;
use crate::routing::is_not_primary;
use crate::system::unix_millis;
use crate::tasks::delivery::{Deliverer, START_TIMEOUT, Taken};
use crate::{ConsumerKind, Event, delay};

const MAX_COUNT: usize = 32;
/// A batch ends with the message that exceeds this size. Its first message does not count.
const MAX_BATCH_BYTES: usize = 128_000;
/// A large count must not wait for the next burst, which may be of slow messages.
const BURST_TIMEOUT: Duration = Duration::from_millis(50);

/// A slow broker keeps free slots from the others for at most this time.
const SLOT_HOLD_TIME: Duration = Duration::from_millis(50);
/// The same, after a slow broker has had to requeue a message for want of a slot. Otherwise it would starve.
const LONG_SLOT_HOLD_TIME: Duration = Duration::from_secs(2);

/// While a reader waits for a slot, it sends a command this often. So `doctor` can tell it from a frozen one.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a pop blocks. Its reply shows that the connection works, and due messages are found this often.
const BLOCK_TIME: Duration = Duration::from_secs(1);
/// A process may have thousands of reply queues, and they have no delayed messages.
const REPLY_QUEUE_BLOCK_TIME: Duration = Duration::from_secs(5);

/// If we cannot unblock a pop, `stop()` has to wait for its end.
const SHORT_BLOCK_TIME: Duration = Duration::from_millis(250);

/// After an error reply.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A connection that we have given up may still bring a message, if it was only a network partition. Without
/// a lease, that is the only copy.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// What the task that reads shares with the one that watches it.
#[derive(Default)]
struct Watch {
    /// While a read is pending: when its reply is overdue.
    deadline: Cell<Option<Instant>>,
    /// Cancelled when another connection takes over, so the pending read is the last.
    retired: CancellationToken,
}

/// Returns when the connection has closed or is given up, or when the consumer has ended.
pub(crate) async fn read(
    context: &Rc<Context>,
    consumer: &Rc<Consumer>,
    link: &Rc<Link>,
    connection: Connection,
    client_id: Option<i64>,
) {
    let ConsumerKind::Reader(options) = &consumer.kind else {
        return;
    };
    let watch = Rc::new(Watch::default());
    let block_time = if consumer.is_reply_queue {
        REPLY_QUEUE_BLOCK_TIME
    } else {
        BLOCK_TIME
    };
    let reader = Reader {
        deliverer: Deliverer {
            context: Rc::clone(context),
            consumer: Rc::clone(consumer),
            link: Rc::clone(link),
        },
        watch: Rc::clone(&watch),
        connection,
        block_time,
        has_leases: options.lease_ttl.is_some(),
        can_unblock: client_id.is_some(),
        allows_rpop: true,
        allows_scripts: true,
        slot_hold_time: SLOT_HOLD_TIME,
        count: 1,
        has_found: false,
        next_due: u64::MAX,
        due_check_at: Instant::now(),
    };
    let mut reading = Box::pin(reader.run());
    select! {
        biased;
        () = &mut reading => return,
        () = link.life.cancelled() => {}
        () = overdue(context, link, &watch, block_time) => {}
        () = unblock_when_closed(context, consumer, link, &watch, client_id) => {}
    }
    watch.retired.cancel();
    context.spawn_once(async move {
        while timeout(LAST_READ_TIMEOUT, &mut reading).await.is_err()
            && watch.deadline.get().is_none()
        {}
    });
}

/// Resolves when this connection is silent although its broker replies on another.
async fn overdue(context: &Context, link: &Link, watch: &Watch, block_time: Duration) {
    loop {
        let deadline = watch.deadline.get();
        sleep_until(deadline.unwrap_or_else(|| Instant::now() + block_time)).await;
        if deadline.is_some() && watch.deadline.get() == deadline {
            link.broker.replied_a_while_ago(context).await;
            if watch.deadline.get() == deadline {
                return;
            }
        }
    }
}

/// To close the connection would lose a message that is on its way. If Redis refuses to unblock it, the pop
/// ends by its own timeout. That is long for a reply queue, so this then resolves, and the pop ends in the background.
async fn unblock_when_closed(
    context: &Context,
    consumer: &Consumer,
    link: &Link,
    watch: &Watch,
    client_id: Option<i64>,
) {
    consumer.closed.cancelled().await;
    // The pop may not have reached Redis yet.
    while watch.deadline.get().is_some() {
        let reply = match client_id {
            Some(id) => link
                .broker
                .call_one(context, &command("CLIENT", ("UNBLOCK", id)))
                .await
                .ok(),
            None => None,
        };
        match reply {
            Some(Reply::Integer(0)) => sleep(Duration::from_millis(10)).await,
            Some(Reply::Integer(_)) => break,
            _ if consumer.is_reply_queue => return,
            _ => break,
        }
    }
    pending().await
}

struct Reader {
    deliverer: Deliverer,
    watch: Rc<Watch>,
    connection: Connection,
    block_time: Duration,
    /// With `safeDelivery`.
    has_leases: bool,
    /// What the ACL allows, as far as we know.
    can_unblock: bool,
    allows_rpop: bool,
    allows_scripts: bool,
    /// For how long the next pop may keep its slots.
    slot_hold_time: Duration,
    /// The most messages that the next read takes.
    count: usize,
    /// Whether the last read has found a message.
    has_found: bool,
    /// When the next delayed message is due, in ms since 1970.
    next_due: u64,
    due_check_at: Instant,
}

impl Reader {
    async fn run(mut self) {
        while !self.has_ended()
            && self.move_due().await.is_ok()
            && self.read_batch().await.is_some()
        {}
    }

    fn has_ended(&self) -> bool {
        self.deliverer.consumer.closed.is_cancelled() || self.watch.retired.is_cancelled()
    }

    /// Returns `None` if this reader has to end.
    async fn read_batch(&mut self) -> Option<()> {
        let limiter = self
            .deliverer
            .consumer
            .limiter
            .clone()
            .filter(|_| self.has_found);
        let mut slots = Vec::new();
        if let Some(limiter) = &limiter {
            slots.push(self.wait_for_slot(limiter).await?);
            limiter.resize(&mut slots, self.count);
            self.count = slots.len();
        }
        let mut taken = Vec::new();
        let result = self.pop_with(&mut slots, &mut taken).await;

        self.count = 1;
        self.has_found = !taken.is_empty();
        self.slot_hold_time = SLOT_HOLD_TIME;
        if let Some(largest) = taken.iter().map(|it| it.packet.len().max(1)).max() {
            // The pop was so slow that its slots went to other brokers. The message gets a short wait for a new one.
            if let Some(limiter) = limiter.filter(|_| slots.is_empty()) {
                match timeout(START_TIMEOUT, self.unless_ended(limiter.acquire())).await {
                    Ok(slot) => slots.extend(slot),
                    Err(_) => self.slot_hold_time = LONG_SLOT_HOLD_TIME,
                }
            }
            let fast_count = self.deliverer.deliver(taken, slots).await;
            self.count = (2 * fast_count)
                .min(MAX_BATCH_BYTES / largest)
                .clamp(1, if self.allows_scripts { MAX_COUNT } else { 2 });
        } else {
            drop(slots);
        }
        let refusal = result.ok()?;
        if !self.has_ended() {
            self.deliverer.link.is_reading.set(refusal.is_none());
        }
        match refusal {
            Some(error) => self.on_refused_pop(&error).await,
            None => Some(()),
        }
    }

    /// Reports the refusal, and waits before the next pop. Returns `None` if this reader has to end.
    async fn on_refused_pop(&self, error: &str) -> Option<()> {
        if self.has_failed_over(error).await? {
            return None;
        }
        let step = if self.has_leases {
            "OnReadSafe"
        } else {
            "OnReadUnsafe"
        };
        if self.has_leases && error.starts_with("ERR unknown command") {
            let cause = "Redis lacks BLMOVE or LMOVE. \"safeDelivery\" needs both, and so Redis 6.2 or newer";
            self.report(step, "cannot read", cause);
        } else {
            self.report(step, "cannot read", error);
        }
        self.unless_ended(sleep(RETRY_DELAY)).await?;
        // The writer has the primary, but a proxy has led this connection to a replica. A new one may do better.
        (!is_not_primary(error)).then_some(())
    }

    /// Whether a refused pop comes from a failover, which is no error of this queue. The probe makes the writer
    /// look for the new primary at once. Returns `None` if this reader has to end.
    async fn has_failed_over(&self, error: &str) -> Option<bool> {
        let Deliverer { context, link, .. } = &self.deliverer;
        // A primary that becomes a replica ends its blocking pops with UNBLOCKED.
        if !is_not_primary(error) && !error.starts_with("UNBLOCKED") {
            return Some(false);
        }
        let reply = self
            .unless_ended(link.broker.call_one(context, &probe(context)))
            .await?;
        Some(reply.map_or(true, |reply| reply.error().is_some_and(is_not_primary)))
    }

    /// `None` also if the connection closes meanwhile. Without one, `cleanup` would take the queue for abandoned.
    async fn wait_for_slot(&mut self, limiter: &ConcurrencyLimiter) -> Option<Slot> {
        let Deliverer { consumer, link, .. } = &self.deliverer;
        let mut slot = pin!(consumer.unless_ended(link, limiter.acquire()));
        loop {
            select! {
                biased;
                slot = &mut slot => return slot,
                _ = self.connection.reply() => return None,
                () = sleep(SIGN_OF_LIFE_INTERVAL) => self.connection.send_and_ignore(&command("LLEN", &*consumer.queue)),
            }
        }
    }

    async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.deliverer
            .consumer
            .unless_ended(&self.deliverer.link, work)
            .await
    }

    /// The next reply, which may take `block_time`. Its deadline moves while bytes come.
    async fn reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        let (connection, watch) = (&mut self.connection, &self.watch);
        let (patience, mut received) = (
            block_time + self.deliverer.context.settings.routing.ping_timeout,
            None,
        );
        let reply = poll_fn(|task| {
            let poll = connection.poll_reply(task);
            if poll.is_pending()
                && received.replace(connection.received) != Some(connection.received)
            {
                watch.deadline.set(Some(Instant::now() + patience));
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

    async fn move_due(&mut self) -> io::Result<()> {
        let queue = Rc::clone(&self.deliverer.consumer.queue);
        let reply = if self.next_due <= unix_millis() {
            match self.ask(&delay::move_due(&queue)).await? {
                refusal @ Reply::Error(_) => match self.ask(&delay::load_script()).await?.text() {
                    Some(hash) => self.ask(&delay::move_due_by_hash(&queue, hash)).await?,
                    None => refusal,
                },
                reply => reply,
            }
        } else if self.due_check_at <= Instant::now() {
            // The next check may be one pop late.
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

    /// Returns the error reply to a blocking pop. Even if the connection fails, `taken` has what has arrived.
    async fn pop_with(
        &mut self,
        slots: &mut Vec<Slot>,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Option<String>> {
        if slots.is_empty() {
            // After a refusal, a short pop soon shows whether that has passed.
            let longest = if self.count > 1 || !self.deliverer.link.is_reading.get() {
                BURST_TIMEOUT
            } else if self.can_unblock || self.deliverer.consumer.is_reply_queue {
                self.block_time
            } else {
                SHORT_BLOCK_TIME
            };
            // For Redis, 0 means for ever, and old versions round down.
            let until_due =
                Duration::from_millis(self.next_due.saturating_sub(unix_millis()).max(2));
            let until_renewal = self.connection.longest_block_time();
            return self
                .pop(longest.min(until_due).min(until_renewal), taken)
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
            false => self.pop_plain(block_time, taken).await?,
            true => self.pop_leased(block_time, taken).await?,
        };
        self.connection.check_all_sent()?;
        Ok(first.error().map(Into::into))
    }

    fn report(&self, step: &'static str, action: &str, error: &str) {
        let (endpoint, queue) = (
            &self.deliverer.link.broker.endpoint,
            &self.deliverer.consumer.queue,
        );
        self.deliverer.link.broker.note_error(error);
        let message = format!("{endpoint}: {action} {queue}: {error}");
        self.deliverer.context.emit(Event::ConsumerFailed {
            consumer: self.deliverer.consumer.id,
            step,
            message,
        });
    }
}
