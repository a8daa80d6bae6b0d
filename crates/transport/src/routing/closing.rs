//! Waits for the messages of a queue that's being destroyed. `failures.rs` applies the time limits.

use std::rc::Rc;
use std::time::Duration;

use super::at_least_once::backlog::SenderBacklog;
use super::{BrokerId, Message, Router, Time};

/// A sender that's being destroyed.
#[derive(Debug)]
pub(super) struct Closing {
    pub(super) since: Time,
    /// How long the user wants to wait for its messages. No timeout fails them until then.
    grace: Duration,
}

impl Closing {
    pub(super) fn has_grace(&self, time: Time) -> bool {
        time.saturating_sub(self.since) < self.grace
    }
}

impl Router {
    /// Limits the wait for a destroyed sender's messages to `write_timeout`, unless a broker is only
    /// paused, or the user has asked for a longer `grace`. Call this repeatedly until it returns
    /// true, meaning that every message up to `seq` was confirmed or has failed.
    pub(crate) fn close_sender(
        &mut self,
        sender: u32,
        seq: u64,
        grace: Duration,
        now: Time,
    ) -> bool {
        let is_from_sender = |message: &Message| message.sender == sender && message.seq <= seq;
        let is_busy = self.has_outstanding(is_from_sender);
        if is_busy {
            self.closing
                .entry(sender)
                .or_insert(Closing { since: now, grace });
        } else {
            self.closing.remove(&sender);
            self.discard_calls(is_from_sender);
        }
        !is_busy
    }

    /// A closing sender's messages wait for a paused broker as long as its writes do.
    pub(crate) fn closing_timeout(&self) -> Duration {
        let states = self.brokers.iter().map(|broker| broker.state);
        states
            .map(|state| self.confirmation_timeout(state))
            .fold(self.config.write_timeout, Duration::max)
    }

    /// Whether this broker has confirmed jobs that we'd resend if it failed.
    pub(crate) fn has_jobs_on(&self, id: BrokerId) -> bool {
        let broker = self.index(id).map(|index| &self.brokers[index]);
        let backlogs = broker
            .into_iter()
            .flat_map(|broker| broker.backlogs.values());
        backlogs
            .flat_map(SenderBacklog::messages)
            .any(|message| message.is_job && message.is_in_outbox())
    }

    /// Counts the matching messages that are still unconfirmed, parked or unverified.
    pub(crate) fn count_outstanding(&mut self, matches: impl Fn(&Message) -> bool) -> usize {
        let is_match = |message: &&Rc<Message>| matches(message);
        let kept = self.unverified_messages().chain(&self.parked.jobs);
        let kept = kept.filter(is_match).count();
        let unconfirmed = self.unconfirmed().flat_map(|batch| &batch.messages);
        kept + unconfirmed.filter(is_match).count()
    }
}
