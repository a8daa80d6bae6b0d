//! Waits for the writes on connections that were replaced after an outage.
//!
//! A new connection often works well before TCP retransmits on the old one. Its writes are about to
//! arrive, so they stay unconfirmed rather than fail. `tasks/old_writer.rs` reads their replies.

use std::collections::VecDeque;
use std::mem;

use super::broker_record::RequestKind;
use super::message::Batch;
use super::{Action, BrokerId, Message, Outcome, Router, Time};

pub(crate) type OldWriterId = u64;

#[derive(Debug)]
pub(super) struct OldWriter {
    broker: BrokerId,
    /// One batch per unanswered request, oldest first. It's empty unless the request is a write.
    pub(super) requests: VecDeque<Batch>,
}

impl Router {
    /// Like [`on_closed`](Self::on_closed), for a writer that stays open. Messages in the outbox are
    /// redelivered as usual.
    pub(crate) fn on_replaced(&mut self, broker: BrokerId, cause: &str, now: Time) -> OldWriterId {
        let record = self.index(broker).map(|index| &mut self.brokers[index]);
        let pending = record.into_iter().flat_map(|record| &mut record.requests);
        let requests = VecDeque::from_iter(pending.map(|request| match &mut request.kind {
            RequestKind::Write(batch) => Batch {
                timed_out: mem::take(&mut batch.timed_out),
                losses: batch.losses,
                ..Batch::of(batch.extract(|message| !message.may_be_redelivered()), now)
            },
            _ => Batch::default(),
        }));
        // The senders' next jobs can use the new connection.
        let messages = requests.iter().flat_map(|batch| &batch.messages);
        self.actions.push(Action::Kept(messages.cloned().collect()));

        let id = self.old_writers.keys().last().map_or(0, |last| last + 1);
        self.old_writers.insert(id, OldWriter { broker, requests });
        self.on_closed(broker, 0, cause, now);
        id
    }

    /// Handles the reply to an old writer's oldest request.
    pub(crate) fn on_old_reply(&mut self, id: OldWriterId, outcome: Outcome, now: Time) {
        let Some(writer) = self.old_writers.get_mut(&id) else {
            return;
        };
        let (broker, mut batch) = (
            writer.broker,
            writer.requests.pop_front().unwrap_or_default(),
        );
        if let Outcome::Rejected(_) = outcome {
            batch.messages.append(&mut batch.timed_out);
            self.retry_unwritten(batch, now);
        } else if !batch.messages.is_empty() {
            if let Some(index) = self.index(broker) {
                self.brokers[index].counters.written += batch.messages.len() as u64;
            }
            self.actions.push(Action::Confirmed(broker, batch.messages));
        }
    }

    /// Stops waiting for an old writer. Its newest `unsent` requests are safe to retry.
    pub(crate) fn give_up_on(&mut self, id: OldWriterId, unsent: usize, cause: &str, now: Time) {
        let Some(mut writer) = self.old_writers.remove(&id) else {
            return;
        };
        for batch in writer.requests.split_off(writer.requests.len() - unsent) {
            self.retry_unwritten(batch, now);
        }
        for batch in writer.requests {
            self.fail_unknown(writer.broker, batch.messages, cause);
        }
    }

    /// Fails the old writers' messages that match.
    pub(super) fn fail_old_writes(
        &mut self,
        cause: &str,
        matches: impl Fn(&Self, &Message) -> bool,
    ) {
        let mut writers = mem::take(&mut self.old_writers);
        for writer in writers.values_mut() {
            for batch in &mut writer.requests {
                let failed = batch.extract(|message| matches(self, message));
                self.fail_unknown(writer.broker, failed, cause);
            }
        }
        self.old_writers = writers;
    }
}
