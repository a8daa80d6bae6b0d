//! Keeps the leases of one transport on one broker, and returns those of dead consumers.
//!
//! It has a connection of its own, so that no large message holds back a heartbeat. All its commands can be
//! repeated. It compares no clocks: a consumer is dead if its counter stands still while ours goes on.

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

use crate::connection::{Connection, command, even_if_full};
use crate::lease::{ALONE_AFTER, Change, Holder, Job, Jobs, Lease};
use crate::resp::Reply;
use crate::worker::Worker;
use crate::writer::{Broker, backoff};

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

/// By consumer: its counter, and for how many of our heartbeats that has not changed.
type Peers = HashMap<String, (Reply, u32)>;

struct Keeper {
    worker: Rc<Worker>,
    broker: Rc<Broker>,
    connection: Option<Connection>,
    holders: Vec<Rc<Holder>>,
    /// By the id of the holder that watches them.
    peers: HashMap<String, Peers>,
}

/// Starts a keeper, which ends when the Redis of this broker is lost.
pub(crate) fn start(worker: &Rc<Worker>, broker: &Rc<Broker>) -> Jobs {
    let ((jobs, mut receiver), life) = (mpsc::unbounded_channel(), broker.life.borrow().clone());
    let mut keeper = Keeper {
        worker: Rc::clone(worker),
        broker: Rc::clone(broker),
        connection: None,
        holders: Vec::new(),
        peers: HashMap::new(),
    };
    worker.spawn(async move |_| {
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
                for holder in self.holders.clone() {
                    self.renew(&holder).await;
                    self.beat(&holder).await;
                }
                beat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
        }
    }

    async fn work(&mut self, jobs: Vec<Job>) {
        let (mut deleted, mut forgotten, mut finished) = (Vec::new(), Vec::new(), Vec::new());
        for job in jobs {
            match job {
                Job::Keep(holder) => self.holders.push(holder),
                Job::Delete(lease) => deleted.push(lease),
                Job::Forget(lease) => forgotten.push(lease),
                Job::Change(leases, change, answer) => {
                    let keys = leases
                        .iter()
                        .map(|it| (it.key.borrow().clone(), it.holder.queue.to_string()));
                    let is_done = self.change(keys.collect(), change).await.is_some();
                    if is_done && !matches!(change, Change::Count(_) | Change::Recover) {
                        forgotten.extend(leases);
                    }
                    answer.send(is_done).ok();
                }
                Job::Reclaim(leases) => drop(self.reclaim(leases).await),
                Job::Finish(sender) => finished.push(sender),
            }
        }
        self.end(deleted, forgotten).await;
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

    /// Takes each key with its queue. Returns how many had a message, or `None` if Redis has refused one.
    async fn change(&mut self, leases: Vec<(String, String)>, change: Change) -> Option<usize> {
        let target = |queue: &str| match change {
            Change::PutBack | Change::Recover | Change::Blame => Some((queue.to_owned(), "RIGHT")),
            Change::Bury => Some((dead_letter_key(queue), "LEFT")),
            Change::Count(_) => None,
        };
        let scripts = leases.iter().map(|(key, queue)| {
            let deaths = match change {
                Change::Blame if !is_reply_queue(queue) => ALONE_AFTER,
                Change::Count(deaths) => deaths,
                _ => 0,
            };
            match target(queue) {
                Some((to, side)) => command("EVAL", (COUNT_AND_MOVE, 2, key, to, deaths, side)),
                None => command("EVAL", (COUNT_AND_MOVE, 1, key, deaths)),
            }
        });
        let mut replies = self.call(scripts.collect()).await;
        if replies.iter().any(|it| it.error().is_some()) {
            // Without scripts, no death is counted. But the messages still return.
            let moves = leases.iter().filter_map(|(key, queue)| {
                target(queue).map(|(to, side)| command("LMOVE", (key, to, "LEFT", side)))
            });
            replies = self.call(moves.collect()).await;
        }
        let moved = replies
            .iter()
            .filter(|it| matches!(it, Reply::Integer(1) | Reply::Text(_)));
        replies
            .iter()
            .all(|it| it.error().is_none())
            .then(|| moved.count())
    }

    async fn reclaim(&mut self, leases: Vec<(String, String)>) -> Option<()> {
        let count = self.change(leases, Change::Blame).await?;
        if count > 0 {
            let line = format!("{count} messages of abandoned leases are back in their queues");
            self.worker
                .log_about(&self.broker, Level::Warn, "leasesReturned", line);
        }
        Some(())
    }

    /// Stock sweepers know only the expiry in the key.
    async fn renew(&mut self, holder: &Holder) {
        holder.held.borrow_mut().retain(|it| it.strong_count() > 0);
        let now = Instant::now();
        let due = Vec::from_iter(
            (holder.held.borrow().iter().filter_map(Weak::upgrade))
                .filter(|it| it.renew_at.get() <= now)
                .map(|lease| (lease, holder.new_key(Duration::ZERO))),
        );
        if due.is_empty() {
            return;
        }
        // The index has both keys meanwhile, in case this process dies.
        let add = |index| {
            due.iter()
                .map(move |(_, (new, _))| command("SADD", (index, new)))
        };
        let renames = due
            .iter()
            .map(|(lease, (new, _))| command("RENAME", (&*lease.key.borrow(), new)));
        let commands = Vec::from_iter(holder.index.iter().flat_map(add).chain(renames));
        let replies = self.call(commands).await.into_iter().rev();

        let mut unused = Vec::new();
        for ((lease, (mut key, renew_at)), reply) in due.into_iter().rev().zip(replies) {
            // Then it was renamed by an earlier attempt, or somebody else has taken it.
            if reply.error().is_none_or(is_missing_key) {
                key = lease.key.replace(key);
                lease.renew_at.set(renew_at);
            }
            unused.push(key);
        }
        self.call(Vec::from_iter(
            holder
                .index
                .iter()
                .map(|index| command("SREM", (index, &unused))),
        ))
        .await;
    }

    /// Sends a heartbeat, and looks at those of the other consumers of that queue.
    async fn beat(&mut self, holder: &Holder) {
        if holder.index.is_none() {
            return;
        }
        let commands = vec![
            holder.heartbeat(),
            command("HGETALL", consumers_key(&holder.queue)),
        ];
        // If Redis refuses our heartbeat, it also refuses theirs.
        let [Reply::Integer(_), Reply::Array(all)] = &self.call(commands).await[..] else {
            return drop(self.peers.remove(&holder.id));
        };
        let before = self.peers.remove(&holder.id).unwrap_or_default();
        let peers = Peers::from_iter(all.chunks_exact(2).filter_map(|pair| {
            let (id, counter) = (pair[0].text()?, &pair[1]);
            let missed = before
                .get(id)
                .filter(|it| it.0 == *counter)
                .map_or(0, |it| it.1 + 1);
            Some((id.to_owned(), (counter.clone(), missed)))
        }));
        for (id, _) in peers
            .iter()
            .filter(|(_, (_, missed))| *missed >= MAX_MISSED)
        {
            self.take_over(&holder.queue, id).await;
        }
        self.peers.insert(holder.id.clone(), peers);
    }

    async fn take_over(&mut self, queue: &str, id: &str) {
        let index = index_key(queue, id);
        let members = self.call(vec![command("SMEMBERS", &index)]).await;
        let keys = Vec::from_iter(members[0].items().iter().filter_map(Reply::text));
        let leases = keys.iter().map(|key| ((*key).to_owned(), queue.to_owned()));
        if !keys.is_empty() && self.reclaim(leases.collect()).await.is_some() {
            self.call(vec![command("SREM", (&index, keys))]).await;
        }
        self.unlist(queue, id).await;
    }

    /// Lets go of the holders that have ended.
    async fn retire(&mut self) {
        let ended;
        (ended, self.holders) = mem::take(&mut self.holders)
            .into_iter()
            .partition(|it| Rc::strong_count(it) == 1);
        for holder in Vec::into_iter(ended).filter(|it| it.index.is_some()) {
            self.peers.remove(&holder.id);
            self.unlist(&holder.queue, &holder.id).await;
        }
        if self.holders.is_empty() {
            self.connection = None;
        }
    }

    /// A consumer that has left a lease stays listed, so that another one returns it.
    async fn unlist(&mut self, queue: &str, id: &str) {
        if self
            .call(vec![command("EXISTS", index_key(queue, id))])
            .await
            == [Reply::Integer(0)]
        {
            self.call(vec![command("HDEL", (consumers_key(queue), id))])
                .await;
        }
    }

    /// Runs commands, even if Redis is full. It logs an error reply.
    async fn call(&mut self, commands: Vec<Cmd>) -> Vec<Reply> {
        let mut replies = self.repeat_until_answered(&commands).await;
        if replies.iter().any(Reply::is_out_of_memory) {
            let queue = &self.worker.settings.first_queue;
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
            self.worker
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
        let (worker, broker) = (&self.worker, &self.broker);
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                broker.connected(worker).await.then_some(())?;
                let opened = broker
                    .connect(worker, &worker.settings.first_queue, "leases", &cmd("PING"))
                    .await;
                opened
                    .inspect_err(|error| worker.connection_failed(broker, error))
                    .ok()?
                    .0
            }
        };
        commands.iter().for_each(|it| connection.send(it));
        let mut replies = Vec::new();
        while replies.len() < commands.len() {
            let before = (connection.delivered(), connection.received);
            match timeout(worker.settings.routing.ping_timeout, connection.reply()).await {
                Ok(reply) => replies.push(reply.ok()?),
                Err(_) if (connection.delivered(), connection.received) == before => return None,
                Err(_) => {}
            }
        }
        self.connection = Some(connection);
        Some(replies)
    }
}

fn is_missing_key(error: &str) -> bool {
    error.contains("no such key")
}
