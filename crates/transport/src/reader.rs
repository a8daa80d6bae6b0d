//! Reads one queue on one connection.
//!
//! A read is a blocking pop, and behind it a pop of as many messages as the handlers have lately dealt with
//! at once. The next read begins only when that batch is dispatched.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use imqueue_redis::keys::is_reply_queue;
use imqueue_udp_net::{Level, unix_millis};
use redis::Cmd;
use tokio::select;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::connection::Connection;
use crate::consumer::{Consumer, Link};
use crate::lease::{self, End};
use crate::resp::Reply;
use crate::routing::Message;
use crate::worker::Worker;
use crate::writer::{CallError, REPLACEMENT_GRACE, command, even_if_full};
use crate::{ConsumerKind, Event, delay};

const MAX_COUNT: usize = 32;
/// The count stays so low that a batch like the last one would have at most so many bytes.
const MAX_BATCH_BYTES: usize = 512_000;
/// A large count must not wait for the next burst, which may be of slow messages.
const BURST_TIMEOUT: Duration = Duration::from_millis(50);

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
    worker: &Rc<Worker>,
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
    let reader = Reader {
        worker: Rc::clone(worker),
        consumer: Rc::clone(consumer),
        link: Rc::clone(link),
        watch: Rc::clone(&watch),
        connection,
        block_time,
        lease_ttl: options.lease_ttl,
        count: 1,
        next_due: u64::MAX,
        due_check_at: Instant::now(),
    };
    let mut reading = Box::pin(reader.run());
    select! {
        biased;
        () = &mut reading => return,
        () = link.life.cancelled() => {}
        () = overdue(worker, link, &watch, block_time) => {}
        () = unblock_when_closed(worker, consumer, link, &watch, client_id) => {}
    }
    watch.is_retired.set(true);
    worker.spawn_once(async move {
        while timeout(LAST_READ_TIMEOUT, &mut reading).await.is_err()
            && watch.deadline.get().is_none()
        {}
    });
}

/// Resolves when this connection is silent although its broker replies on another.
async fn overdue(worker: &Worker, link: &Link, watch: &Watch, block_time: Duration) {
    loop {
        let deadline = watch.deadline.get();
        sleep_until(deadline.unwrap_or_else(|| Instant::now() + block_time)).await;
        if deadline.is_some() && watch.deadline.get() == deadline {
            link.broker.replied_a_while_ago(worker).await;
            if watch.deadline.get() == deadline {
                return;
            }
        }
    }
}

/// To close the connection would lose a message that is on its way. If Redis refuses to unblock it, the pop
/// ends by its own timeout. This never resolves.
async fn unblock_when_closed(
    worker: &Worker,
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
            .call_one(worker, &command("CLIENT", ("UNBLOCK", id)))
            .await
    {
        sleep(Duration::from_millis(10)).await;
    }
    pending().await
}

struct Reader {
    worker: Rc<Worker>,
    consumer: Rc<Consumer>,
    link: Rc<Link>,
    watch: Rc<Watch>,
    connection: Connection,
    block_time: Duration,
    lease_ttl: Option<Duration>,
    /// The most messages that the next read takes.
    count: usize,
    /// When the next delayed message is due, in ms since 1970.
    next_due: u64,
    due_check_at: Instant,
}

/// What a read has taken out of the queue.
#[derive(Default)]
struct Taken {
    packets: Vec<Bytes>,
    /// With `safeDelivery`: the key of each packet.
    leases: Vec<String>,
    /// The error reply to the blocking pop.
    refusal: Option<String>,
}

