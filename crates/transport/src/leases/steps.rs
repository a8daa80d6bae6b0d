//! Plans the steps to run on a broker. `results.rs` handles the replies.
//!
//! Work proceeds in *rounds*. The table's owner takes the [next steps](LeaseTable::next_steps) for
//! a broker, runs them in order, and reports the results or a failure before the next round can
//! begin.
//!
//! A connection can fail mid-round, so every step is safe to run twice or late. The table doesn't
//! need to know how far the round got, because an *audit* reads the consumer's index to see which
//! keys Redis really has. Audits also find leases on a broker that has come back, and leases moved
//! by a drain.
//!
//! Rounds are limited in size (`limits.rs`). Any remaining work carries over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use imqueue_redis::keys;

use super::backoff::RetryCause;
use super::index_page::IndexPage;
use super::lease::{LeaseState, Outcome};
use super::peers::{ConsumerHeartbeat, Peers};
use super::queue::Queue;
use super::reason::Cause;
use super::{Endpoint, LeaseAction, LeaseId, LeaseTable, Time};

/// How often a consumer sends its heartbeat. It's considered dead after missing five (`peers.rs`),
/// so this determines how soon a crashed process's messages run again.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often we audit our index. An audit reads the whole index, so it runs less often than a
/// heartbeat.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// How long Redis keeps a message's failure count, on top of its backoff and `handlerTimeout`. The
/// count has to survive while the retried message waits in a long backlog.
const FAILURE_COUNT_TTL: Duration = Duration::from_secs(24 * 3600);

/// A unit of work for one queue. If a script stops before the step's last key, the rest are
/// rescheduled.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) queue: Rc<str>,
    /// The consumer whose index or heartbeat the step applies to.
    pub(crate) consumer: String,
    pub(crate) task: Task,
}

#[derive(Debug)]
pub(crate) enum Task {
    /// Applies an outcome.
    Complete {
        outcome: Outcome,
        keys: Vec<LeaseKey>,
        is_indexed: bool,
        failure_count_ttl: Duration,
        retry_delays: Rc<[Duration]>,
    },
    /// Reads a message that failed too many times, to find out who its caller is.
    ReadDeadLetter(LeaseKey),
    /// Dead-letters that message and sends an error to its caller.
    MakeDeadLetter {
        key: LeaseKey,
        /// `None` if the packet is too large to read.
        packet: Option<Bytes>,
        /// The queue's prefix, which the caller's reply queue shares.
        prefix: Option<Rc<str>>,
    },
    /// Requeues any messages in these keys, but leaves the keys in the index.
    Recover {
        keys: Vec<LeaseKey>,
    },
    Renew {
        keys: Vec<LeaseKey>,
        /// One for each key.
        new_names: Vec<String>,
    },
    SendHeartbeat(ConsumerHeartbeat),
    ReadHeartbeats,
    /// Reads a page of our own index.
    Audit(IndexPage),
    /// Reads a page of a dead consumer's index, and gives its leases this outcome.
    TakeOver(IndexPage, Outcome),
    /// Removes the heartbeat of a consumer that has no leases.
    Unlist,
    /// Makes sure that a lease is in its consumer's index and that the consumer has a heartbeat.
    Relist {
        number: u64,
        key: String,
    },
}

#[derive(Debug)]
pub(crate) struct LeaseKey {
    /// `None` if the lease isn't in this table.
    pub(super) lease: Option<LeaseId>,
    pub(crate) name: String,
    pub(super) failure_count_key: Option<Rc<str>>,
    pub(super) cause: Cause,
}

/// The table's pending work on one broker.
#[derive(Debug, Default)]
pub(super) struct BrokerWork {
    /// The leases whose key on this broker needs a step.
    due: BTreeSet<LeaseId>,
    /// Whether any leases were still due after the last round.
    pub(super) is_behind: bool,
    /// Steps for takeovers, audits and sweeps. They're dropped if their round fails, since the next
    /// heartbeat, audit or sweep will find the same work again.
    pub(super) queued: VecDeque<Step>,
    /// The queues that need a heartbeat right away, e.g. because a reader started or stopped.
    urgent_heartbeats: BTreeSet<Rc<str>>,
    /// The queues for which this broker may hold our heartbeat.
    pub(super) listed: BTreeSet<Rc<str>>,
    pub(super) peers: BTreeMap<Rc<str>, Peers>,
    pub(super) next_heartbeat_at: Time,
    pub(super) next_audit_at: Time,
}

