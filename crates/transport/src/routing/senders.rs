//! Decides when a `send()` stops waiting for its message to leave the process.

use super::{Action, Router, Time};

impl Router {
    /// Lets `send()` resolve for the messages that are still waiting after `send_timeout`, and will
    /// be kept until a broker returns.
    pub(super) fn release_senders(&mut self) {
        let time = self.balancer.monitor.previous_tick;
        let deadline = time.saturating_sub(self.config.send_timeout);
        if self.progress_at >= deadline {
            return;
        }
        let old = self.unconfirmed().filter(|batch| batch.since < deadline);
        let messages = old.flat_map(|batch| &batch.messages);
        let mut kept = Vec::from_iter(messages.filter(|message| message.is_awaited()).cloned());
        kept.retain(|message| self.is_kept(message));
        if !kept.is_empty() {
            self.actions.push(Action::Kept(kept));
        }
    }

    /// Lets `send()` resolve for the jobs that are stuck behind a silent broker's full socket. Core
    /// doesn't wait for that either, and the sender's next jobs can go to other brokers.
    pub(super) fn release_senders_of(&mut self, index: usize, now: Time) {
        let broker = &self.brokers[index];
        // Unlike `Health::silence`, this gives a large write no extra time.
        let is_stuck = broker.waiting_since().is_some_and(|since| {
            self.balancer.monitor.previous_tick
                > since.max(broker.progress_at) + self.config.slow_after
        });
        if !is_stuck || !self.balancer.has_alternative(&self.brokers, broker.id, now) {
            return;
        }
        let writes = self.brokers[index].writes();
        let messages = writes.flat_map(|(_, batch)| &batch.messages);
        let stuck = Vec::from_iter(messages.filter(|job| job.is_awaited()).cloned());
        if !stuck.is_empty() {
            self.actions.push(Action::Kept(stuck));
        }
    }
}
