//! Delayed messages of the outbox whose place is unknown: their broker is silent, or a drain has moved them.
//!
//! A copy would probably be a duplicate, and there is no hurry. So the router waits, and then asks all brokers.
//! Only a message that none of them has is written again.

use std::rc::Rc;

use super::broker::RequestKind;
use super::message::Batch;
use super::{Action, BrokerId, Message, Presence, Router, State, Time};

/// The most messages in one search.
const MAX_SEARCH_LEN: usize = 200;

#[derive(Debug)]
pub(super) struct Stray {
    pub(super) message: Rc<Message>,
    since: Time,
    not_before: Time,
    /// Where it was.
    origin: BrokerId,
}

/// There is one at a time.
#[derive(Debug, Default)]
pub(super) struct Search {
    id: u64,
    /// `None` once it is found.
    pub(super) strays: Vec<Option<Stray>>,
    /// The brokers that have not replied.
    asked: Vec<BrokerId>,
    answered: Vec<BrokerId>,
}

impl Router {
    pub(super) fn add_strays(&mut self, messages: Vec<Rc<Message>>, origin: BrokerId, now: Time) {
        let strays = messages.into_iter().map(|message| Stray {
            message,
            since: now,
            not_before: now,
            origin,
        });
        self.strays.extend(strays);
    }

    /// For each message of that search: whether this broker has it.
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
        let places = self.search.strays.iter_mut().zip(found);
        for stray in
            Vec::from_iter(places.filter_map(|(stray, is_found)| stray.take_if(|_| *is_found)))
        {
            self.keep(index, &Batch::of(vec![stray.message], now), 0, now, now);
        }
        self.advance_search(now);
    }

    /// Ends the search if no more replies will come, and begins the next.
    pub(super) fn advance_search(&mut self, now: Time) {
        let may_reply = |id: &BrokerId| {
            let broker = self.index(*id).map(|index| &self.brokers[index]);
            broker.is_some_and(|it| it.state.is_connected() && !self.balancer.is_hung(it))
        };
        if self.search.asked.iter().any(may_reply) {
            return;
        }
        self.search.asked.clear();
        for stray in Vec::from_iter(self.search.strays.drain(..).flatten()) {
            let not_before = stray.since + self.config.down_within;
            match self.steady_origin(&stray) {
                _ if !stray.message.is_kept() => {}
                // A drain may have moved this request into a list. `open_calls.rs` acts if the request is really lost.
                _ if stray
                    .message
                    .location()
                    .is_some_and(|location| location.may_have_moved_since.is_some()) => {}
                None => self.redeliver(None, vec![stray.message], 0, now),
                // It may be a drain whose `down` is still to come.
                Some(_) if now < not_before => self.strays.push(Stray {
                    not_before,
                    ..stray
                }),
                // A consumer with a fast clock has moved it to the list.
                Some(index) if stray.message.is_due_by(now + self.config.search_ahead) => {
                    self.keep(index, &Batch::of(vec![stray.message], now), 0, now, now);
                }
                // That was `clear()`, or a clock that is far ahead. A request stays until its reply arrives.
                Some(_) if stray.message.call.is_some() => {}
                Some(_) => self.outbox.remove(&stray.message),
            }
        }
        self.search.answered.clear();
        self.begin_search(now);
    }

    /// The index of its broker, if that has answered and has never left the fleet. Then there was no drain or crash.
    fn steady_origin(&self, stray: &Stray) -> Option<usize> {
        self.index(stray.origin).filter(|index| {
            let broker = &self.brokers[*index];
            self.search.answered.contains(&broker.id)
                && broker.state == State::Connected(Presence::Up)
                && broker.presence_since < stray.since
        })
    }

    fn begin_search(&mut self, now: Time) {
        let mut bytes = 0;
        let due = self.strays.extract_if(
            ..,
            |Stray {
                 message,
                 since,
                 not_before,
                 ..
             }| {
                let is_due = message.is_due_by(now + self.config.search_ahead)
                    || now >= *since + self.config.search_after
                    || self.closing.contains_key(&message.sender);
                let is_taken = is_due && now >= *not_before && bytes < self.config.window_bytes / 4;
                bytes += if is_taken { message.packet.len() } else { 0 };
                is_taken
            },
        );
        self.search
            .strays
            .extend(due.take(MAX_SEARCH_LEN).map(Some));
        if self.search.strays.is_empty() {
            return;
        }
        self.search.id += 1;
        let messages = Vec::from_iter(
            self.search
                .strays
                .iter()
                .flatten()
                .map(|it| Rc::clone(&it.message)),
        );
        for broker in &mut self.brokers {
            if broker.state.is_connected() && !self.balancer.is_hung(broker) {
                broker.begin(RequestKind::Search(self.search.id), bytes, now);
                self.search.asked.push(broker.id);
                self.actions
                    .push(Action::Search(broker.id, messages.clone()));
            }
        }
    }
}
