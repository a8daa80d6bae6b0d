//! What happens to leases when the process exits, for example after SIGTERM.
//!
//! Signals are handled in JavaScript (see `lib/shutdown/signals.js`). The transport sees up to
//! two phases:
//!
//! - **The stop.** Calling `stop()` or `destroy()` on a queue closes its reader
//!   ([`LeaseTable::close_reader`]). Messages that no handler has started are requeued. Running
//!   handlers continue, and their leases are still renewed. `handlers.rs` decides what happens when
//!   each one finishes. From then on, the consumer's heartbeat says "stopped".
//! - **The exit.** `shut_down` in `worker/requests.rs` calls [`LeaseTable::abandon_handlers`],
//!   waits for the last replies, and then calls [`LeaseTable::close`].
//!
//! If a handler is still running when the process exits, the first matching row applies:
//!
//! | The process | The message is | Counts as a failure |
//! | --- | --- | --- |
//! | Is killed after the stop, e.g. by SIGKILL when a grace period expires | Requeued by another consumer after five missed heartbeats | No |
//! | Is killed without a stop | Retried by another consumer after five missed heartbeats | Yes |
//! | Exits after an uncaught exception during the handler | Retried by another consumer within about 1 s | Yes |
//! | Exits with an error code, without a stop | Retried by another consumer within about 1 s | Yes |
//! | Exits any other way, as it usually does after SIGTERM | Requeued by this process | No |
//!
//! Shutdown has a time limit. If a broker doesn't reply in time, its leases stay in Redis until
//! another consumer takes over (`peers.rs`). The messages are then requeued if the broker stored
//! the "stopped" heartbeat. Otherwise they are retried, which counts as a failure.

use super::lease::{LeaseState, Outcome, Protection};
use super::{LeaseTable, LogRecord, Time};

impl LeaseTable {
    /// Flags the running handlers as possible causes of an uncaught exception.
    ///
    /// Many services respond to one by shutting down cleanly. That still has to count as a crash,
    /// or a poison message would take down every consumer in turn.
    pub(crate) fn on_uncaught_exception(&mut self) {
        for lease in self.leases.values_mut() {
            lease.has_seen_exception |= matches!(lease.state, LeaseState::Running { .. });
        }
    }

    /// Gives up on running handlers because the process is exiting, and requeues their messages
    /// unless it's a crash. Call this before closing the readers.
    ///
    /// Exiting with an error only counts as a crash for queues that still have a reader. The retry
    /// is left to a live consumer, because a backoff that started now could elapse while no process
    /// is running, and wouldn't separate the poison message from its neighbors.
    pub(crate) fn abandon_handlers(&mut self, is_error: bool, now: Time) {
        for id in self.ids_where(|lease| matches!(lease.state, LeaseState::Running { .. })) {
            if let Some(lease) = self.leases.get_mut(&id)
                && let Some(queue) = self.queues.get_mut(&lease.queue)
                && queue.has_index()
                && (lease.has_seen_exception || (is_error && queue.readers > 0))
            {
                lease.set_state(id, LeaseState::Abandoned, "the process is crashing");
                queue.has_crashed = true;
            } else {
                self.complete(
                    id,
                    Outcome::Requeue,
                    "the process is exiting before the handler has finished",
                    now,
                );
            }
        }
    }

    /// Stops waiting for replies during shutdown. A message is acknowledged if its reply was
    /// confirmed, even by a different broker, and requeued otherwise.
    pub(crate) fn close(&mut self, now: Time) {
        self.is_closing = true;
        self.complete_rerouted_replies(now, now);
        for id in self.ids_where(|lease| matches!(lease.state, LeaseState::Replying)) {
            self.complete(
                id,
                Outcome::Requeue,
                "the process is exiting before the reply is confirmed",
                now,
            );
        }
        self.resolve_in_doubt(now);
        for queue in Vec::from_iter(self.queues.keys().cloned()) {
            self.send_heartbeat_now(&queue);
        }
    }

    /// Logs the leases that still haven't been returned after [`close`](Self::close).
    pub(crate) fn report_leftovers(&mut self) {
        for id in self.ids_where(|lease| lease.protection != Protection::NotNeeded) {
            if let Some(lease) = self.remove(id)
                && lease
                    .outcome()
                    .is_some_and(|outcome| outcome != Outcome::Acknowledge)
            {
                self.log(&lease.queue, LogRecord::LeftBehind, 1);
            }
        }
    }
}
