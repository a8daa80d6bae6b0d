//! Plans the steps to run on a broker. `outcomes.rs` handles the replies.
//!
//! Work proceeds in *rounds*. The table's owner takes the [next steps](LeaseTable::next_steps) for
//! a broker, runs them in order, and reports the outcomes or a failure before the next round can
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

use super::index_page::IndexPage;
use super::lease::{LeaseState, Verdict};
use super::peers::{ConsumerHeartbeat, Peers};
use super::queue::Queue;
use super::{Endpoint, LeaseAction, LeaseId, LeaseTable, Time};

/// The time between two consumer heartbeats. Five missed heartbeats mean a dead consumer (`peers.rs`), so this sets
/// how soon the messages of a crashed process run again.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two regular audits. An audit reads the whole index, so it is rarer than a heartbeat.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// Redis remembers the crashes of a message for this time, plus the time that its handler may take. The count has to
/// outlast a long backlog, in which the retried message may wait.
const CRASH_COUNT_TTL: Duration = Duration::from_secs(24 * 3600);

/// One thing to do for one queue. A script may stop before the last key of its step, and the rest is then planned
/// again.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) queue: Rc<str>,
    /// Whose index or heartbeat the step is about.
    pub(crate) consumer: String,
    pub(crate) task: Task,
}

#[derive(Debug)]
pub(crate) enum Task {
    /// Executes a verdict.
    End {
        verdict: Verdict,
        keys: Vec<LeaseKey>,
        is_indexed: bool,
        crash_count_ttl: Duration,
    },
    /// Reads a message that has crashed too often, to learn whom to tell.
    ReadDeadLetter(LeaseKey),
    /// Moves that message to the dead letters, and sends an error to its caller.
    MakeDeadLetter {
        key: LeaseKey,
        /// `None` if the packet is too large to be read.
        packet: Option<Bytes>,
        /// The prefix of the queue, which the caller's reply queue has too.
        prefix: Option<Rc<str>>,
    },
    /// Requeues what these keys hold, and leaves the keys in the index.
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
    /// Reads a page of the index of a dead consumer, whose leases then get this verdict.
    TakeOver(IndexPage, Verdict),
    /// Removes the heartbeat of a consumer that has no leases.
    Unlist,
    /// Makes sure that a lease is in the index of its consumer, and that this consumer is listed.
    Relist {
        number: u64,
        key: String,
    },
}

#[derive(Debug)]
pub(crate) struct LeaseKey {
    /// `None` if the lease is not in this table.
    pub(super) lease: Option<LeaseId>,
    pub(crate) name: String,
}

/// What the table has to do on one broker.
#[derive(Debug, Default)]
pub(super) struct BrokerWork {
    /// The leases whose key on this broker needs a step.
    due: BTreeSet<LeaseId>,
    /// Whether the last round has left some of the leases that were due at its start.
    pub(super) is_behind: bool,
    /// All other steps that wait for a round: those of takeovers, audits and sweeps. If their round fails, the steps
    /// are dropped: the next heartbeat, audit or sweep finds their cause again.
    pub(super) queued: VecDeque<Step>,
    /// The queues whose heartbeat must not wait for the next second, because a reader has started or stopped.
    urgent_heartbeats: BTreeSet<Rc<str>>,
    /// The queues for which this broker may have our heartbeat.
    pub(super) listed: BTreeSet<Rc<str>>,
    pub(super) peers: BTreeMap<Rc<str>, Peers>,
    pub(super) next_heartbeat_at: Time,
    pub(super) next_audit_at: Time,
}

impl BrokerWork {
    /// Takes the oldest queued steps, up to `max_keys`. They are all about one consumer, so a step that breaks its
    /// round harms the takeover from no other consumer.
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
                // The packet may be large, so a round reads only one.
                Task::ReadDeadLetter(_) => max_keys,
                _ => step.keys().len().max(1),
            };
            steps.push(step);
        }
        steps
    }
}

impl LeaseTable {
    /// The broker is new, or is back. Its first round renews the leases that still run, and ends the others.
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

    /// The sweep has found a lease that has expired, or whose process has no connection.
    pub(crate) fn on_suspect_lease(&mut self, broker: &Endpoint, key: &str) {
        let Some(lease) = keys::Lease::parse(key) else {
            return;
        };
        let queue = Rc::from(lease.queue);
        let step = match lease.consumer_and_number() {
            // Only the heartbeat judges a consumer of ours. The clock of this process may be wrong.
            Some((consumer, number)) => Step {
                queue,
                consumer: consumer.to_owned(),
                task: Task::Relist {
                    number,
                    key: key.to_owned(),
                },
            },
            None => self.end_step(
                &queue,
                Verdict::Retry,
                vec![LeaseKey::foreign(key.to_owned())],
            ),
        };
        self.add_step(broker, step);
    }

    /// Begins a round. `date` is in ms since 1970.
    pub(crate) fn next_steps(&mut self, broker: &Endpoint, date: u64, now: Time) -> Vec<Step> {
        let Some(work) = self.brokers.get_mut(broker) else {
            return Vec::new();
        };
        // The newest lease comes first, because each requeued message goes in front of the one before.
        let due = Vec::from_iter((0..self.limits.round_keys).map_while(|_| work.due.pop_last()));
        work.is_behind = !work.due.is_empty();

        let heartbeats = self.steps_for_heartbeats(broker, now);
        let mut steps = self.steps_for_leases(broker, &due, date, now);
        // In this order, the reads of indexes and the end of our heartbeat see the effect of the steps before them.
        if let Some(work) = self.brokers.get_mut(broker) {
            steps.extend(work.take_queued(self.limits.round_keys));
        }
        steps.extend(heartbeats);
        steps
    }

