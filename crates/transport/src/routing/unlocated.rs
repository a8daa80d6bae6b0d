//! Finds the delayed messages of the outbox whose broker is unknown: the broker is silent, or a drain has moved the
//! messages.
//!
//! A second write would probably be a duplicate, and a delayed message is in no hurry. So the router waits, and then
//! asks all brokers. Only a message that no broker has is written again.

use std::rc::Rc;

use super::broker_record::RequestKind;
use super::message::Batch;
use super::{Action, BrokerId, ConnectionState, Message, Presence, Router, Time};

/// The most messages in one search.
const MAX_SEARCH_LEN: usize = 200;

#[derive(Debug)]
pub(super) struct UnlocatedMessage {
    pub(super) message: Rc<Message>,
    /// When the router lost track of the message.
    since: Time,
    /// The earliest time for the next search.
    not_before: Time,
    /// The broker that had the message last.
    origin: BrokerId,
}

/// One question to all brokers. Only one search runs at a time.
#[derive(Debug, Default)]
pub(super) struct Search {
    id: u64,
    /// The messages that are searched. An entry becomes `None` when a broker has the message.
    pub(super) unlocated: Vec<Option<UnlocatedMessage>>,
    /// The brokers that have not replied.
    asked: Vec<BrokerId>,
    answered: Vec<BrokerId>,
}

impl Router {
    pub(super) fn add_unlocated(
        &mut self,
        messages: Vec<Rc<Message>>,
        origin: BrokerId,
        now: Time,
    ) {
        let unlocated = messages.into_iter().map(|message| UnlocatedMessage {
            message,
            since: now,
            not_before: now,
            origin,
        });
        self.unlocated.extend(unlocated);
    }

    /// A broker has answered a search. `found` says for each message of the search whether this broker has the
    /// message.
    pub(super) fn on_search_result(
        &mut self,
        index: usize,
        search: u64,
        found: &[bool],
        now: Time,
    ) {
        if search != self.search.id {
            return;
        }
        self.search.asked.retain(|id| *id != self.brokers[index].id);
        self.search
            .answered
            .extend((!found.is_empty()).then_some(self.brokers[index].id));
        let places = self.search.unlocated.iter_mut().zip(found);
        for missing in
            Vec::from_iter(places.filter_map(|(missing, is_found)| missing.take_if(|_| *is_found)))
        {
            self.keep(index, &Batch::of(vec![missing.message], now), 0, now, now);
        }
        self.advance_search(now);
    }

    /// Ends the search if no more replies will come, and begins the next.
    pub(super) fn advance_search(&mut self, now: Time) {
        let may_reply = |id: &BrokerId| {
            let broker = self.index(*id).map(|index| &self.brokers[index]);
            broker.is_some_and(|broker| {
                broker.state.is_connected() && !self.balancer.monitor.health(broker).is_suspect
            })
        };
        if self.search.asked.iter().any(may_reply) {
            return;
        }
        self.search.asked.clear();
        for missing in Vec::from_iter(self.search.unlocated.drain(..).flatten()) {
            let not_before = missing.since + self.config.down_within;
            match self.steady_origin(&missing) {
                _ if !missing.message.is_kept() => {}
                // A drain may have moved this request into a list. `open_calls.rs` acts if the request is really lost.
                _ if missing
                    .message
                    .location()
                    .is_some_and(|location| location.may_have_moved_since.is_some()) => {}
                None => self.redeliver(
                    None,
                    vec![missing.message],
                    0,
                    "no broker has the delayed message",
                    now,
                ),
                // A drain may have moved the message, and its `down` may still be on its way. Search again later.
                Some(_) if now < not_before => self.unlocated.push(UnlocatedMessage {
                    not_before,
                    ..missing
                }),
                // A consumer whose clock is ahead has already moved the message to the list.
                Some(index) if missing.message.is_due_by(now + self.config.search_ahead) => {
                    self.keep(index, &Batch::of(vec![missing.message], now), 0, now, now);
                }
                // `clear()` has deleted the message, or a clock that is far ahead has moved it. A request still stays
                // in the outbox until its reply arrives.
                Some(_) if missing.message.call.is_some() => {}
                Some(_) => self.outbox.remove(&missing.message),
            }
        }
        self.search.answered.clear();
        self.begin_search(now);
    }

    /// Returns the index of the message's last broker, if that broker has answered the search and has never left the
    /// fleet. Then neither a drain nor a crash has removed the message.
    fn steady_origin(&self, missing: &UnlocatedMessage) -> Option<usize> {
        self.index(missing.origin).filter(|index| {
            let broker = &self.brokers[*index];
            self.search.answered.contains(&broker.id)
                && broker.state == ConnectionState::Connected(Presence::Up)
                && broker.presence_since < missing.since
        })
    }

    fn begin_search(&mut self, now: Time) {
        let mut bytes = 0;
        let due = self.unlocated.extract_if(.., |missing| {
            let message = &missing.message;
            let is_due = message.is_due_by(now + self.config.search_ahead)
                || now >= missing.since + self.config.search_after
                || self.closing.contains_key(&message.sender);
            // A search sends whole packets, and must leave most of the window to the writes.
            let has_room = bytes < self.config.window_bytes / 4;
            let is_taken = is_due && now >= missing.not_before && has_room;
            bytes += if is_taken { message.packet.len() } else { 0 };
            is_taken
        });
        self.search
            .unlocated
            .extend(due.take(MAX_SEARCH_LEN).map(Some));
        if self.search.unlocated.is_empty() {
            return;
        }
        self.search.id += 1;
        let messages = Vec::from_iter(
            self.search
                .unlocated
                .iter()
                .flatten()
                .map(|missing| Rc::clone(&missing.message)),
        );
        for broker in &mut self.brokers {
            if broker.state.is_connected() && !self.balancer.monitor.health(broker).is_suspect {
                broker.begin(RequestKind::Search(self.search.id), bytes, now);
                self.search.asked.push(broker.id);
                self.actions
                    .push(Action::Search(broker.id, messages.clone()));
            }
        }
    }
}
