//! `safeDelivery`: a message stays in Redis, in a key of its own, until it is handled and answered.
//!
//! This file has the leases as readers see them. Each change is a [`Job`], which `keeper.rs` does in Redis.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use imqueue_redis::keys::{self, consumers_key, index_key, is_reply_queue};
use imqueue_udp_net::unix_millis;
use redis::Cmd;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use uuid::Uuid;

use crate::connection::command;

/// A message whose consumer has died so often runs alone. Up to here, a death counts against all messages
/// of that consumer. From here on, it counts only against a message that was started alone.
pub(crate) const ALONE_AFTER: usize = 2;
/// After so many deaths, a message is a dead letter.
pub(crate) const MAX_DEATHS: usize = 5;

/// A shorter lease could expire between two renewals.
const MIN_TTL: Duration = Duration::from_secs(3);

pub(crate) type Jobs = mpsc::UnboundedSender<Job>;

pub(crate) enum Job {
    /// Sends the heartbeats of this holder, and renews its leases, until all others have dropped it.
    Keep(Rc<Holder>),
    Delete(Rc<Lease>),
    /// Takes a key that has no message out of the index.
    Forget(Rc<Lease>),
    /// The answer is whether Redis has done it.
    Change(Vec<Rc<Lease>>, Change, oneshot::Sender<bool>),
    /// Returns the leases of a dead consumer: each key, with its queue.
    Reclaim(Vec<(String, String)>),
    /// The sender is dropped when all earlier jobs are done.
    Finish(oneshot::Sender<()>),
}

/// Each can be repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Moves the message to the front of its queue. No handler has seen it.
    PutBack,
    /// The same, but the key stays in the index, since a pop may still fill it.
    Recover,
    /// Like `PutBack`, but it counts as a death of its consumer.
    Blame,
    /// The message is about to run alone. This will be its number of deaths, unless the lease is deleted.
    Count(usize),
    /// Moves the message to the dead letters.
    Bury,
}

/// One connection of a reader, as the holder of leases.
pub(crate) struct Holder {
    pub(crate) id: String,
    pub(crate) queue: Rc<str>,
    /// The set of the keys of its leases. A reply queue has none, since nobody takes over from its client.
    pub(crate) index: Option<String>,
    /// The leases that have a message.
    pub(crate) held: RefCell<Vec<Weak<Lease>>>,
    owner: String,
    ttl: Duration,
    pub(crate) jobs: Jobs,
}

/// If it is dropped without an end, it stays in Redis, and goes back to its queue later.
pub(crate) struct Lease {
    pub(crate) holder: Rc<Holder>,
    /// The expiry is a part of the key, so a renewal changes it.
    pub(crate) key: RefCell<String>,
    pub(crate) renew_at: Cell<Instant>,
}

impl Holder {
    pub(crate) fn new(jobs: Jobs, queue: &Rc<str>, owner: &str, ttl: Duration) -> Rc<Self> {
        let id = Uuid::new_v4().to_string();
        let holder = Rc::new(Self {
            index: (!is_reply_queue(queue)).then(|| index_key(queue, &id)),
            id,
            queue: Rc::clone(queue),
            held: RefCell::default(),
            owner: owner.to_owned(),
            ttl: ttl.max(MIN_TTL),
            jobs,
        });
        holder.post(Job::Keep(Rc::clone(&holder)));
        holder
    }

    /// A lease without a message, for a pop that may block for this time.
    pub(crate) fn lease(self: &Rc<Self>, block_time: Duration) -> Rc<Lease> {
        let (key, renew_at) = self.new_key(block_time);
        Rc::new(Lease {
            holder: Rc::clone(self),
            key: RefCell::new(key),
            renew_at: Cell::new(renew_at),
        })
    }

    /// With the time of its renewal.
    pub(crate) fn new_key(&self, extra_time: Duration) -> (String, Instant) {
        let key = keys::Lease {
            queue: &self.queue,
            id: &Uuid::new_v4().to_string(),
            owner: Some(&self.owner),
            expiry: unix_millis() + (extra_time + self.ttl).as_millis() as u64,
        };
        (key.to_string(), Instant::now() + self.ttl / 3)
    }

    pub(crate) fn heartbeat(&self) -> Cmd {
        command("HINCRBY", (consumers_key(&self.queue), &self.id, 1))
    }

    /// The commands that let others find these leases. They go ahead of the pops.
    pub(crate) fn announce(&self, leases: &[Rc<Lease>]) -> Vec<Cmd> {
        let Some(index) = &self.index else {
            return Vec::new();
        };
        let mut add = command("SADD", index);
        for lease in leases {
            add.arg(&*lease.key.borrow());
        }
        vec![self.heartbeat(), add]
    }

    /// Begins at once. The result is false if Redis refuses it, or is lost.
    pub(crate) fn change(
        &self,
        leases: Vec<Rc<Lease>>,
        change: Change,
    ) -> impl Future<Output = bool> + use<> {
        let (sender, is_done) = oneshot::channel();
        self.post(Job::Change(leases, change, sender));
        async { is_done.await.unwrap_or(false) }
    }

    /// If its Redis is lost, there is nothing to do.
    fn post(&self, job: Job) {
        self.jobs.send(job).ok();
    }
}

impl Lease {
    /// It has got a message, and is renewed from now on.
    pub(crate) fn hold(self: &Rc<Self>) {
        self.holder.held.borrow_mut().push(Rc::downgrade(self));
    }

    pub(crate) fn delete(self: Rc<Self>) {
        Rc::clone(&self.holder).post(Job::Delete(self));
    }

    /// It has no message, and will get none.
    pub(crate) fn forget(self: Rc<Self>) {
        if self.holder.index.is_some() {
            Rc::clone(&self.holder).post(Job::Forget(self));
        }
    }

    /// Changes this lease alone. See [`Holder::change`].
    pub(crate) fn change(self: &Rc<Self>, change: Change) -> impl Future<Output = bool> + use<> {
        self.holder.change(vec![Rc::clone(self)], change)
    }
}
