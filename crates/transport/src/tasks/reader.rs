//! Reads one queue on one connection.
//!
//! A read is a blocking pop, and behind it a pop of as many messages as the handlers have lately dealt with
//! at once. The next read begins only when that batch is dispatched.
//!
//! With `concurrency`, a reader that has just found messages first waits for free slots, and its pop does not
//! block. So the rest stays in Redis, and an empty broker takes no slot from a busy one.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys::is_reply_queue;
use imqueue_udp_net::unix_millis;
use redis::Cmd;
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::delivery::{Courier, Taken};
use super::keeper;
use crate::calls::REPLACEMENT_GRACE;
use crate::connection::{Connection, command, even_if_full};
use crate::consumer::{Consumer, Link};
use crate::context::Context;
use crate::gate::{Gate, Slot};
use crate::lease::{Change, Holder, Lease};
use crate::resp::Reply;
use crate::{ConsumerKind, Event, delay};

/// Pops up to `ARGV[1]` messages, but at most `ARGV[2]` bytes. A plain RPOP could exceed the limit for the
/// output of a client. Redis would then close the connection, and the messages would be lost.
const POP_MORE: &str =
    "local next, taken, room = redis.call('LRANGE', KEYS[1], -ARGV[1], -1), {}, tonumber(ARGV[2])