impl BrokerWork {
    /// Takes the oldest queued steps, until they reach `max_keys`. They all belong to one consumer,
    /// so a step that makes the round fail can't block takeovers from the others.
    fn take_queued(&mut self, max_keys: usize) -> Vec<Step> {
        let mut steps = Vec::<Step>::new();
        let mut keys = 0;
        while keys < max_keys
            && let Some(next) = self.queued.front()
            && steps
                .first()
                .is_none_or(|first| first.consumer == next.consumer)
            && let Some(step) = self.queued.pop_front()
        {
            keys += match &step.task {
                Task::Audit(page) | Task::TakeOver(page, _) => page.max_keys,
                // The packet may be large, so only read one per round.
                Task::ReadDeadLetter(_) => max_keys,
                _ => step.keys().len().max(1),
            };
            steps.push(step);
        }
        steps
    }
}

impl LeaseTable {
    /// Registers a new or returning broker. Its first round renews the leases that are still
    /// running and applies the others' outcomes.
    pub(crate) fn on_broker_connected(&mut self, broker: &Endpoint, now: Time) {
        self.brokers
            .insert(Endpoint::clone(broker), BrokerWork::default());
        for id in self.ids_where(|lease| lease.keys.iter().any(|key| key.broker == *broker)) {
            self.schedule(id, now);
        }
    }

    pub(crate) fn on_broker_lost(&mut self, broker: &Endpoint) {
        self.brokers.remove(broker);
    }

    /// Whether any queue uses leases.
    pub(crate) fn uses_redis(&self) -> bool {
        let mut queues = self.queues.values();
        queues.any(|queue| queue.is_in_use() && queue.settings.lease_ttl.is_some())
    }

    /// Handles a lease that the sweep found to be expired, or whose process is disconnected.
    pub(crate) fn on_suspect_lease(&mut self, broker: &Endpoint, key: &str) {
        let Some(lease) = keys::Lease::parse(key) else {
            return;
        };
        let queue = Rc::from(lease.queue);
        let step = match lease.consumer_and_number() {
            // Our clock could be wrong, so let the heartbeat decide if this consumer is dead.
            Some((consumer, number)) => Step {
                queue,
                consumer: consumer.to_owned(),
                task: Task::Relist {
                    number,
                    key: key.to_owned(),
                },
            },
            None => self.completion_step(
                &queue,
                Outcome::Retry(RetryCause::Interrupted),
                vec![LeaseKey::foreign(key.to_owned())],
            ),
        };
        self.add_step(broker, step);
    }

    /// Starts a round.
    pub(crate) fn next_steps(&mut self, broker: &Endpoint, unix_ms: u64, now: Time) -> Vec<Step> {
        let Some(work) = self.brokers.get_mut(broker) else {
            return Vec::new();
        };
        // Go newest first, because each requeued message lands in front of the previous one.
        let due = Vec::from_iter((0..self.limits.round_keys).map_while(|_| work.due.pop_last()));
        work.is_behind = !work.due.is_empty();

        let heartbeats = self.steps_for_heartbeats(broker, now);
        let mut steps = self.steps_for_leases(broker, &due, unix_ms, now);
        // Index reads and `Unlist` come last, so that they see the effects of earlier steps.
        if let Some(work) = self.brokers.get_mut(broker) {
            steps.extend(work.take_queued(self.limits.round_keys));
        }
        steps.extend(heartbeats);
        steps
    }

    /// Whether there's leftover work from the last round, or an urgent heartbeat to send.
    pub(crate) fn needs_another_round(&self, broker: &Endpoint) -> bool {
        self.brokers
            .get(broker)
            .is_some_and(|work| work.is_behind || !work.urgent_heartbeats.is_empty())
    }

    /// Whether a takeover, audit or sweep is waiting for the next round.
    pub(crate) fn has_queued_steps(&self, broker: &Endpoint) -> bool {
        self.brokers
            .get(broker)
            .is_some_and(|work| !work.queued.is_empty())
    }

