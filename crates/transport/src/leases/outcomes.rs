//! What the answers of a broker mean for the table. `steps.rs` explains rounds and audits.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys;
use tracing::debug;

use super::lease::{Protection, StoredKey, Verdict};
use super::peers::ConsumerHeartbeat;
use super::steps::{LeaseKey, Step, Task};
use super::{Endpoint, LeaseTable, Notice, Time};

/// The delay before a refused verdict is tried again, and between two checks of a key that is in doubt. The cause of
/// a refusal is usually a setting, which a quicker retry would not change.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// What Redis has answered to a step.
#[derive(Debug)]
pub(crate) enum StepOutcome {
    /// One outcome for each key of the step.
    Keys(Vec<KeyOutcome>),
    Heartbeats(Vec<(String, ConsumerHeartbeat)>),
    /// The keys in an index.
    Index(Vec<String>),
    Done,
    /// Redis has answered with an error.
    Refused,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum KeyOutcome {
    Missing,
    Done,
    /// A retry has reached the limit of crashes.
    DeadLetter,
}

impl LeaseTable {
    /// Ends a round. There is one outcome for each step.
    pub(crate) fn on_round_done(
        &mut self,
        broker: &Endpoint,
        steps: Vec<Step>,
        outcomes: Vec<StepOutcome>,
        now: Time,
    ) {
        for (step, outcome) in steps.into_iter().zip(outcomes) {
            self.on_outcome(broker, step, outcome, now);
        }
    }

    /// Ends a round whose connection has failed. Redis may have run any part of the round, so the next round repeats
    /// the steps, and begins an audit.
    pub(crate) fn on_round_failed(&mut self, broker: &Endpoint, steps: &[Step], now: Time) {
        let Some(work) = self.brokers.get_mut(broker) else {
            return;
        };
        // The outage may have cut off the other consumers too, so their missed heartbeats no longer count.
        work.peers.clear();
        work.next_heartbeat_at = now;
        work.next_audit_at = now;
        for step in steps {
            if let Task::Unlist = step.task
                && step.consumer == self.consumer_id
            {
                work.listed.insert(Rc::clone(&step.queue));
            }
        }
        for id in steps
            .iter()
            .flat_map(Step::keys)
            .filter_map(|key| key.lease)
        {
            self.schedule(id, now);
            if let Some(lease) = self.leases.get_mut(&id)
                && lease.verdict() == Some(Verdict::Acknowledge)
                && lease.protection != Protection::NotNeeded
            {
                lease.set_protection(id, Protection::ProbablyAcknowledged);
            }
        }
    }

    fn on_outcome(&mut self, broker: &Endpoint, step: Step, outcome: StepOutcome, now: Time) {
        let Step {
            queue,
            consumer,
            task,
        } = step;
        match (task, outcome) {
            (Task::End { verdict, keys, .. }, StepOutcome::Keys(outcomes)) => {
                for (key, outcome) in keys.into_iter().zip(outcomes) {
                    // Each empty pop is acknowledged too, which would flood the log.
                    if verdict != Verdict::Acknowledge {
                        debug!(%broker, %queue, lease = key.lease, key = key.name, ?verdict, ?outcome, "verdict executed");
                    }
                    self.report_end(&queue, verdict, &key, outcome);
                    self.drop_key(broker, &key, outcome);
                }
            }
            (Task::Renew { key, .. }, StepOutcome::Keys(outcomes))
                if outcomes == [KeyOutcome::Missing] =>
            {
                self.drop_key(broker, &key, KeyOutcome::Missing);
            }
            (Task::Renew { key, new_name }, StepOutcome::Keys(_)) => {
                let due_at = now + self.renewal_interval(&queue);
                if let Some(stored) = self.stored_key(broker, &key) {
                    stored.name = new_name;
                    stored.due_at = due_at;
                }
            }
            (Task::Renew { key, .. }, _) => {
                self.postpone(broker, &[key], now + self.renewal_interval(&queue))
            }
            (Task::End { keys, .. } | Task::Recover { keys }, _) => {
                self.postpone(broker, &keys, now + REPEAT_INTERVAL)
            }
            // If Redis refuses our heartbeat, Redis also refuses the heartbeats of the other consumers. So those
            // consumers must not count as dead.
            (Task::SendHeartbeat(_) | Task::ReadHeartbeats, StepOutcome::Refused) => {
                if let Some(work) = self.brokers.get_mut(broker) {
                    work.peers.remove(&queue);
                }
            }
            (Task::ReadHeartbeats, StepOutcome::Heartbeats(heartbeats)) => {
                self.judge_peers(broker, &queue, heartbeats)
            }
            (Task::TakeOver(verdict), StepOutcome::Index(names)) => {
                self.take_over(broker, &queue, &consumer, verdict, names)
            }
            (Task::Audit, StepOutcome::Index(names)) => self.audit(broker, &queue, names, now),
            _ => {}
        }
    }

