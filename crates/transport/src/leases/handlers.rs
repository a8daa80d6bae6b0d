//! Lease transitions triggered by a handler and its reply.
//!
//! A message is normally acknowledged once its handler has finished and a broker has confirmed each
//! of its replies. If the process dies before then, the message runs again. There are a few
//! exceptions:
//!
//! - If the handler fails or the router gives up on a reply, the message is retried.
//! - If a handler finishes after `destroy()` without replying, the message is requeued, since
//!   core may have rejected the reply. It's retried instead if there was an uncaught exception.
//! - With `atLeastOnce`, a reply that's stored on a different broker than its request holds the
//!   lease until the client takes it, a minute passes or the process exits.
//! - If every broker is too full to accept the reply, the message is acknowledged early to make
//!   room (`worker/actions.rs`). If the process dies before the reply is written, the call is lost.
//!
//! A handler can also *reschedule* its job by sending it to the same queue again, as `@imqueue/job`
//! does. The new copy counts as the job's reply, so the job is always stored in Redis. Such a
//! handler is reported as finished even if it then throws, since a retry would double the job.

use std::rc::Rc;

use super::backoff::RetryCause;
use super::lease::{HandlerOutcome, Lease, LeaseState, Outcome};
use super::reason::Cause;
use super::{Endpoint, LeaseId, LeaseTable, Time};

impl LeaseTable {
    pub(crate) fn on_handler_started(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id)
            && let LeaseState::Read { slot } = &mut lease.state
        {
            let queue = self.queues.get(&lease.queue);
            let running = LeaseState::Running {
                since: now,
                is_overdue: false,
                slot: slot.take(),
                token: queue.map(|queue| Rc::clone(&queue.running)),
            };
            lease.set_state(id, running, "the handler started");
        }
    }

    pub(crate) fn on_handler_finished(&mut self, id: LeaseId, how: HandlerOutcome, now: Time) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if !matches!(
            lease.state,
            LeaseState::Running { .. } | LeaseState::TimedOut { .. }
        ) {
            return;
        }
        match how {
            HandlerOutcome::Finished => {
                lease.set_state(id, LeaseState::Replying, "the handler finished");
                self.complete_if_answered(id, now);
            }
            HandlerOutcome::FinishedAfterDestroy if lease.has_seen_exception => self.complete(
                id,
                Outcome::Retry(RetryCause::Interrupted),
                "the handler finished after an uncaught exception, without a reply",
                now,
            ),
            HandlerOutcome::FinishedAfterDestroy => self.complete(
                id,
                Outcome::Requeue,
                "the handler finished after destroy(), without a reply",
                now,
            ),
            HandlerOutcome::Failed(error) => {
                lease.cause = Cause::Error(error);
                let retry = Outcome::Retry(RetryCause::HandlerFailed);
                self.complete(id, retry, "the handler failed", now)
            }
            HandlerOutcome::Undecodable(error) => {
                lease.cause = Cause::BadPacket(error);
                self.complete(id, Outcome::DeadLetter, "the packet cannot be decoded", now)
            }
        }
    }

    /// How many of a queue's handlers are running, not counting those that exceeded
    /// `handlerTimeout`.
    pub(crate) fn running_count(&self, queue: &str) -> usize {
        let queue = self.queues.get(queue);
        queue.map_or(0, |queue| Rc::strong_count(&queue.running) - 1)
    }

    /// Whether this queue runs handlers without a `concurrency` limit.
    pub(crate) fn is_unlimited(&self, queue: &str) -> bool {
        let queue = self.queues.get(queue);
        queue.is_some_and(|queue| queue.has_index() && queue.limiter.is_none())
    }

    /// Holds the lease until [`on_reply_completed`](Self::on_reply_completed) is called, and
    /// returns the broker where the client expects the reply.
    pub(crate) fn on_reply_sent(&mut self, id: LeaseId) -> Option<Endpoint> {
        let lease = self.leases.get_mut(&id)?;
        lease.pending_replies += 1;
        lease.has_replied = true;
        lease.reply_broker.clone()
    }

    /// Records that the reply was confirmed by a different broker than the request's. The client
    /// wouldn't notice losing that broker, so we keep the lease in case this process dies with it.
    pub(crate) fn on_reply_rerouted(&mut self, id: LeaseId, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.rerouted_at.get_or_insert(now);
        }
    }

    /// Stops waiting for clients to take replies that were rerouted at or before `rerouted_by`.
    /// Those clients have probably exited.
    pub(super) fn complete_rerouted_replies(&mut self, rerouted_by: Time, now: Time) {
        let is_due = |lease: &Lease| {
            matches!(lease.state, LeaseState::Replying)
                && lease
                    .rerouted_at
                    .is_some_and(|rerouted_at| rerouted_at <= rerouted_by)
        };
        for id in self.ids_where(is_due) {
            self.on_reply_completed(id, true, now);
        }
    }

    /// Call this once the reply is safe or the router has given up on it.
    pub(crate) fn on_reply_completed(&mut self, id: LeaseId, is_confirmed: bool, now: Time) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.pending_replies = lease.pending_replies.saturating_sub(1);
            lease.has_failed_reply |= !is_confirmed;
            self.complete_if_answered(id, now);
        }
    }

    /// Completes the lease if its handler has finished and no replies are pending.
    fn complete_if_answered(&mut self, id: LeaseId, now: Time) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if !matches!(lease.state, LeaseState::Replying) || lease.pending_replies > 0 {
            return;
        }
        match lease.fingerprint {
            // An earlier run may have timed out and then succeeded, but the retry must still run.
            Some(message) if lease.has_failed_reply => self.duplicates.forget_done(message),
            Some(message) => self.duplicates.remember_done(message, lease.marker),
            None => {}
        }
        if lease.has_failed_reply {
            lease.cause = Cause::ReplyFailed;
            self.complete(
                id,
                Outcome::Retry(RetryCause::Interrupted),
                "no broker has confirmed the reply",
                now,
            );
        } else {
            self.complete(
                id,
                Outcome::Acknowledge,
                "the handler finished, and no reply is pending",
                now,
            );
        }
    }
}
