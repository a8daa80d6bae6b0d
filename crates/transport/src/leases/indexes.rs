//! Reads lease indexes, one page per step.
//!
//! A *takeover* reads a dead consumer's index and returns its messages. An *audit* compares our own
//! index with the table. Each page queues the steps for its keys, followed by a read of the next
//! page.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Bound;
use std::rc::Rc;

use tracing::debug;

use super::backoff::RetryCause;
use super::index_page::{IndexPage, lease_number};
use super::lease::{Outcome, StoredKey};
use super::peers::ConsumerHeartbeat;
use super::steps::{LeaseKey, Step, Task};
use super::{Endpoint, LeaseTable, Time};

impl LeaseTable {
    /// Checks a queue's heartbeats, starting a takeover for each dead consumer and canceling it for
    /// any that came back.
    pub(super) fn check_peers(
        &mut self,
        broker: &Endpoint,
        queue: &Rc<str>,
        mut heartbeats: Vec<(String, ConsumerHeartbeat)>,
    ) {
        let Some(work) = self.brokers.get_mut(broker) else {
            return;
        };
        heartbeats.retain(|(consumer, _)| *consumer != self.consumer_id);
        let peers = work.peers.entry(Rc::clone(queue)).or_default();
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let random = hasher.hash_one((&self.consumer_id, self.heartbeats_sent));
        let mut dead = peers.observe(heartbeats, random as u32);

        work.queued
            .retain(|step| step.queue != *queue || !peers.is_alive(&step.consumer));
        dead.retain(|(consumer, _)| {
            let is_in_progress = |step: &Step| step.queue == *queue && step.consumer == *consumer;
            !work.queued.iter().any(is_in_progress)
        });
        for (consumer, last) in dead {
            let outcome = if last.has_stopped() {
                Outcome::Requeue
            } else {
                Outcome::Retry(RetryCause::Interrupted)
            };
            debug!(%broker, %queue, consumer, ?outcome, "taking over from a dead consumer");
            let step = Step {
                queue: Rc::clone(queue),
                consumer,
                task: Task::TakeOver(IndexPage::first(self.limits.page_keys), outcome),
            };
            self.add_step(broker, step);
        }
    }

    /// Returns the tasks that follow from one page of a dead consumer's index.
    pub(super) fn take_over(
        &self,
        queue: &Rc<str>,
        page: IndexPage,
        outcome: Outcome,
        names: Vec<String>,
    ) -> Vec<Task> {
        let next = page.next(&names, &self.limits);
        // Reverse the page so that its oldest message ends up at the front of the queue.
        let keys = names.into_iter().rev().map(LeaseKey::foreign).collect();
        let tasks = self
            .in_chunks(keys)
            .map(|keys| self.completion_step(queue, outcome, keys).task);
        let last = next.map_or(Task::Unlist, |next| Task::TakeOver(next, outcome));
        tasks.chain([last]).collect()
    }

    /// Reconciles the table with one page of our own index.
    pub(super) fn audit(
        &mut self,
        broker: &Endpoint,
        queue: &Rc<str>,
        page: IndexPage,
        names: Vec<String>,
        now: Time,
    ) {
        let next = page.next(&names, &self.limits);
        let end = next.map_or(Bound::Unbounded, |next| Bound::Excluded(next.from));
        let indexed = BTreeSet::from_iter(names);

        // If a key is missing from the index, a renewal will show whether it's really gone.
        let is_unindexed = |key: &StoredKey| key.broker == *broker && !indexed.contains(&key.name);
        let in_page = self.leases.range((Bound::Included(page.from), end));
        let unindexed = in_page
            .filter(|(_, lease)| lease.queue == *queue && lease.keys.iter().any(is_unindexed));
        let mut doubtful = Vec::from_iter(unindexed.map(|(id, _)| *id));

        let mut unknown = Vec::new();
        for name in indexed {
            let Some((id, lease)) =
                lease_number(&name).and_then(|id| Some((id, self.leases.get_mut(&id)?)))
            else {
                unknown.push(LeaseKey::foreign(name));
                continue;
            };
            if lease.key_mut(broker, &name).is_none() {
                lease.keys.push(StoredKey {
                    broker: Endpoint::clone(broker),
                    name,
                    due_at: now,
                });
                doubtful.push(id);
            }
        }
        for id in doubtful {
            self.schedule(id, now);
        }
        // The table doesn't expect these keys, so either Redis restored an older state or a pop
        // arrived very late. Requeue their messages, since a duplicate is better than a loss.
        for keys in self.in_chunks(unknown) {
            self.add_step(broker, self.completion_step(queue, Outcome::Requeue, keys));
        }
        if let Some(next) = next {
            self.add_step(broker, self.own_step(queue, Task::Audit(next)));
        }
    }
}
