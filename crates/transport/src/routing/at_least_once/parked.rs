//! Holds small jobs while every broker is rejecting them, e.g. because they're all full.
//!
//! A rejected call fails, so that its caller can back off. But a job's `send()` has already resolved,
//! and an error handler rarely does more than log, so the job is *parked* until a broker accepts it.
//! Large jobs still fail: Redis counts an upload toward `maxmemory`, so retrying them would use up
//! the room that's left. So do jobs that the outbox has no room for, and unconfirmed jobs that were
//! last rejected because of their key (`fail_jobs_for_bad_key`).

use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;

use super::allowance::cost;
use crate::routing::message::Batch;
use crate::routing::{Action, Message, Router, Time};

/// How much to retry at a time, about 500 small jobs. While writes succeed, we retry every tick.
const ATTEMPT_BYTES: usize = 500_000;

#[derive(Debug, Default)]
pub(in crate::routing) struct ParkedJobs {
    pub(in crate::routing) jobs: VecDeque<Rc<Message>>,
    /// Whether a job was rejected since the last attempt. Only the first rejection sets `retry_at`,
    /// or a steady stream of new jobs would starve the parked ones.
    was_rejected: bool,
    retry_at: Time,
    rejection: Option<String>,
}

impl Router {
    /// Parks the eligible jobs from a batch that every broker rejected.
    pub(in crate::routing) fn park(&mut self, batch: &mut Batch, now: Time) {
        let count_before = self.parked.jobs.len();
        for message in mem::take(&mut batch.messages) {
            if message.may_be_parked && self.try_keep(&message) {
                self.parked.jobs.push_back(message);
            } else {
                batch.messages.push(message);
            }
        }
        let parked = &mut self.parked;
        if parked.jobs.len() > count_before && !mem::replace(&mut parked.was_rejected, true) {
            parked.retry_at = now + self.config.retry_after;
            parked.rejection.clone_from(&batch.rejection);
            self.actions.push(Action::JobsParked(
                batch.rejection.clone().unwrap_or_default(),
            ));
        }
    }

    pub(in crate::routing) fn tick_parked(&mut self, now: Time) {
        if !self.closing.is_empty() {
            self.fail_parked(Self::is_closing_overdue);
        }
        if self.parked.jobs.is_empty() || now < self.parked.retry_at || !self.has_usable_broker(now)
        {
            return;
        }
        self.parked.was_rejected = false;
        let mut bytes = 0;
        let mut jobs = Vec::new();
        while bytes < ATTEMPT_BYTES
            && let Some(job) = self.parked.jobs.pop_front()
        {
            bytes += cost(&job.packet);
            jobs.push(job);
        }
        let batches = self.batches(jobs, now);
        self.retries.extend(batches);
    }

    pub(in crate::routing) fn fail_parked(&mut self, matches: impl Fn(&Self, &Message) -> bool) {
        let jobs = mem::take(&mut self.parked.jobs).into_iter();
        let (failed, rest): (Vec<_>, Vec<_>) = jobs.partition(|job| matches(self, job));
        self.parked.jobs = rest.into();
        self.fail_unwritten(failed, 0, self.parked.rejection.clone());
    }
}
