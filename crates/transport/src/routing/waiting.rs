//! Limits how long messages wait for their first write, and how much memory they take meanwhile.

use std::mem;

use imqueue_redis::keys::is_reply_queue;

use super::config::MIN_WAITING_BYTES;
use super::{Action, Router, Time};

/// The memory that a waiting message uses in addition to its packet, in bytes. Most of it is in
/// JavaScript, for the pending `send()`.
const MESSAGE_OVERHEAD: usize = 2000;

/// The memory that's charged against `max_waiting_bytes`.
#[derive(Debug, Default)]
pub(crate) struct WaitingBytes {
    /// For the events that are waiting in `tasks/publish.rs`.
    pub(crate) events: usize,
    /// For calls and jobs. Only counted while no write is making progress.
    messages: usize,
}

impl Router {
    pub(crate) fn is_waiting_limit_exceeded(&self) -> bool {
        self.waiting_bytes.events + self.waiting_bytes.messages > self.config.max_waiting_bytes
    }

    pub(super) fn fail_stale_waiting(&mut self, now: Time) {
        let mut waiting = mem::take(&mut self.waiting);
        waiting.retain_mut(|batch| {
            let bytes = batch.bytes();
            self.fail_stale(batch, now);
            if batch.bytes() < bytes {
                self.actions.push(Action::Dequeued(bytes - batch.bytes()));
            }
            !batch.messages.is_empty()
        });
        self.waiting = waiting;
    }

    /// Fails messages that are waiting for their first write while no writes are making progress.
    /// They get `send_timeout`, or less if they're beyond `max_waiting_bytes`. That limit ignores
    /// replies: nobody would be told, and the requests that we've read already bound their number.
    pub(super) fn expire_waiting(&mut self) {
        self.waiting_bytes.messages = 0;
        let time = self.balancer.monitor.previous_tick;
        let timeout = self.config.send_timeout;
        if time <= self.progress_at + timeout.min(self.config.write_timeout) {
            return;
        }
        // An idle sender has made no progress either, so a new burst isn't held to the limit yet.
        let is_new_burst = (self.waiting.front())
            .is_some_and(|oldest| time <= oldest.since + timeout.min(self.config.write_timeout));
        let closing_timeout = self.closing_timeout();
        let always_fits = MIN_WAITING_BYTES.min(self.config.max_waiting_bytes);
        let mut packet_bytes = 0;
        let mut waiting = mem::take(&mut self.waiting);
        waiting.retain_mut(|batch| {
            let is_limited = !is_reply_queue(batch.key());
            if is_limited {
                packet_bytes += batch.bytes();
                self.waiting_bytes.messages +=
                    batch.bytes() + batch.messages.len() * MESSAGE_OVERHEAD;
            }
            let is_beyond_limit = is_limited
                && self.has_connected
                && !is_new_burst
                && packet_bytes > always_fits
                && self.is_waiting_limit_exceeded();
            let is_over = is_beyond_limit || time > batch.since.max(self.progress_at) + timeout;
            let failed = batch.extract(|message| {
                let may_wait =
                    self.may_wait(message) && (message.is_in_outbox() || !is_beyond_limit);
                (is_over && !may_wait) || self.has_been_closing_for(message, closing_timeout)
            });
            if !failed.is_empty() {
                self.actions.push(Action::Dequeued(
                    failed.iter().map(|message| message.packet.len()).sum(),
                ));
                self.fail_unwritten(failed, 0, None);
            }
            !batch.messages.is_empty()
        });
        self.waiting = waiting;
    }
}