for index = #next, 1, -1 do
  room = room - #next[index]
  if room < 0 then break end
  taken[#taken + 1] = next[index]
end
if taken[1] then redis.call('LTRIM', KEYS[1], 0, -#taken - 1) end
return taken";

const MAX_COUNT: usize = 32;
/// Beyond its first message.
const MAX_BATCH_BYTES: usize = 128_000;
/// A large count must not wait for the next burst, which may be of slow messages.
const BURST_TIMEOUT: Duration = Duration::from_millis(50);

/// A slow broker keeps free slots from the others for at most this time.
const RESERVATION_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a pop blocks. Its reply shows that the connection works, and due messages are found this often.
const BLOCK_TIME: Duration = Duration::from_secs(1);
/// A process may have thousands of reply queues, and they have no delayed messages.
const REPLY_QUEUE_BLOCK_TIME: Duration = Duration::from_secs(5);

/// After an error reply.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A connection that we have given up may still bring a message, if it was only a network partition.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// What the task that reads shares with the one that watches it.
#[derive(Default)]
struct Watch {
    /// While a read is pending: when its reply is overdue.
    deadline: Cell<Option<Instant>>,
    /// Another connection takes over, so the pending read is the last.
    is_retired: Cell<bool>,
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
    let block_time = if is_reply_queue(&consumer.queue) {
        REPLY_QUEUE_BLOCK_TIME
    } else {
        BLOCK_TIME
    };
    let holder = match options
        .lease_ttl
        .map(|ttl| (ttl, keeper::jobs(context, &link.broker)))
    {
        Some((ttl, Some(jobs))) => Some(Holder::new(
            jobs,
            &consumer.queue,
            &context.settings.owner,
            ttl,
        )),
        Some((_, None)) => return,
        None => None,
    };
    let reader = Reader {
        courier: Courier {
            context: Rc::clone(context),
            consumer: Rc::clone(consumer),
            link: Rc::clone(link),
        },
        watch: Rc::clone(&watch),
        connection,
        block_time,
        holder,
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
    watch.is_retired.set(true);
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
/// ends by its own timeout. This never resolves.
async fn unblock_when_closed(
    context: &Context,
    consumer: &Consumer,
    link: &Link,
    watch: &Watch,
    client_id: Option<i64>,
) {
    consumer.closed.cancelled().await;
    // The pop may not have reached Redis yet.
    while let Some(id) = client_id
        && watch.deadline.get().is_some()
        && let Ok(Reply::Integer(0)) = link
            .broker
            .call_one(context, &command("CLIENT", ("UNBLOCK", id)))
            .await
    {
        sleep(Duration::from_millis(10)).await;
    }
    pending().await
}

struct Reader {
    courier: Courier,
    watch: Rc<Watch>,
    connection: Connection,
    block_time: Duration,
    /// With `safeDelivery`.
    holder: Option<Rc<Holder>>,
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
        self.courier.consumer.closed.is_cancelled() || self.watch.is_retired.get()
    }

    /// Returns `None` if this reader has to end.
    async fn read_batch(&mut self) -> Option<()> {
        let gate = self.courier.consumer.gate.clone();
        let (turn, mut slots) = (
            gate.filter(|it| self.has_found && it.is_narrow()),
            Vec::new(),
        );
        if let Some(gate) = &turn {
            slots.push(self.wait_for_slot(gate).await?);
            gate.fill(&mut slots, self.count);
            self.count = slots.len();
        }
        let mut taken = Vec::new();
        let result = self.pop_with(&mut slots, &mut taken).await;

        (self.count, self.has_found) = (1, !taken.is_empty());
        if let Some(largest) = taken.iter().map(|it| it.packet.len().max(1)).max() {
            // It was slow, and has lost its slots. To put its message back again would starve this broker.
            if let Some(gate) = turn.filter(|_| slots.is_empty()) {
                slots.extend(self.wait_for_slot(&gate).await);
            }
            let fast_count = self.courier.deliver(taken, slots).await;
            self.count = (2 * fast_count)
                .min(MAX_BATCH_BYTES / largest)
                .clamp(1, MAX_COUNT);
        } else {
            drop(slots);
        }
        let refusal = result.ok()?;
        if !self.has_ended() {
            self.courier.link.is_reading.set(refusal.is_none());
        }
        if let Some(error) = refusal {
            let step = if self.holder.is_some() {
                "OnReadSafe"
            } else {
                "OnReadUnsafe"
            };
            self.report(step, "cannot read", &error);
            self.unless_ended(sleep(RETRY_DELAY)).await?;
        }
        Some(())
    }

    /// `None` also if the connection closes meanwhile. Without one, `cleanup` would take the queue for abandoned.
    async fn wait_for_slot(&mut self, gate: &Rc<Gate>) -> Option<Slot> {
        select! {
            biased;
            slot = self.courier.consumer.unless_ended(&self.courier.link, gate.enter()) => slot,
            _ = self.connection.reply() => None,
        }
    }

    async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.courier
            .consumer
            .unless_ended(&self.courier.link, work)
            .await
    }

    /// The next reply, which may take `block_time`. Its deadline moves while bytes come.
    async fn reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        let (connection, watch) = (&mut self.connection, &self.watch);
        let (patience, mut received) = (
            block_time + self.courier.context.settings.routing.ping_timeout,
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
        let queue = Rc::clone(&self.courier.consumer.queue);
        let reply = if self.next_due <= unix_millis() {
            match self.ask(&delay::move_due(&queue)).await? {
                refusal @ Reply::Error(_) => match self.ask(&delay::load_script()).await?.text() {
                    Some(hash) => self.ask(&delay::move_due_by_hash(&queue, hash)).await?,
                    None => refusal,
                },
                reply => reply,
            }
        } else if self.due_check_at <= Instant::now() {
            self.ask(&delay::ask_next_due(&queue)).await?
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
            let longest = if self.count > 1 || !self.courier.link.is_reading.get() {
                BURST_TIMEOUT
            } else {
                self.block_time
            };
            // For Redis, 0 means for ever, and old versions round down.
            let until_due =
                Duration::from_millis(self.next_due.saturating_sub(unix_millis()).max(2));
            return self.pop(longest.min(until_due), taken).await;
        }
        let mut popping = pin!(self.pop(Duration::ZERO, taken));
        if let Ok(result) = timeout(RESERVATION_TIMEOUT, &mut popping).await {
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
        let first = match self.holder.clone() {
            _ if self.has_ended() => return Ok(None),
            None => self.pop_plain(block_time, taken).await?,
            Some(holder) => self.pop_leased(&holder, block_time, taken).await?,
        };
        Ok(first.error().map(Into::into))
    }

    /// Returns the reply to the first pop.
    async fn pop_plain(
        &mut self,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let (queue, more) = (&*self.courier.consumer.queue, self.count - 1);
        let mut keep = |reply: &Reply| {
            taken.extend(reply.bytes().map(|it| Taken {
                packet: it.clone(),
                lease: None,
            }))
        };
        self.connection.send(&match block_time {
            Duration::ZERO => command("RPOP", queue),
            _ => command("BRPOP", (queue, block_time.as_secs_f64())),
        });
        match more {
            0 => {}
            // Each lone call comes here, and a script would slow it down.
            1 => self.connection.send(&command("RPOP", (queue, 1))),
            _ => self.connection.send(&command(
                "EVAL",
                (POP_MORE, 1, queue, more, MAX_BATCH_BYTES),
            )),
        }
        let first = self.reply(block_time).await?;
        keep(first.items().get(1).unwrap_or(&first));
        // If an ACL refuses this one, the batches stay small.
        if more > 0 {
            self.reply(Duration::ZERO)
                .await?
                .items()
                .iter()
                .for_each(keep);
        }
        Ok(first)
    }

    /// Each message gets a key of its own, since stock sweepers expect that.
    async fn pop_leased(
        &mut self,
        holder: &Rc<Holder>,
        block_time: Duration,
        taken: &mut Vec<Taken>,
    ) -> io::Result<Reply> {
        let leases = Vec::from_iter((0..self.count).map(|_| holder.lease(block_time)));
        let pop = |name, lease: &Rc<Lease>| {
            command(
                name,
                (&*holder.queue, &*lease.key.borrow(), "RIGHT", "LEFT"),
            )
        };
        let mut commands = holder.announce(&leases);
        let first = commands.len();
        commands.extend(leases.iter().map(|it| pop("LMOVE", it)));
        let blocking = (!block_time.is_zero()).then(|| {
            pop("BLMOVE", &leases[0])
                .arg(block_time.as_secs_f64())
                .clone()
        });

        for (index, command) in commands.iter().enumerate() {
            self.connection.send(
                blocking
                    .as_ref()
                    .filter(|_| index == first)
                    .unwrap_or(command),
            );
        }
        let mut replies = Vec::new();
        let mut result = self.replies(commands.len(), block_time, &mut replies).await;
        // Only reading makes room on a full broker.
        if result.is_ok()
            && replies[first].is_out_of_memory()
            && replies[first..].iter().all(|it| it.bytes().is_none())
        {
            commands
                .iter()
                .for_each(|it| self.connection.send(&even_if_full(&holder.queue, it)));
            replies.clear();
            result = self.replies(commands.len(), block_time, &mut replies).await;
            if replies.get(first) == Some(&Reply::Nil) {
                sleep(block_time.min(BURST_TIMEOUT)).await;
            }
        }

        let mut unanswered = Vec::new();
        for (index, lease) in (first..).zip(leases) {
            match replies.get(index) {
                Some(Reply::Text(packet)) => {
                    lease.hold();
                    taken.push(Taken {
                        packet: packet.clone(),
                        lease: Some(lease),
                    });
                }
                Some(_) => lease.forget(),
                None => unanswered.push(lease),
            }
        }
        if !unanswered.is_empty() {
            // These keys may have got a message. Redis may also not know yet that the connection has closed,
            // and fill them until the pop times out.
            let holder = Rc::clone(holder);
            self.courier.context.spawn_once(async move {
                holder.change(unanswered.clone(), Change::Recover).await;
                sleep(block_time + REPLACEMENT_GRACE).await;
                holder.change(unanswered, Change::PutBack).await;
            });
        }
        result.map(|()| replies.swap_remove(first))
    }

    async fn replies(
        &mut self,
        count: usize,
        block_time: Duration,
        replies: &mut Vec<Reply>,
    ) -> io::Result<()> {
        while replies.len() < count {
            replies.push(self.reply(block_time).await?);
        }
        Ok(())
    }

    fn report(&self, step: &'static str, action: &str, error: &str) {
        let (endpoint, queue) = (
            &self.courier.link.broker.endpoint,
            &self.courier.consumer.queue,
        );
        self.courier.link.broker.note_error(error);
        let message = format!("{endpoint}: {action} {queue}: {error}");
        self.courier.context.emit(Event::ConsumerFailed {
            consumer: self.courier.consumer.id,
            step,
            message,
        });
    }
}
