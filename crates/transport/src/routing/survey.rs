//! Finds the brokers on which nobody reads a queue that we write to.
//!
//! A stalled backlog proves nothing, since the service may be busy or down. So it triggers a *survey*, which asks
//! every broker who is connected (`tasks/survey.rs`). A queue is *unread* on a broker if it has no reader there, but
//! has one elsewhere. The balancer then avoids that broker for that queue, and `stranded.rs` moves our messages off it.
//!
//! A reply may not last long enough to stall, because a stock service's `cleanup` deletes the queues of absent clients.
//! So when a reply leaves its list, it stays *unverified* until a survey shows that its client reads that broker, and
//! is written again otherwise. That takes one survey for each new client or broker, and one for diverted replies
//! (`open_calls.rs`).
//!
//! Surveys are expensive for Redis. One survey serves all queues, and the more it costs, the longer its result is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::{ReaderStatus, Readers};

use super::backlog::Backlog;
use super::broker_record::BrokerRecord;
use super::{Action, BrokerId, Presence, Router, Time};

const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Redis needs a few microseconds to list a connection, and every sender may be asking. Waiting this long per sender
/// and connection keeps their combined cost below 1% of a core.
const INTERVAL_PER_SENDER_AND_CONNECTION: Duration = Duration::from_micros(500);

#[derive(Debug, Default)]
pub(super) struct Surveys {
    is_running: bool,
    started_at: Time,
    not_before: Time,
    results: BTreeMap<Rc<str>, SurveyResult>,
}

/// What the last survey found out about one queue.
#[derive(Debug)]
struct SurveyResult {
    read_on: Vec<BrokerId>,
    /// The brokers without a reader, unless the queue has none anywhere.
    missing_on: Vec<BrokerId>,
    taken_at: Time,
    expires_at: Time,
}

impl Surveys {
    pub(super) fn found_reader(&self, queue: &str, broker: BrokerId) -> bool {
        let result = self.results.get(queue);
        result.is_some_and(|result| result.read_on.contains(&broker))
    }

    /// Whether a recent survey found no sign that this broker is a dead end for the queue.
    fn has_cleared(&self, queue: &str, broker: &BrokerRecord, now: Time) -> bool {
        self.results.get(queue).is_some_and(|result| {
            now < result.expires_at.max(result.taken_at + MIN_INTERVAL)
                && broker.known_since <= result.taken_at
                && !result.missing_on.contains(&broker.id)
        })
    }
}

impl Router {
    pub(super) fn tick_survey(&mut self, now: Time) {
        for index in 0..self.brokers.len() {
            self.settle_unverified_replies(index, now);
        }
        if !self.surveys.is_running && now >= self.surveys.not_before && self.needs_survey(now) {
            self.surveys.is_running = true;
            self.surveys.started_at = now;
            self.actions.push(Action::Survey);
        }
    }

    /// Rewrites the replies that nobody on this broker could have taken, and releases those that a survey has cleared.
    fn settle_unverified_replies(&mut self, index: usize, now: Time) {
        let queues = self.brokers[index].unverified_queues();
        for queue in Vec::from_iter(queues.map(|(queue, _)| Rc::clone(queue))) {
            let broker = &self.brokers[index];
            let is_cleared =
                !self.can_verify(broker, now) || self.surveys.has_cleared(&queue, broker, now);
            let broker = &mut self.brokers[index];
            if is_cleared {
                broker
                    .backlogs_of(&queue)
                    .for_each(Backlog::accept_unverified);
            } else if broker.unread_queues.contains(&queue) {
                let backlogs = broker.backlogs_of(&queue);
                let deleted = Vec::from_iter(backlogs.flat_map(Backlog::take_unverified));
                for batch in self.batches(deleted, now) {
                    let reason =
                        "the replies vanished from a broker that their client doesn't read";
                    self.redeliver(Some(index), batch.messages, 0, reason, now);
                }
            }
        }
    }

    fn can_verify(&self, broker: &BrokerRecord, now: Time) -> bool {
        let has_fleet = self.connected_brokers().count() > 1 || now < self.config.discovery_time;
        // Almost all unverified replies have arrived, so they must not push other messages out of the outbox.
        let has_room = self.config.outbox_bytes > Some(2 * self.outbox.stats.bytes);
        // Once a broker is leaving, a client may take its reply and disconnect.
        has_fleet && has_room && broker.state.presence() == Some(Presence::Up)
    }