    fn report_end(
        &mut self,
        queue: &Rc<str>,
        verdict: Verdict,
        key: &LeaseKey,
        outcome: KeyOutcome,
    ) {
        match (verdict, outcome) {
            (_, KeyOutcome::Missing) | (Verdict::Acknowledge, _) => {}
            (Verdict::DeadLetter, _) | (_, KeyOutcome::DeadLetter) => {
                let notice = match verdict {
                    Verdict::DeadLetter => Notice::Undecodable,
                    _ => Notice::TooManyCrashes,
                };
                self.count(queue, |counters| &mut counters.dead_letters);
                self.log(queue, notice, 1);
            }
            (Verdict::Retry | Verdict::Requeue, KeyOutcome::Done) => {
                if verdict == Verdict::Retry {
                    self.count(queue, |counters| &mut counters.retries);
                }
                if key.lease.is_none() && !key.name.contains(&self.consumer_id) {
                    self.log(queue, Notice::Reclaimed, 1);
                }
            }
        }
    }

    /// The broker no longer has this key.
    fn drop_key(&mut self, broker: &Endpoint, key: &LeaseKey, outcome: KeyOutcome) {
        let Some(id) = key.lease else { return };
        if let Some(lease) = self.leases.get_mut(&id) {
            lease
                .keys
                .retain(|stored| stored.broker != *broker || stored.name != key.name);
            if outcome != KeyOutcome::Missing {
                lease.protection = Protection::NotNeeded;
            }
            self.remove_if_finished(id);
        }
    }

    fn postpone(&mut self, broker: &Endpoint, keys: &[LeaseKey], due_at: Time) {
        for key in keys {
            if let Some(stored) = self.stored_key(broker, key) {
                stored.due_at = due_at;
            }
        }
    }

    fn stored_key(&mut self, broker: &Endpoint, key: &LeaseKey) -> Option<&mut StoredKey> {
        self.leases.get_mut(&key.lease?)?.key_mut(broker, &key.name)
    }

    fn judge_peers(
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
        for (consumer, last) in peers.observe(heartbeats) {
            let verdict = if last.has_stopped() {
                Verdict::Requeue
            } else {
                Verdict::Retry
            };
            debug!(%broker, %queue, consumer, ?verdict, "taking over from a dead consumer");
            let task = Task::TakeOver(verdict);
            self.add_step(
                broker,
                Step {
                    queue: Rc::clone(queue),
                    consumer,
                    task,
                },
            );
        }
    }

    fn take_over(
        &mut self,
        broker: &Endpoint,
        queue: &Rc<str>,
        consumer: &str,
        verdict: Verdict,
        names: Vec<String>,
    ) {
        // The index is sorted by the numbers of the leases. The oldest message has to end up in front.
        for name in names.into_iter().rev() {
            let mut step = self.end_step(queue, verdict, vec![LeaseKey::foreign(name)]);
            step.consumer = consumer.to_owned();
            self.add_step(broker, step);
        }
        let unlist = Step {
            queue: Rc::clone(queue),
            consumer: consumer.to_owned(),
            task: Task::Unlist,
        };
        self.add_step(broker, unlist);
    }

    /// Brings the table in line with our own index on a broker.
    fn audit(&mut self, broker: &Endpoint, queue: &Rc<str>, names: Vec<String>, now: Time) {
        let indexed = BTreeSet::from_iter(names);
        // A renewal shows whether a key that has left the index is really gone.
        let is_unindexed = |key: &StoredKey| key.broker == *broker && !indexed.contains(&key.name);
        let mut doubtful =
            self.ids_where(|lease| lease.queue == *queue && lease.keys.iter().any(is_unindexed));

        for name in indexed {
            let number = keys::Lease::parse(&name).and_then(|key| key.consumer_and_number());
            let Some((id, lease)) =
                number.and_then(|(_, id)| Some((id, self.leases.get_mut(&id)?)))
            else {
                // Redis has restored an older state, or a pop has arrived very late. A second run is safer than a loss.
                let step = self.end_step(queue, Verdict::Requeue, vec![LeaseKey::foreign(name)]);
                self.add_step(broker, step);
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
    }
}