    /// Marks a lease's keys as due, so that the next round renews them or applies the outcome.
    pub(super) fn schedule(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.iter_mut().for_each(|key| key.due_at = now);
            self.add_to_work(id, now);
        }
    }

    /// Adds a lease to the next round on each broker where one of its keys is due.
    pub(super) fn add_to_work(&mut self, id: LeaseId, now: Time) {
        for key in self.leases[&id].keys.iter().filter(|key| key.due_at <= now) {
            if let Some(work) = self.brokers.get_mut(&key.broker) {
                if work.due.is_empty() {
                    self.actions
                        .push(LeaseAction::Wake(Endpoint::clone(&key.broker)));
                }
                work.due.insert(id);
            }
        }
    }

    /// Call this when a reader starts or stops, or when the queue's last lease is removed.
    pub(super) fn send_heartbeat_now(&mut self, queue: &Rc<str>) {
        if self.queues.get(queue).is_some_and(Queue::has_index) {
            for (broker, work) in &mut self.brokers {
                work.urgent_heartbeats.insert(Rc::clone(queue));
                self.actions
                    .push(LeaseAction::Wake(Endpoint::clone(broker)));
            }
        }
    }

    pub(super) fn wake_for_heartbeats(&mut self, now: Time) {
        let due = self
            .brokers
            .iter()
            .filter(|(_, work)| work.next_heartbeat_at <= now);
        self.actions
            .extend(due.map(|(broker, _)| LeaseAction::Wake(Endpoint::clone(broker))));
    }

    /// Starts an audit with each broker's next heartbeat.
    pub(super) fn audit_soon(&mut self) {
        for work in self.brokers.values_mut() {
            work.next_audit_at = Time::ZERO;
        }
    }

    fn steps_for_leases(
        &self,
        broker: &Endpoint,
        due: &[LeaseId],
        unix_ms: u64,
        now: Time,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut completed = BTreeMap::<_, Vec<_>>::new();
        let mut in_doubt = BTreeMap::<_, Vec<_>>::new();
        let mut renewed = BTreeMap::<_, Vec<_>>::new();
        for id in due {
            let Some(lease) = self.leases.get(id) else {
                continue;
            };
            for stored in lease.keys.iter().filter(|key| key.broker == *broker) {
                let key = LeaseKey {
                    lease: Some(*id),
                    name: stored.name.clone(),
                    failure_count_key: lease.failure_count_key.clone(),
                    cause: lease.cause.clone(),
                };
                match (lease.outcome(), &lease.state) {
                    (Some(outcome), _) => completed
                        .entry((&lease.queue, outcome))
                        .or_default()
                        .push(key),
                    (None, LeaseState::Reserved) => {}
                    (None, _) if stored.due_at > now => {}
                    (None, LeaseState::InDoubt { .. }) => {
                        in_doubt.entry(&lease.queue).or_default().push(key)
                    }
                    (None, _) if self.has_index(&lease.queue) => {
                        renewed.entry(&lease.queue).or_default().push(key)
                    }
                    // Without an index, we'd lose track of the key's name if a renewal failed.
                    (None, _) => {}
                }
            }
        }
        for ((queue, outcome), keys) in completed {
            steps.extend(
                self.in_chunks(keys)
                    .map(|keys| self.completion_step(queue, outcome, keys)),
            );
        }
        for (queue, keys) in in_doubt {
            steps.extend(
                self.in_chunks(keys)
                    .map(|keys| self.own_step(queue, Task::Recover { keys })),
            );
        }
        for (queue, keys) in renewed {
            for keys in self.in_chunks(keys) {
                let ids = keys.iter().filter_map(|key| key.lease);
                let new_names = ids.map(|id| self.key_name(queue, id, unix_ms)).collect();
                steps.push(self.own_step(queue, Task::Renew { keys, new_names }));
            }
        }
        steps
    }

    fn steps_for_heartbeats(&mut self, broker: &Endpoint, now: Time) -> Vec<Step> {
        let Some(work) = self.brokers.get_mut(broker) else {
            return Vec::new();
        };
        let mut queues = mem::take(&mut work.urgent_heartbeats);
        // Only check peers in regular rounds, so five missed heartbeats take at least five seconds.
        let is_regular = work.next_heartbeat_at <= now;
        let is_auditing = || {
            work.queued
                .iter()
                .any(|step| matches!(step.task, Task::Audit(_)))
        };
        let is_audit = is_regular && work.next_audit_at <= now && !is_auditing();
        if is_regular {
            work.next_heartbeat_at = now + HEARTBEAT_INTERVAL;
            let indexed = self
                .queues
                .iter()
                .filter(|(_, queue)| queue.has_index() && queue.is_in_use());
            queues.extend(indexed.map(|(key, _)| Rc::clone(key)));
            queues.extend(work.listed.iter().cloned());
        }
        if is_audit {
            work.next_audit_at = now + AUDIT_INTERVAL;
        }

        let mut tasks = Vec::new();
        for key in queues {
            let queue = self
                .queues
                .get(&key)
                .filter(|queue| queue.is_in_use() && (queue.has_crashed || !self.is_closing));
            let Some(queue) = queue else {
                work.listed.remove(&key);
                work.peers.remove(&key);
                tasks.push((key, Task::Unlist));
                continue;
            };
            self.heartbeats_sent += 1;
            let heartbeat = match queue.has_crashed {
                true if self.is_closing => ConsumerHeartbeat::CRASHED,
                true => ConsumerHeartbeat::new(self.heartbeats_sent, false),
                false => ConsumerHeartbeat::new(self.heartbeats_sent, queue.readers == 0),
            };
            work.listed.insert(Rc::clone(&key));
            tasks.push((Rc::clone(&key), Task::SendHeartbeat(heartbeat)));
            // A crashing consumer doesn't take over from others. See `abandon_handlers` for why.
            let peers = work.peers.entry(Rc::clone(&key)).or_default();
            if is_regular && !queue.has_crashed && peers.is_read_due() {
                tasks.push((Rc::clone(&key), Task::ReadHeartbeats));
            }
            if is_audit {
                work.queued.push_back(Step {
                    queue: key,
                    consumer: self.consumer_id.clone(),
                    task: Task::Audit(IndexPage::first_for_audit(&self.limits)),
                });
            }
        }
        let steps = tasks
            .into_iter()
            .map(|(queue, task)| self.own_step(&queue, task));
        steps.collect()
    }

    pub(super) fn add_step(&mut self, broker: &Endpoint, step: Step) {
        if let Some(work) = self.brokers.get_mut(broker) {
            if work.queued.is_empty() {
                self.actions
                    .push(LeaseAction::Wake(Endpoint::clone(broker)));
            }
            work.queued.push_back(step);
        }
    }

    /// Queues a follow-up to a step from the last round, ahead of everything else.
    pub(super) fn continue_with(&mut self, broker: &Endpoint, step: Step) {
        if let Some(work) = self.brokers.get_mut(broker) {
            work.queued.push_front(step);
        }
    }

    /// Splits keys into chunks that each fit in one step.
    pub(super) fn in_chunks(
        &self,
        keys: Vec<LeaseKey>,
    ) -> impl Iterator<Item = Vec<LeaseKey>> + use<> {
        let (mut keys, size) = (keys.into_iter(), self.limits.step_keys);
        let chunks = std::iter::repeat_with(move || Vec::from_iter(keys.by_ref().take(size)));
        chunks.take_while(|chunk| !chunk.is_empty())
    }

    pub(super) fn completion_step(
        &self,
        queue: &Rc<str>,
        outcome: Outcome,
        keys: Vec<LeaseKey>,
    ) -> Step {
        let settings = self.queues.get(queue).map(|queue| &queue.settings);
        // The sweep also finds leases for queues that this process doesn't read.
        let is_reply_queue = settings.map_or_else(
            || keys::is_reply_queue(queue),
            |settings| settings.is_reply_queue,
        );
        // A reply can't have caused the crash, so don't count a failure.
        let outcome = match outcome {
            Outcome::Retry(_) if is_reply_queue => Outcome::Requeue,
            outcome => outcome,
        };
        let handler_timeout = settings.map(|settings| settings.handler_timeout);
        let failure_count_ttl = FAILURE_COUNT_TTL + handler_timeout.unwrap_or_default();
        let retry_delays = settings.map(|settings| Rc::clone(&settings.retry_delays));
        self.own_step(
            queue,
            Task::Complete {
                outcome,
                keys,
                is_indexed: !is_reply_queue,
                failure_count_ttl,
                retry_delays: retry_delays.unwrap_or_default(),
            },
        )
    }

    /// Returns a queue's prefix. The sweep also finds queues that we don't read, but they always
    /// share a prefix with one that we do.
    pub(super) fn prefix_of(&self, queue: &str) -> Option<Rc<str>> {
        let has_same_prefix = |other: &&Queue| {
            queue
                .strip_prefix(&*other.settings.prefix)
                .is_some_and(|name| name.starts_with(':'))
        };
        let known = self
            .queues
            .get(queue)
            .or_else(|| self.queues.values().find(has_same_prefix))?;
        Some(Rc::clone(&known.settings.prefix))
    }

    pub(super) fn own_step(&self, queue: &Rc<str>, task: Task) -> Step {
        Step {
            queue: Rc::clone(queue),
            consumer: self.consumer_id.clone(),
            task,
        }
    }

    fn has_index(&self, queue: &str) -> bool {
        self.queues.get(queue).is_some_and(Queue::has_index)
    }
}

impl Step {
    /// The leases that this step changes.
    pub(crate) fn keys(&self) -> &[LeaseKey] {
        match &self.task {
            Task::Complete { keys, .. } | Task::Recover { keys } | Task::Renew { keys, .. } => keys,
            Task::MakeDeadLetter { key, .. } => std::slice::from_ref(key),
            _ => &[],
        }
    }

    /// Whether this step's reply can be as large as a message.
    pub(crate) fn reads_packet(&self) -> bool {
        matches!(self.task, Task::ReadDeadLetter(_))
    }
}

impl LeaseKey {
    pub(super) fn foreign(name: String) -> Self {
        Self {
            lease: None,
            name,
            failure_count_key: None,
            cause: Cause::default(),
        }
    }
}