    fn connected_brokers(&self) -> impl Iterator<Item = &BrokerRecord> {
        let brokers = self.brokers.iter();
        brokers.filter(|broker| broker.state.is_connected())
    }

    pub(crate) fn needs_survey(&self, now: Time) -> bool {
        self.connected_brokers().count() > 1
            && self.connected_brokers().any(|broker| {
                let is_outdated = |queue: &Rc<str>| {
                    self.surveys.results.get(queue).is_none_or(|result| {
                        now >= result.expires_at || broker.known_since > result.taken_at
                    })
                };
                broker.unverified_queues().next().is_some()
                    || broker.queues_in_doubt(&self.config).any(is_outdated)
            })
    }

    /// Handles a completed survey. `answers` omits the brokers that couldn't list their readers.
    pub(crate) fn on_survey(&mut self, answers: &[(BrokerId, Readers)], now: Time) {
        self.surveys.is_running = false;
        self.surveys.not_before = now + MIN_INTERVAL;
        self.surveys
            .results
            .retain(|_, result| now < result.expires_at);
        self.note_callers(answers);

        let brokers = self.brokers.iter();
        let queues = brokers.flat_map(|broker| broker.queues_in_doubt(&self.config));
        for queue in BTreeSet::from_iter(queues.cloned()) {
            self.judge_queue(queue, answers, now);
        }
    }

    fn note_callers(&mut self, answers: &[(BrokerId, Readers)]) {
        for broker in &mut self.brokers {
            let mut callers = Vec::from_iter(
                broker
                    .unverified_queues()
                    .map(|(queue, _)| Rc::clone(queue)),
            );
            // If a broker can't tell, assume the best rather than ask again for every reply.
            if let Some((_, readers)) = answers.iter().find(|(id, _)| *id == broker.id) {
                let is_there = |queue: &Rc<str>| readers.status(queue) != ReaderStatus::Absent;
                callers.extend(readers.reply_queues().map(Rc::from));
                callers.retain(is_there);
                broker.callers.retain(is_there);
            }
            callers.iter().for_each(|queue| broker.note_caller(queue));
        }
    }

    fn judge_queue(&mut self, queue: Rc<str>, answers: &[(BrokerId, Readers)], now: Time) {
        let brokers_with = |status| {
            let matching = answers
                .iter()
                .filter(|(_, readers)| readers.status(&queue) == status);
            Vec::from_iter(matching.map(|(id, _)| *id))
        };
        let read_on = brokers_with(ReaderStatus::Present);
        let absent_on = brokers_with(ReaderStatus::Absent);
        let uncertain_on = brokers_with(ReaderStatus::Uncertain);
        let is_down = read_on.is_empty() && uncertain_on.is_empty();
        for broker in &mut self.brokers {
            if is_down || !absent_on.contains(&broker.id) {
                broker.unread_queues.remove(&queue);
                continue;
            }
            // A broker that just joined has no readers either, so we also require a stalled backlog
            // or a vanished reply.
            let is_stalled = broker
                .stalled_backlogs(&self.config)
                .any(|name| name.queue == queue);
            let has_lost_reply = broker
                .unverified_queues()
                .any(|(name, since)| *name == queue && since <= self.surveys.started_at);
            if (is_stalled || has_lost_reply)
                && !read_on.is_empty()
                && broker.unread_queues.insert(Rc::clone(&queue))
            {
                self.actions
                    .push(Action::QueueUnread(broker.id, Rc::clone(&queue)));
            }
        }

        // Our messages there will stall in a moment.
        let is_undecided = |id: &BrokerId| {
            self.index(*id).is_some_and(|index| {
                let broker = &self.brokers[index];
                !broker.unread_queues.contains(&queue)
                    && broker.backlogs.keys().any(|name| name.queue == queue)
            })
        };
        let is_conclusive =
            uncertain_on.is_empty() && (is_down || !absent_on.iter().any(is_undecided));
        let intervals = answers.iter().map(|(_, readers)| {
            INTERVAL_PER_SENDER_AND_CONNECTION * readers.senders * readers.connections
        });
        let interval = intervals.max().filter(|_| is_conclusive);
        let result = SurveyResult {
            read_on,
            missing_on: if is_down { Vec::new() } else { absent_on },
            taken_at: now,
            expires_at: now + interval.unwrap_or_default(),
        };
        self.surveys.results.insert(queue, result);
    }
}
