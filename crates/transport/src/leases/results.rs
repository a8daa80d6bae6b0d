//! Applies a broker's replies to the table. See `steps.rs` for rounds and audits.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tracing::debug;

use super::lease::{Outcome, Protection, StoredKey};
use super::peers::ConsumerHeartbeat;
use super::steps::{LeaseKey, Step, Task};
use super::{Endpoint, LeaseTable, LogRecord, Time};

/// How often we retry a rejected outcome or check an in-doubt key. Rejections are usually caused by
/// configuration, so retrying sooner wouldn't help.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a step.
#[derive(Debug)]
pub(crate) enum StepResult {
    /// One result per key, up to the point where the script stopped.
    Keys(Vec<KeyResult>),
    Heartbeats(Vec<(String, ConsumerHeartbeat)>),
    /// The keys in an index page, sorted by lease number.
    Index(Vec<String>),
    /// A lease's message, or `None` if the lease is gone or the message is too large.
    Packet(Option<Bytes>),
    Done,
    /// Redis replied with an error.
    Rejected,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum KeyResult {
    Missing,
    Done,
    /// The message reached the failure limit, and is still in its key.
    TooManyFailures,
}

impl LeaseTable {
    /// Finishes a round, given one result per step.
    pub(crate) fn on_round_done(
        &mut self,
        broker: &Endpoint,
        steps: Vec<Step>,
        results: Vec<StepResult>,
        now: Time,
    ) {
        for (step, result) in steps.into_iter().zip(results) {
            self.on_result(broker, step, result, now);
        }
    }

    /// Finishes a round whose connection failed. Redis may have run any part of it, so the next
    /// round repeats the steps for our own leases and starts an audit.
    pub(crate) fn on_round_failed(&mut self, broker: &Endpoint, steps: &[Step], now: Time) {
        let Some(work) = self.brokers.get_mut(broker) else {
            return;
        };
        match steps.iter().find(|step| step.consumer != self.consumer_id) {
            // This consumer's steps may be the cause, so don't let them delay other takeovers.
            Some(step) => work
                .peers
                .values_mut()
                .for_each(|peers| peers.forget(&step.consumer)),
            // The outage may have cut off other consumers too, so reset their missed heartbeats.
            None => work.peers.clear(),
        }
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
                && lease.outcome() == Some(Outcome::Acknowledge)
                && lease.protection != Protection::NotNeeded
            {
                lease.set_protection(id, Protection::ProbablyAcknowledged);
            }
        }
    }