    /// Whether the last round has left work that was due at its start, or has ended the last lease of a queue.
    pub(crate) fn needs_another_round(&self, broker: &Endpoint) -> bool {
        self.brokers
            .get(broker)
            .is_some_and(|work| work.is_behind || !work.urgent_heartbeats.is_empty())
    }

    /// Whether a takeover, an audit or a sweep waits for the next round.
    pub(crate) fn has_queued_steps(&self, broker: &Endpoint) -> bool {
        self.brokers
            .get(broker)
            .is_some_and(|work| !work.queued.is_empty())
    }

    /// Makes all keys of a lease due, so that the next round renews the keys or executes the verdict.
    pub(super) fn schedule(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.iter_mut().for_each(|key| key.due_at = now);
            self.add_to_work(id, now);
        }
    }

    /// Adds a lease to the next round of each broker on which one of its keys is due.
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

    /// A reader of this queue has begun or ended, or the last lease of the queue has ended.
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

    /// Lets the next heartbeat round on each broker include an audit.
    pub(super) fn audit_soon(&mut self) {
        for work in self.brokers.values_mut() {
            work.next_audit_at = Time::ZERO;
        }
    }

    fn steps_for_leases(
        &self,
        broker: &Endpoint,
        due: &[LeaseId],
        date: u64,
        now: Time,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut ended = BTreeMap::<_, Vec<_>>::new();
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
                };
                match (lease.verdict(), &lease.state) {
                    (Some(verdict), _) => {
                        ended.entry((&lease.queue, verdict)).or_default().push(key)
                    }
                    (None, LeaseState::Reserved) => {}
                    (None, _) if stored.due_at > now => {}
                    (None, LeaseState::InDoubt { .. }) => {
                        in_doubt.entry(&lease.queue).or_default().push(key)
                    }
                    (None, _) if self.has_index(&lease.queue) => {
                        renewed.entry(&lease.queue).or_default().push(key)
                    }
                    // Without an index, a failed renewal would leave us without the name of the key.
                    (None, _) => {}
                }
            }
        }
        for ((queue, verdict), keys) in ended {
            steps.extend(
                self.in_chunks(keys)
                    .map(|keys| self.end_step(queue, verdict, keys)),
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
                let new_names = ids.map(|id| self.key_name(queue, id, date)).collect();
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
        // Peers are judged only in these rounds, so that five missed heartbeats are at least five seconds.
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
            // A consumer that has crashed takes over from nobody, for the reason that `abandon_handlers` gives.
            let peers = work.peers.entry(Rc::clone(&key)).or_default();
            if is_regular && !queue.has_crashed && peers.is_read_due() {
                tasks.push((Rc::clone(&key), Task::ReadHeartbeats));
            }
            if is_audit {
                work.queued.push_back(Step {
                    queue: key,
                    consumer: self.consumer_id.clone(),
                    task: Task::Audit(IndexPage::first_of_audit(&self.limits)),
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

    /// Queues a step that continues one of the last round, ahead of all other steps.
    pub(super) fn continue_with(&mut self, broker: &Endpoint, step: Step) {
        if let Some(work) = self.brokers.get_mut(broker) {
            work.queued.push_front(step);
        }
    }

    /// Splits keys into the portions for one step each.
    pub(super) fn in_chunks(
        &self,
        keys: Vec<LeaseKey>,
    ) -> impl Iterator<Item = Vec<LeaseKey>> + use<> {
        let (mut keys, size) = (keys.into_iter(), self.limits.step_keys);
        let chunks = std::iter::repeat_with(move || Vec::from_iter(keys.by_ref().take(size)));
        chunks.take_while(|chunk| !chunk.is_empty())
    }

    pub(super) fn end_step(&self, queue: &Rc<str>, verdict: Verdict, keys: Vec<LeaseKey>) -> Step {
        let settings = self.queues.get(queue).map(|queue| &queue.settings);
        // The sweep also finds leases of queues that this process does not read.
        let is_reply_queue = settings.map_or_else(
            || keys::is_reply_queue(queue),
            |settings| settings.is_reply_queue,
        );
        // A reply crashes nobody.
        let verdict = match verdict {
            Verdict::Retry if is_reply_queue => Verdict::Requeue,
            verdict => verdict,
        };
        let handler_timeout = settings.map(|settings| settings.handler_timeout);
        let crash_count_ttl = CRASH_COUNT_TTL + handler_timeout.unwrap_or_default();
        self.own_step(
            queue,
            Task::End {
                verdict,
                keys,
                is_indexed: !is_reply_queue,
                crash_count_ttl,
            },
        )
    }

    /// Returns the prefix of a queue. The sweep also finds queues that we do not read, but only with the prefix of a
    /// queue that we do read.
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
            Task::End { keys, .. } | Task::Recover { keys } | Task::Renew { keys, .. } => keys,
            Task::MakeDeadLetter { key, .. } => std::slice::from_ref(key),
            _ => &[],
        }
    }

    /// Whether the reply to this step is as large as a message.
    pub(crate) fn reads_packet(&self) -> bool {
        matches!(self.task, Task::ReadDeadLetter(_))
    }
}

impl LeaseKey {
    pub(super) fn foreign(name: String) -> Self {
        Self { lease: None, name }
    }
}
