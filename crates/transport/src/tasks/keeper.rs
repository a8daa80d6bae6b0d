//! Keeps the leases of one transport on one broker, and returns those of dead consumers.
//!
//! It has a connection of its own, so that no large message holds back a heartbeat. Each step serves all queues
//! in one round trip, and can be repeated.
//! It compares no clocks: a consumer is dead if its counter stands still while ours goes on.

use std::collections::HashMap;
use std::mem;
use std::rc::{Rc, Weak};
use std::time::Duration;

use imqueue_redis::keys::{consumers_key, dead_letter_key, index_key, is_reply_queue};
use imqueue_udp_net::Level;
use redis::{Cmd, cmd};
use tokio::select;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::broker::Broker;
use crate::calls::backoff;
use crate::connection::{Connection, command, even_if_full};
use crate::context::Context;
use crate::lease::{ALONE_AFTER, Change, Holder, Job, Jobs, Lease};
use crate::resp::Reply;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A consumer that has missed so many heartbeats is dead.
const MAX_MISSED: u32 = 5;

/// Adds a space to the message of a lease, unless it ends with `ARGV[1]` spaces. Then moves it, if there is
/// a second key. LTRIM writes nothing, but a full Redis then allows the other commands. A reader of gzip
/// ignores only what follows a zero byte.
const COUNT_AND_MOVE: &str =
    "local packet, spaces = redis.call('LINDEX', KEYS[1], 0), string.rep(' ', ARGV[1])