    fn on_result(&mut self, broker: &Endpoint, step: Step, result: StepResult, now: Time) {
        let Step {
            queue,
            consumer,
            task,
        } = step;
        let step_with = |task| Step {
            queue: Rc::clone(&queue),
            consumer: consumer.clone(),
            task,
        };
        match (task, result) {
            (
                Task::Complete {
                    outcome, mut keys, ..
                },
                StepResult::Keys(results),
            ) => {
                let rest = keys.split_off(results.len().min(keys.len()));
                for (key, result) in keys.into_iter().zip(results) {
                    // Don't log every acknowledgment. Empty pops are acknowledged too, and would
                    // flood the log.
                    if outcome != Outcome::Acknowledge {
                        debug!(%broker, %queue, lease = key.lease, key = key.name, ?outcome, ?result, "outcome executed");
                    }
                    self.drop_key(broker, &key, result);
                    match result {
                        KeyResult::Missing => {}
                        KeyResult::Done => self.report_outcome(&queue, outcome, &key),
                        KeyResult::TooManyFailures => {
                            let read = Task::ReadDeadLetter(LeaseKey { lease: None, ..key });
                            self.add_step(broker, step_with(read));
                        }
                    }
                }
                if rest.first().is_some_and(|key| key.lease.is_none()) {
                    let task = self.completion_step(&queue, outcome, rest).task;
                    self.continue_with(broker, step_with(task));
                } else {
                    self.reschedule(broker, &rest, now);
                }
            }
            (Task::ReadDeadLetter(key), StepResult::Packet(packet)) => {
                let prefix = self.prefix_of(&queue);
                self.continue_with(
                    broker,
                    step_with(Task::MakeDeadLetter {
                        key,
                        packet,
                        prefix,
                    }),
                );
            }
            (Task::MakeDeadLetter { key, .. }, StepResult::Keys(results))
                if results == [KeyResult::Done] =>
            {
                debug!(%broker, %queue, key = key.name, "dead letter created");
                self.report_dead_letter(&queue, LogRecord::TooManyFailures);
            }
            (Task::Renew { keys, new_names }, StepResult::Keys(results)) => {
                let due_at = now + self.renewal_interval(&queue);
                self.reschedule(broker, keys.get(results.len()..).unwrap_or_default(), now);
                for ((key, new_name), result) in keys.iter().zip(new_names).zip(results) {
                    if result == KeyResult::Missing {
                        self.drop_key(broker, key, result);
                    } else if let Some(stored) = self.stored_key(broker, key) {
                        stored.name = new_name;
                        stored.due_at = due_at;
                    }
                }
            }
            (Task::Renew { keys, .. }, _) => {
                self.postpone(broker, &keys, now + self.renewal_interval(&queue))
            }
            (Task::Recover { keys }, StepResult::Keys(results)) => {
                let (checked, rest) = keys.split_at(results.len().min(keys.len()));
                self.postpone(broker, checked, now + REPEAT_INTERVAL);
                self.reschedule(broker, rest, now);
            }
            (Task::Complete { keys, .. } | Task::Recover { keys }, _) => {
                self.postpone(broker, &keys, now + REPEAT_INTERVAL)
            }
            // If Redis rejects our heartbeat, it's rejecting everyone else's too, so don't declare
            // them dead.
            (Task::SendHeartbeat(_) | Task::ReadHeartbeats, StepResult::Rejected) => {
                if let Some(work) = self.brokers.get_mut(broker) {
                    work.peers.remove(&queue);
                }
            }
            (Task::ReadHeartbeats, StepResult::Heartbeats(heartbeats)) => {
                self.check_peers(broker, &queue, heartbeats)
            }
            (Task::TakeOver(page, outcome), StepResult::Index(names)) => {
                for task in self.take_over(&queue, page, outcome, names) {
                    self.add_step(broker, step_with(task));
                }
            }
            (Task::Audit(page), StepResult::Index(names)) => {
                self.audit(broker, &queue, page, names, now)
            }
            _ => {}
        }
    }

    /// Counts and logs an outcome that Redis has applied.
    fn report_outcome(&mut self, queue: &Rc<str>, outcome: Outcome, key: &LeaseKey) {
        match outcome {
            Outcome::Acknowledge => {}
            Outcome::DeadLetter => self.report_dead_letter(queue, LogRecord::Undecodable),
            Outcome::Retry(_) | Outcome::Requeue => {
                if matches!(outcome, Outcome::Retry(_)) {
                    self.count(queue, |counters| &mut counters.retries);
                }
                if key.lease.is_none() && !key.name.contains(&self.consumer_id) {
                    self.log(queue, LogRecord::Reclaimed, 1);
                }
            }
        }
    }

    fn report_dead_letter(&mut self, queue: &Rc<str>, cause: LogRecord) {
        self.count(queue, |counters| &mut counters.dead_letters);
        self.log(queue, cause, 1);
    }

    /// Reschedules those of our own keys that a script didn't get to.
    fn reschedule(&mut self, broker: &Endpoint, keys: &[LeaseKey], now: Time) {
        for id in keys.iter().filter_map(|key| key.lease) {
            self.schedule(id, now);
            if let Some(work) = self.brokers.get_mut(broker) {
                work.is_behind = true;
            }
        }
    }

    fn drop_key(&mut self, broker: &Endpoint, key: &LeaseKey, result: KeyResult) {
        let Some(id) = key.lease else { return };
        if let Some(lease) = self.leases.get_mut(&id) {
            lease
                .keys
                .retain(|stored| stored.broker != *broker || stored.name != key.name);
            if result != KeyResult::Missing {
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
}