impl Reader {
    async fn run(mut self) {
        while !self.consumer.closed.is_cancelled() && !self.watch.is_retired.get() {
            if self.move_due().await.is_err() {
                return;
            }
            let mut taken = Taken::default();
            let result = self.pop(&mut taken).await;
            let refusal = taken.refusal.take();
            self.dispatch(taken).await;
            if result.is_err() {
                return;
            }
            if let Some(error) = refusal {
                let step = if self.lease_ttl.is_some() {
                    "OnReadSafe"
                } else {
                    "OnReadUnsafe"
                };
                self.report(step, "cannot read", &error);
                self.consumer
                    .unless_ended(&self.link, sleep(RETRY_DELAY))
                    .await;
            }
        }
    }

    /// The next reply, which may take `block_time`. Its deadline moves while bytes come.
    async fn reply(&mut self, block_time: Duration) -> io::Result<Reply> {
        let (connection, watch) = (&mut self.connection, &self.watch);
        let (patience, mut received) =
            (block_time + self.worker.settings.routing.ping_timeout, None);
        let reply = poll_fn(|context| {
            let poll = connection.poll_reply(context);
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
        let queue = Rc::clone(&self.consumer.queue);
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

    /// Even if the connection fails, `taken` has what has arrived.
    async fn pop(&mut self, taken: &mut Taken) -> io::Result<()> {
        if self.consumer.closed.is_cancelled() || self.watch.is_retired.get() {
            return Ok(());
        }
        let longest = if self.count > 1 {
            BURST_TIMEOUT
        } else {
            self.block_time
        };
        // For Redis, 0 means for ever, and old versions round down.
        let until_due = Duration::from_millis(self.next_due.saturating_sub(unix_millis()).max(2));
        let block_time = longest.min(until_due);
        match self.lease_ttl {
            None => self.pop_plain(block_time, taken).await,
            Some(ttl) => self.pop_leased(block_time, ttl, taken).await,
        }
    }

    async fn pop_plain(&mut self, block_time: Duration, taken: &mut Taken) -> io::Result<()> {
        let (queue, more) = (&*self.consumer.queue, self.count - 1);
        self.connection
            .send(&command("BRPOP", (queue, block_time.as_secs_f64())));
        if more > 0 {
            self.connection.send(&command("RPOP", (queue, more)));
        }
        let first = self.reply(block_time).await?;
        taken
            .packets
            .extend(first.items().get(1).and_then(Reply::bytes).cloned());
        taken.refusal = first.error().map(Into::into);
        // If an ACL refuses this one, each read takes one message.
        if more > 0 {
            let rest = self.reply(Duration::ZERO).await?;
            taken
                .packets
                .extend(rest.items().iter().filter_map(Reply::bytes).cloned());
        }
        Ok(())
    }

    /// Each message gets a key of its own, since stock sweepers expect that.
    async fn pop_leased(
        &mut self,
        block_time: Duration,
        ttl: Duration,
        taken: &mut Taken,
    ) -> io::Result<()> {
        let queue = Rc::clone(&self.consumer.queue);
        let keys = Vec::from_iter(
            (0..self.count).map(|_| lease::new_key(&self.worker, &queue, block_time + ttl)),
        );
        let ends = |key| (&*queue, key, "RIGHT", "LEFT");
        self.connection.send(&command(
            "BLMOVE",
            (ends(&keys[0]), block_time.as_secs_f64()),
        ));
        keys[1..]
            .iter()
            .for_each(|key| self.connection.send(&command("LMOVE", ends(key))));

        let mut replies = Vec::new();
        let result = async {
            while replies.len() < keys.len() {
                replies.push(self.reply(block_time).await?);
            }
            // Only reading makes room on a full broker.
            if replies[0].error().is_some_and(|it| it.starts_with("OOM")) {
                replies[0] = self
                    .ask(&even_if_full(&queue, "LMOVE", ends(&keys[0])))
                    .await?;
                if replies[0] == Reply::Nil {
                    sleep(BURST_TIMEOUT).await;
                }
            }
            Ok(())
        };
        let result = result.await;
        taken.refusal = replies.first().and_then(Reply::error).map(Into::into);
        let mut unanswered = Vec::new();
        for (index, key) in keys.into_iter().enumerate() {
            match replies.get(index) {
                Some(Reply::Text(packet)) => {
                    taken.packets.push(packet.clone());
                    taken.leases.push(key);
                }
                _ if result.is_err() => unanswered.push(key),
                _ => {}
            }
        }
        if result.is_err() {
            self.recover(unanswered, block_time);
        }
        result
    }

    /// These keys may have got a message. Redis may also not know yet that the connection has closed, and
    /// fill them until the pop times out.
    fn recover(&self, keys: Vec<String>, block_time: Duration) {
        let (link, queue) = (Rc::clone(&self.link), Rc::clone(&self.consumer.queue));
        self.worker.spawn(async move |worker| {
            for delay in [Duration::ZERO, block_time + REPLACEMENT_GRACE] {
                sleep(delay).await;
                for key in &keys {
                    lease::put_back(worker, &link.broker, key, &queue).await;
                }
            }
        });
    }

    /// Hands the messages to the user, and puts back those that no handler has got.
    async fn dispatch(
        &mut self,
        Taken {
            mut packets,
            leases,
            ..
        }: Taken,
    ) {
        self.count = 1;
        if packets.is_empty() {
            return;
        }
        let (worker, broker, queue) = (&self.worker, &self.link.broker, &self.consumer.queue);
        let (batch, ttl) = (worker.new_batch_id(), self.lease_ttl.unwrap_or_default());
        for (index, key) in leases.into_iter().enumerate() {
            let end = lease::hold(worker, broker, queue, key, ttl);
            worker.leases.borrow_mut().insert((batch, index), end);
        }
        let (count, is_fast) = match self.consumer.closed.is_cancelled() {
            true => (0, false),
            false => {
                worker
                    .dispatch(self.consumer.id, batch, broker, packets.clone())
                    .await
            }
        };
        if is_fast {
            let largest = packets
                .iter()
                .map(Bytes::len)
                .max()
                .unwrap_or_default()
                .max(1);
            self.count = (2 * count)
                .min(MAX_BATCH_BYTES / largest)
                .clamp(1, MAX_COUNT);
        }
        if count >= packets.len() {
            return;
        }
        if self.lease_ttl.is_none() {
            return self.put_back(packets.split_off(count)).await;
        }
        // The oldest goes last, so that it ends up in front.
        let returns = (count..packets.len()).rev().filter_map(|index| {
            let (sender, done) = oneshot::channel();
            worker
                .leases
                .borrow_mut()
                .remove(&(batch, index))?
                .send(End::PutBack(sender))
                .ok()?;
            Some(done)
        });
        join_all(Vec::from_iter(returns)).await;
    }

    async fn put_back(&self, packets: Vec<Bytes>) {
        let (worker, broker, queue) = (&self.worker, &self.link.broker, &self.consumer.queue);
        let newest_first = Vec::from_iter(packets.iter().rev().map(|it| &it[..]));
        let push = broker.move_data(worker, queue, "RPUSH", (&**queue, newest_first));
        match push.await {
            Ok(Reply::Integer(_)) => {}
            Err(CallError::Unknown) if worker.settings.routing.outbox_bytes.is_none() => {
                let count = packets.len();
                let problem = format!(
                    "{count} messages of {queue} were put back, but it did not confirm that"
                );
                worker.log_about(broker, Level::Error, "putBackFailed", problem);
            }
            // Any broker will do.
            _ => worker.send(packets.into_iter().map(|packet| Message {
                key: Rc::clone(queue),
                packet,
                ..Message::default()
            })),
        }
    }

    fn report(&self, step: &'static str, action: &str, error: &str) {
        let (endpoint, queue) = (&self.link.broker.endpoint, &self.consumer.queue);
        let message = format!("{endpoint}: {action} {queue}: {error}");
        self.worker.emit(Event::ConsumerFailed {
            consumer: self.consumer.id,
            step,
            message,
        });
    }
}