if not packet then return 0 end
redis.call('LTRIM', KEYS[1], 0, -1)
if packet:sub(#packet - #spaces + 1) ~= spaces then
  local gap = packet:byte() == 31 and packet:byte(-1) ~= 32 and string.char(0) or ''
  redis.call('LSET', KEYS[1], 0, packet .. gap .. ' ')
end
if KEYS[2] then redis.call('LMOVE', KEYS[1], KEYS[2], 'LEFT', ARGV[2]) end
return 1";

/// The key of its queue, and its id.
type ConsumerName = (Rc<str>, String);

struct Keeper {
    context: Rc<Context>,
    broker: Rc<Broker>,
    connection: Option<Connection>,
    /// After this silence, the connection is replaced. It follows the round trip, as the timeout of TCP does.
    patience: Duration,
    holders: Vec<Rc<Holder>>,
    /// The counter of each, and for how many of our heartbeats that has not changed.
    peers: HashMap<ConsumerName, (Reply, u32)>,
}

/// The way to the keeper of this broker, which starts with the first call. `None` if the broker is gone.
pub(crate) fn jobs(context: &Rc<Context>, broker: &Broker) -> Option<Jobs> {
    let broker = context.broker(broker.id)?;
    let mut jobs = broker.keeper.borrow_mut();
    Some(jobs.get_or_insert_with(|| start(context, &broker)).clone())
}

/// A keeper ends when the Redis of its broker is lost.
fn start(context: &Rc<Context>, broker: &Rc<Broker>) -> Jobs {
    let ((jobs, mut receiver), life) = (mpsc::unbounded_channel(), broker.life.borrow().clone());
    let mut keeper = Keeper {
        context: Rc::clone(context),
        broker: Rc::clone(broker),
        connection: None,
        patience: context.settings.routing.ping_timeout,
        holders: Vec::new(),
        peers: HashMap::new(),
    };
    context.spawn(async move |_| {
        select! {
            biased;
            () = life.cancelled() => {}
            () = keeper.run(&mut receiver) => {}
        }
    });
    jobs
}

impl Keeper {
    async fn run(&mut self, receiver: &mut mpsc::UnboundedReceiver<Job>) {
        let mut beat_at = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            let mut jobs = Vec::new();
            if timeout_at(beat_at, receiver.recv_many(&mut jobs, 1000)).await == Ok(0) {
                return;
            }
            self.work(jobs).await;
            if Instant::now() >= beat_at {
                self.retire().await;
                self.renew().await;
                let dead = self.beat().await;
                self.take_over(dead).await;
                beat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
        }
    }

    async fn work(&mut self, jobs: Vec<Job>) {
        let (mut deleted, mut forgotten, mut finished) = (Vec::new(), Vec::new(), Vec::new());
        let (mut changes, mut abandoned) = (Vec::new(), Vec::new());
        for job in jobs {
            match job {
                Job::Keep(holder) => self.holders.push(holder),
                Job::Delete(lease) => deleted.push(lease),
                Job::Forget(lease) => forgotten.push(lease),
                Job::Change(leases, change, answer) => changes.push((leases, change, answer)),
                Job::Reclaim(leases) => abandoned.extend(leases),
                Job::Finish(sender) => finished.push(sender),
            }
        }
        let steps = changes.iter().flat_map(|(leases, change, _)| {
            leases.iter().map(|it| {
                (
                    it.key.borrow().clone(),
                    it.holder.queue.to_string(),
                    *change,
                )
            })
        });
        let mut replies = self.change(steps.collect()).await.into_iter();
        for (leases, change, answer) in changes {
            let refusals = replies
                .by_ref()
                .take(leases.len())
                .filter(|it| it.error().is_some());
            let is_done = refusals.count() == 0;
            if is_done && !matches!(change, Change::Count(_) | Change::Recover) {
                forgotten.extend(leases);
            }
            answer.send(is_done).ok();
        }
        self.end(deleted, forgotten).await;
        self.reclaim(abandoned).await;
        if !finished.is_empty() {
            self.retire().await;
        }
    }

    async fn end(&mut self, deleted: Vec<Rc<Lease>>, forgotten: Vec<Rc<Lease>>) {
        let keys =
            |leases: &[Rc<Lease>]| Vec::from_iter(leases.iter().map(|it| it.key.borrow().clone()));
        let mut commands =
            Vec::from_iter((!deleted.is_empty()).then(|| command("DEL", keys(&deleted))));
        let ended = [deleted, forgotten].concat();
        for leases in ended.chunk_by(|a, b| Rc::ptr_eq(&a.holder, &b.holder)) {
            commands.extend(
                leases[0]
                    .holder
                    .index
                    .iter()
                    .map(|index| command("SREM", (index, keys(leases)))),
            );
        }
        self.call(commands).await;
    }

    /// Takes keys, each with its queue. Returns a reply for each.
    async fn change(&mut self, steps: Vec<(String, String, Change)>) -> Vec<Reply> {
        let script = |(key, queue, change): &(String, String, Change)| {
            let deaths = match change {
                Change::Blame if !is_reply_queue(queue) => ALONE_AFTER,
                Change::Count(deaths) => *deaths,
                _ => 0,
            };
            match destination(queue, *change) {
                Some((to, side)) => command("EVAL", (COUNT_AND_MOVE, 2, key, to, deaths, side)),
                None => command("EVAL", (COUNT_AND_MOVE, 1, key, deaths)),
            }
        };
        let replies = self.call(steps.iter().map(script).collect()).await;
        if replies.iter().all(|it| it.error().is_none()) {
            return replies;
        }
        // Without scripts, no death is counted. But the messages still return.
        let moves = steps
            .iter()
            .map(|(key, queue, change)| match destination(queue, *change) {
                Some((to, side)) => command("LMOVE", (key, to, "LEFT", side)),
                None => cmd("PING"),
            });
        self.call(moves.collect()).await
    }

    /// Takes keys, each with its queue. Returns a reply for each.
    async fn reclaim(&mut self, leases: Vec<(String, String)>) -> Vec<Reply> {
        let steps = leases
            .into_iter()
            .map(|(key, queue)| (key, queue, Change::Blame));
        let replies = self.change(steps.collect()).await;
        let count = replies
            .iter()
            .filter(|it| matches!(it, Reply::Integer(1) | Reply::Text(_)))
            .count();
        if count > 0 {
            let line = format!("{count} messages of abandoned leases are back in their queues");
            self.context
                .log_about(&self.broker, Level::Warn, "leasesReturned", line);
        }
        replies
    }

    /// Stock sweepers know only the expiry in the key.
    async fn renew(&mut self) {
        let (now, mut due) = (Instant::now(), Vec::new());
        for holder in &self.holders {
            let mut held = holder.held.borrow_mut();
            held.retain(|it| it.strong_count() > 0);
            let leases = held
                .iter()
                .filter_map(Weak::upgrade)
                .filter(|it| it.renew_at.get() <= now);
            due.extend(leases.map(|lease| (lease, holder.new_key(Duration::ZERO))));
        }
        // The index has both keys meanwhile, in case this process dies.
        let index = |name, lease: &Lease, key: &str| {
            Some(command(name, (lease.holder.index.as_ref()?, key)))
        };
        // A connection that we have given up may deliver this late. With a heartbeat, the index is still found.
        let adds = due.iter().filter_map(|(lease, (new, _))| {
            Some([lease.holder.heartbeat(), index("SADD", lease, new)?])
        });
        let renames = due
            .iter()
            .map(|(lease, (new, _))| command("RENAME", (&*lease.key.borrow(), new)));
        let replies = self
            .call(adds.flatten().chain(renames).collect())
            .await
            .into_iter()
            .rev();

        let mut removals = Vec::new();
        for ((lease, (mut unused, renew_at)), reply) in due.into_iter().rev().zip(replies) {
            // Then it was renamed by an earlier attempt, or somebody else has taken it.
            if reply.error().is_none_or(is_missing_key) {
                unused = lease.key.replace(unused);
                lease.renew_at.set(renew_at);
            }
            removals.extend(index("SREM", &lease, &unused));
        }
        self.call(removals).await;
    }

    /// Sends the heartbeats. Returns the other consumers of those queues whose heartbeats have stopped.
    async fn beat(&mut self) -> Vec<ConsumerName> {
        let holders = Vec::from_iter(self.holders.iter().filter(|it| it.index.is_some()).cloned());
        let commands = holders
            .iter()
            .flat_map(|it| [it.heartbeat(), command("HGETALL", consumers_key(&it.queue))]);
        let replies = self.call(commands.collect()).await;
        let before = mem::take(&mut self.peers);

        // If Redis refuses our heartbeat, it also refuses theirs.
        for (holder, replies) in holders
            .iter()
            .zip(replies.chunks(2))
            .filter(|it| it.1[0].error().is_none())
        {
            for pair in replies[1].items().chunks_exact(2) {
                let name = (
                    Rc::clone(&holder.queue),
                    pair[0].text().unwrap_or_default().to_owned(),
                );
                let missed = before
                    .get(&name)
                    .filter(|it| it.0 == pair[1])
                    .map_or(0, |it| it.1 + 1);
                self.peers.insert(name, (pair[1].clone(), missed));
            }
        }
        let dead = self
            .peers
            .iter()
            .filter(|(_, (_, missed))| *missed >= MAX_MISSED);
        dead.map(|(name, _)| name.clone()).collect()
    }

    async fn take_over(&mut self, dead: Vec<ConsumerName>) {
        let indexes = Vec::from_iter(dead.iter().map(|(queue, id)| index_key(queue, id)));
        let members = self
            .call(indexes.iter().map(|it| command("SMEMBERS", it)).collect())
            .await;
        let (mut leases, mut removals) = (Vec::new(), Vec::new());
        for (((queue, _), index), keys) in dead.iter().zip(&indexes).zip(&members) {
            for key in keys.items().iter().filter_map(Reply::text) {
                leases.push((key.to_owned(), queue.to_string()));
                removals.push(command("SREM", (index, key)));
            }
        }
        let returned = removals
            .into_iter()
            .zip(self.reclaim(leases).await)
            .filter(|it| it.1.error().is_none());
        self.call(returned.map(|it| it.0).collect()).await;
        self.unlist(dead).await;
    }

    /// Lets go of the holders that have ended.
    async fn retire(&mut self) {
        let ended = self
            .holders
            .extract_if(.., |it| Rc::strong_count(it) == 1)
            .filter(|it| it.index.is_some());
        let ended = ended
            .map(|it| (Rc::clone(&it.queue), it.id.clone()))
            .collect();
        self.unlist(ended).await;
        if self.holders.is_empty() {
            self.connection = None;
        }
    }

    /// A consumer that has left a lease stays listed, so that another one returns it.
    async fn unlist(&mut self, consumers: Vec<ConsumerName>) {
        let questions = consumers
            .iter()
            .map(|(queue, id)| command("EXISTS", index_key(queue, id)));
        let answers = self.call(questions.collect()).await;
        let clean = consumers
            .iter()
            .zip(answers)
            .filter(|it| it.1 == Reply::Integer(0));
        self.call(
            clean
                .map(|((queue, id), _)| command("HDEL", (consumers_key(queue), id)))
                .collect(),
        )
        .await;
    }

    /// Runs commands, even if Redis is full. It logs an error reply.
    async fn call(&mut self, commands: Vec<Cmd>) -> Vec<Reply> {
        let mut replies = self.repeat_until_answered(&commands).await;
        if replies.iter().any(Reply::is_out_of_memory) {
            let queue = &self.context.settings.first_queue;
            let refused = commands
                .iter()
                .zip(&replies)
                .filter(|(_, it)| it.is_out_of_memory());
            let forced = Vec::from_iter(refused.map(|(it, _)| even_if_full(queue, it)));
            let answers = self.repeat_until_answered(&forced).await;
            replies
                .iter_mut()
                .filter(|it| it.is_out_of_memory())
                .zip(answers)
                .for_each(|(old, new)| *old = new);
        }
        if let Some(error) = replies
            .iter()
            .filter_map(Reply::error)
            .find(|it| !is_missing_key(it))
        {
            let problem = format!("it refuses what \"safeDelivery\" needs: {error}");
            self.context
                .log_about(&self.broker, Level::Warn, "leaseFailed", problem);
        }
        replies
    }

    async fn repeat_until_answered(&mut self, commands: &[Cmd]) -> Vec<Reply> {
        let mut delays = backoff();
        while !commands.is_empty() {
            if let Some(replies) = self.attempt(commands).await {
                return replies;
            }
            // The others may have had the same trouble.
            self.peers.clear();
            sleep(delays.next().unwrap_or_default()).await;
        }
        Vec::new()
    }

    async fn attempt(&mut self, commands: &[Cmd]) -> Option<Vec<Reply>> {
        let (context, broker) = (&self.context, &self.broker);
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                broker.connected(context).await.then_some(())?;
                let opened = broker
                    .connect(
                        context,
                        &context.settings.first_queue,
                        "leases",
                        &cmd("PING"),
                    )
                    .await;
                opened
                    .inspect_err(|error| context.connection_failed(broker, error))
                    .ok()?
                    .0
            }
        };
        commands.iter().for_each(|it| connection.send(it));
        let (mut replies, sent_at) = (Vec::new(), Instant::now());
        while replies.len() < commands.len() {
            let before = (connection.delivered(), connection.received);
            match timeout(self.patience, connection.reply()).await {
                Ok(reply) => replies.push(reply.ok()?),
                Err(_) if (connection.delivered(), connection.received) == before => {
                    self.patience *= 2;
                    return None;
                }
                Err(_) => {}
            }
        }
        self.patience = (2 * sent_at.elapsed()).max(context.settings.routing.ping_timeout);
        self.connection = Some(connection);
        Some(replies)
    }
}

/// The list that a message moves to, and its end.
fn destination(queue: &str, change: Change) -> Option<(String, &'static str)> {
    match change {
        Change::PutBack | Change::Recover | Change::Blame => Some((queue.to_owned(), "RIGHT")),
        Change::Bury => Some((dead_letter_key(queue), "LEFT")),
        Change::Count(_) => None,
    }
}

fn is_missing_key(error: &str) -> bool {
    error.contains("no such key")
}
