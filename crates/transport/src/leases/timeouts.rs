//! Time-based lease transitions.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::lease::{Lease, LeaseState, Outcome, Protection};
use super::{LeaseAction, LeaseTable, LogRecord, QueueStats, Time};

/// How often we scan the whole table, which is too expensive to do on every tick. Any timeout can
/// be late by this much.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// How long we keep requeuing whatever arrives in an in-doubt key. A pop can still reach Redis
/// after we close its connection if a proxy was holding it.
const IN_DOUBT_TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces [`IN_DOUBT_TIMEOUT`] during shutdown, when we can't wait a minute. By then, any pop
/// that reached Redis has stopped blocking, except on a reply queue, whose client is exiting too.
const SHUTDOWN_IN_DOUBT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest a rerouted reply can hold its lease. A live client takes it much sooner.
const REROUTED_REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a lease can be missing before it counts as lost. A drain moves it much faster.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// Bounds memory by limiting how long we remember a timed-out handler, or a completed lease whose
/// broker is gone. If a forgotten lease's key turns up later, its message is requeued.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// How long all of a queue's slots can stay busy before we warn. Any shorter, and ordinary long
/// handlers would trigger it.
const BUSY_WARNING_AFTER: Duration = Duration::from_secs(60);

/// A summary of one queue's running handlers.
pub(super) struct RunningHandlers {
    pub(super) count: usize,
    pub(super) oldest_since: Time,
    newest_since: Time,
}

impl LeaseTable {
    /// Call this several times a second.
    pub(crate) fn tick(&mut self, now: Time) {
        self.wake_for_heartbeats(now);
        if now < self.next_scan_at {
            return;
        }
        self.next_scan_at = now + SCAN_INTERVAL;
        self.time_out_handlers(now);
        self.complete_rerouted_replies(now.saturating_sub(REROUTED_REPLY_TIMEOUT), now);
        self.resolve_in_doubt(now);
        self.detect_lost_leases(now);
        self.forget_old_leases(now);
        self.warn_if_slots_busy(now);
        self.schedule_due_keys(now);
        self.forget_unused_queues();
    }

    fn time_out_handlers(&mut self, now: Time) {
        let overdue = self.leases.iter().filter_map(|(id, lease)| {
            let LeaseState::Running {
                since,
                is_overdue: false,
                ..
            } = lease.state
            else {
                return None;
            };
            let settings = &self.queues.get(&lease.queue)?.settings;
            let after = settings.handler_timeout;
            let is_leased = lease.protection != Protection::NotNeeded;
            let is_retried = is_leased && settings.retries_after_timeout;
            let record = LogRecord::TimedOut { after, is_retried };
            (now - since >= after).then(|| {
                (
                    *id,
                    Rc::clone(&lease.queue),
                    record,
                    is_leased && !is_retried,
                )
            })
        });
        for (id, queue, record, keeps_lease) in Vec::from_iter(overdue) {
            self.count(&queue, |counters| &mut counters.timeouts);
            self.log(&queue, record, 1);
            if !keeps_lease {
                self.decide(
                    id,
                    LeaseState::TimedOut { since: now },
                    "handlerTimeout has passed",
                    now,
                );
                self.actions.push(LeaseAction::TimedOut(id));
            } else if let Some(Lease {
                state:
                    LeaseState::Running {
                        is_overdue,
                        slot,
                        token,
                        ..
                    },
                ..
            }) = self.leases.get_mut(&id)
            {
                // Hung handlers must not take up every slot, or slow down reads for good.
                (*is_overdue, *slot, *token) = (true, None, None);
            }
        }
    }

    /// Requeues leases that have been in doubt for long enough.
    pub(super) fn resolve_in_doubt(&mut self, now: Time) {
        let limit = if self.is_closing {
            SHUTDOWN_IN_DOUBT_TIMEOUT
        } else {
            IN_DOUBT_TIMEOUT
        };
        let is_over = |lease: &Lease| matches!(lease.state, LeaseState::InDoubt { since } if now - since >= limit);
        for id in self.ids_where(is_over) {
            self.complete(
                id,
                Outcome::Requeue,
                "the unanswered pop can no longer arrive",
                now,
            );
        }
    }

    fn detect_lost_leases(&mut self, now: Time) {
        let mut lost = Vec::new();
        let mut is_any_missing = false;
        for (id, lease) in &mut self.leases {
            let has_key = lease
                .keys
                .iter()
                .any(|key| self.brokers.contains_key(&key.broker));
            let protection = match lease.protection {
                Protection::NotNeeded | Protection::ProbablyAcknowledged => continue,
                _ if has_key => Protection::Held,
                Protection::Held => Protection::Missing { since: now },
                Protection::Missing { since } if now - since >= LOST_AFTER => {
                    lost.push(Rc::clone(&lease.queue));
                    Protection::Lost
                }
                unchanged => unchanged,
            };
            lease.set_protection(*id, protection);
            is_any_missing |= matches!(lease.protection, Protection::Missing { .. });
        }
        for queue in lost {
            self.count(&queue, |counters| &mut counters.lost_leases);
            self.log(&queue, LogRecord::Lost, 1);
        }
        if is_any_missing {
            self.audit_soon();
        }
    }

    fn forget_old_leases(&mut self, now: Time) {
        let is_old = |lease: &Lease| match lease.state {
            LeaseState::Completed { since, .. } | LeaseState::TimedOut { since } => {
                now - since >= FORGET_AFTER
            }
            _ => false,
        };
        for id in self.ids_where(is_old) {
            self.remove(id);
        }
    }

    fn warn_if_slots_busy(&mut self, now: Time) {
        let running = self.running_handlers();
        let mut warnings = Vec::new();
        for (key, queue) in &mut self.queues {
            let Some(limiter) = &queue.limiter else {
                continue;
            };
            // Every slot has been busy throughout, since a freed one would now be empty or hold a
            // newer handler.
            let is_busy = running.get(key).is_some_and(|handlers| {
                handlers.count >= limiter.limit && now - handlers.newest_since >= BUSY_WARNING_AFTER
            });
            if is_busy && !queue.is_reported_busy {
                warnings.push((Rc::clone(key), limiter.limit));
            }
            queue.is_reported_busy = is_busy;
        }
        for (queue, limit) in warnings {
            self.log(&queue, LogRecord::AllSlotsBusy, limit);
        }
    }

    fn schedule_due_keys(&mut self, now: Time) {
        let is_due = |lease: &Lease| lease.keys.iter().any(|key| key.due_at <= now);
        for id in self.ids_where(is_due) {
            self.add_to_work(id, now);
        }
    }

    fn forget_unused_queues(&mut self) {
        self.queues
            .retain(|_, queue| queue.is_in_use() || queue.counters != QueueStats::default());
    }

    pub(super) fn running_handlers(&self) -> BTreeMap<Rc<str>, RunningHandlers> {
        let mut queues = BTreeMap::new();
        for lease in self.leases.values() {
            let LeaseState::Running { since, .. } = lease.state else {
                continue;
            };
            let handlers = queues
                .entry(Rc::clone(&lease.queue))
                .or_insert(RunningHandlers {
                    count: 0,
                    oldest_since: since,
                    newest_since: since,
                });
            handlers.count += 1;
            handlers.oldest_since = handlers.oldest_since.min(since);
            handlers.newest_since = handlers.newest_since.max(since);
        }
        queues
    }
}
