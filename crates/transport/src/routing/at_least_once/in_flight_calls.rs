//! Protects an rpc call until its reply arrives, even if a broker and a service die together.
//!
//! A service replies through the broker that the request came from, so the request, its lease and
//! its reply share one Redis. Losing it only affects the calls that were written there, plus any
//! that a drain may have moved there.
//!
//! If that broker is unavailable, the service *reroutes* the reply to another one. The client can't
//! know this, so the service holds the request's lease until the client takes the reply.
//!
//! A request that's still waiting in its queue is also covered by `redelivery.rs`, which acts
//! sooner. One that's scheduled for later is left to `unverified.rs`.

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::routing::broker_record::{BrokerRecord, RequestKind};
use crate::routing::message::{CallId, Location};
use crate::routing::{Action, BrokerId, Membership, Message, RedisId, Router, Time};

/// How often we check in-flight calls and look for drains. A finished drain keeps Redis up for
/// several intervals, so that we have time to see its result.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A drain reports success shortly after its last scan and misses any request that arrives in
/// between, so a request only counts as moved if it predates the report by at least this much.
/// Every moved request does, because a drain waits until there have been no writes for 6 s.
const DRAIN_REPORT_TIME: Duration = Duration::from_secs(3);

/// A Redis server's drain status, according to the keys that `imq-announcer drain` writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DrainState {
    Idle,
    /// A drain is running or has just failed.
    Moving,
    /// A drain has moved all messages.
    Done,
    /// An ACL hides the drain's keys.
    Unknown,
}

/// One run of a Redis server. The router forgets a broker that is cut off, but must still recognize
/// its Redis afterward.
#[derive(Debug, Default)]
pub(in crate::routing) struct RedisRun {
    endpoint: Arc<str>,
    unreadable_since: Option<Time>,
    /// The send time of the newest request that this Redis has answered. A reply can sit in a
    /// socket while this process is suspended, so its arrival time would prove nothing.
    answered_at: Option<Time>,
    /// Whether the calls on this Redis have already been resent during the current outage.
    is_given_up: bool,
    /// When this Redis last confirmed an rpc request.
    written_at: Time,
    /// When this Redis was last seen without a drain.
    idle_at: Time,
    /// When this Redis was last seen without a successful drain.
    undrained_at: Time,
    is_drained: bool,
}

impl RedisRun {
    /// Whether a drain has moved all of our calls away, so that none are lost if this Redis exits.
    fn is_emptied(&self) -> bool {
        self.is_drained && self.written_at + DRAIN_REPORT_TIME < self.undrained_at
    }
}

impl Router {
    /// Records which Redis a broker's writer reached. Call this before marking it as connected.
    pub(crate) fn identify(
        &mut self,
        id: BrokerId,
        endpoint: &Arc<str>,
        redis: RedisId,
        now: Time,
    ) {
        let Some(index) = self.index(id) else { return };
        if !self.config.is_at_least_once() {
            return;
        }
        self.brokers[index].redis = Some(redis);
        let earlier_runs = self
            .servers
            .iter()
            .filter(|(other, server)| **other != redis && server.endpoint == *endpoint);
        for earlier in Vec::from_iter(earlier_runs.map(|(earlier, _)| *earlier)) {
            self.give_up(earlier, now, now);
            self.servers.remove(&earlier);
        }
        let server = self.servers.entry(redis).or_default();
        server.endpoint = Arc::clone(endpoint);

        // A suspended process doesn't notice its own outage. While it was disconnected, it looked
        // dead to other processes, so their `cleanup` may have deleted its replies.
        let outage_began_at = server
            .answered_at
            .replace(now)
            .map(|at| at + self.config.ping_interval);
        if outage_began_at.is_some_and(|began_at| now > began_at + self.config.resend_after) {
            self.give_up(redis, now, now);
        }
    }

    pub(in crate::routing) fn record_answer(&mut self, index: usize, sent_at: Time) {
        if let Some(server) = self.server_of(index) {
            server.answered_at = Some(sent_at);
        }
    }

    fn server_of(&mut self, index: usize) -> Option<&mut RedisRun> {
        self.servers.get_mut(&self.brokers[index].redis?)
    }

    pub(crate) fn set_reads_replies(&mut self, id: BrokerId, reads_replies: bool) {
        if let Some(index) = self.index(id) {
            self.brokers[index].reads_replies = reads_replies;
        }
    }

    pub(crate) fn on_answered(&mut self, call: CallId) {
        if let Some(request) = self.outbox.request(call) {
            request.is_obsolete.set(true);
            self.outbox.remove(&request);
        }
    }

    /// Flags any newly confirmed replies that ended up on a different broker than their request.
    pub(in crate::routing) fn record_rerouted_replies(
        &mut self,
        index: usize,
        messages: &[Rc<Message>],
    ) {
        if !self.config.is_at_least_once() {
            return;
        }
        let broker = self.brokers[index].id;
        for reply in messages
            .iter()
            .filter(|message| !message.is_job && message.answers.get().is_some())
        {
            reply
                .is_rerouted
                .set(reply.preferred_broker != Some(broker));
        }
    }

    /// Records which Redis holds each rpc request among these newly confirmed messages.
    pub(in crate::routing) fn record_locations(
        &mut self,
        index: usize,
        messages: &[Rc<Message>],
        now: Time,
    ) {
        let Some(redis) = self.brokers[index].redis else {
            return;
        };
        for call in messages.iter().filter_map(|message| message.call.as_ref()) {
            call.location.set(Some(Location {
                redis,
                confirmed_at: now,
                may_have_moved_since: None,
            }));
        }
        if messages.iter().any(|message| message.call.is_some())
            && let Some(server) = self.servers.get_mut(&redis)
        {
            server.written_at = now;
            if std::mem::take(&mut server.is_given_up) {
                server.unreadable_since = None;
            }
        }
    }

    pub(in crate::routing) fn on_drain_state(
        &mut self,
        index: usize,
        state: DrainState,
        now: Time,
    ) {
        let broker = &self.brokers[index];
        let Some((redis, server)) = broker
            .redis
            .and_then(|redis| Some((redis, self.servers.get_mut(&redis)?)))
        else {
            return;
        };
        server.is_drained = state == DrainState::Done;
        if !server.is_drained {
            server.undrained_at = now;
        }
        let is_in_fleet = broker.state.membership() == Some(Membership::Up);
        if state == DrainState::Idle || (state == DrainState::Unknown && is_in_fleet) {
            server.idle_at = now;
            return;
        }
        for call in self
            .outbox
            .requests()
            .filter_map(|request| request.call.as_ref())
        {
            if let Some(mut location) = call
                .location
                .get()
                .filter(|location| location.redis == redis)
            {
                let earliest_move = location.confirmed_at.max(server.idle_at);
                location.may_have_moved_since.get_or_insert(earliest_move);
                call.location.set(Some(location));
            }
        }
        // One of the drain's targets may have been lost before we found out about the drain.
        self.resend(None, now);
    }

    pub(crate) fn senders_with_in_flight_calls(&self) -> HashSet<u32> {
        let requests = self.outbox.requests();
        requests.map(|request| request.sender).collect()
    }

    /// Whether this broker has confirmed a call that's still in flight.
    pub(in crate::routing) fn has_in_flight_calls(&self, broker: &BrokerRecord) -> bool {
        let mut locations = self
            .outbox
            .requests()
            .filter_map(|request| request.location());
        locations.any(|location| Some(location.redis) == broker.redis)
    }

    /// Removes the matching requests from the outbox, since nobody is waiting for their replies.
    pub(in crate::routing) fn discard_calls(&mut self, matches: impl Fn(&Message) -> bool) {
        let closed = self.outbox.requests().filter(|request| matches(request));
        for request in Vec::from_iter(closed.cloned()) {
            self.outbox.remove(&request);
        }
    }

    pub(in crate::routing) fn tick_in_flight_calls(&mut self, now: Time) {
        if now >= self.next_call_check_at {
            self.next_call_check_at = now + CHECK_INTERVAL;
            self.discard_calls(|request| request.is_stale(now));
            self.prune();
            self.watch_outages(now);
            self.check_for_drains(now);
        }
        let closed = self.outbox.take_completed();
        if !closed.is_empty() {
            self.actions.push(Action::Completed(closed));
        }
    }

    /// Gives up on any Redis that we haven't been able to read replies from for `resend_after`.
    fn watch_outages(&mut self, now: Time) {
        // If we can't read from any broker, a copy would fare no better than the original.
        let is_any_read = self
            .brokers
            .iter()
            .any(|broker| broker.reads_replies && broker.state.is_connected());
        let mut lost = BTreeMap::new();
        for (redis, server) in &mut self.servers {
            let mut brokers = self.brokers.iter();
            let broker =
                brokers.find(|broker| broker.redis == Some(*redis) && broker.state.is_connected());
            let health = broker.map(|broker| self.balancer.monitor.health(broker));
            let is_answering = health.is_some_and(|health| !health.is_hung);
            if is_answering && broker.is_some_and(|broker| broker.reads_replies || !is_any_read) {
                server.unreadable_since = None;
                server.is_given_up = false;
                continue;
            }
            let began_at = now.saturating_sub(health.unwrap_or_default().silence);
            let since = *server.unreadable_since.get_or_insert(began_at);
            if self.balancer.monitor.previous_tick > since + self.config.resend_after {
                lost.insert(*redis, since);
            }
        }
        for broker in &mut self.brokers {
            broker.is_unreadable = broker.redis.is_some_and(|redis| lost.contains_key(&redis));
        }
        for (redis, since) in lost {
            self.give_up(redis, since, now);
        }
        self.servers.retain(|redis, server| {
            !server.is_given_up
                || self
                    .brokers
                    .iter()
                    .any(|broker| broker.redis == Some(*redis))
        });
    }

    /// Whether a Redis has gone away since `time` and may still return, unless it was drained.
    pub(in crate::routing) fn has_outage_since(&self, time: Time) -> bool {
        self.servers.iter().any(|(redis, server)| {
            let works = |broker: &BrokerRecord| {
                broker.redis == Some(*redis) && self.can_be_searched(broker)
            };
            !server.is_given_up
                && !server.is_emptied()
                && server.unreadable_since.is_none_or(|since| since >= time)
                && !self.brokers.iter().any(works)
        })
    }

    /// Whether a Redis that we gave up on could have received messages after `time`.
    pub(in crate::routing) fn has_loss_since(&self, time: Time) -> bool {
        self.last_loss.as_ref().is_some_and(|(at, _)| *at > time)
    }

    /// Resends this Redis's calls, once per outage, unless a drain moved them away. `lost_at` is
    /// when it stopped working, so a later drain can't have moved anything there.
    fn give_up(&mut self, redis: RedisId, lost_at: Time, now: Time) {
        if let Some(server) = self.servers.get_mut(&redis)
            && !std::mem::replace(&mut server.is_given_up, true)
            && !server.is_emptied()
        {
            let latest = self
                .last_loss
                .take()
                .map_or(lost_at, |(at, _)| at.max(lost_at));
            self.last_loss = Some((latest, Arc::clone(&server.endpoint)));
            self.resend(Some(redis), now);
        }
    }

    /// Resends the calls that were written to the `lost` Redis, and those that a drain may have
    /// exposed to the most recent loss.
    fn resend(&mut self, lost: Option<RedisId>, now: Time) {
        let Some((_, endpoint)) = self.last_loss.clone() else {
            return;
        };
        let is_affected = |location: Location| {
            let may_have_moved = location
                .may_have_moved_since
                .is_some_and(|since| self.has_loss_since(since));
            Some(location.redis) == lost || may_have_moved
        };
        let affected = self.outbox.requests().filter(|request| {
            !request.is_stale(now) && request.location().is_some_and(is_affected)
        });
        let mut affected = Vec::from_iter(affected.cloned());
        if affected.iter().any(|request| request.delay.is_some()) {
            // Scheduled calls may have survived, so leave them to the search.
            let is_scheduled = |request: &&Rc<Message>| {
                !request.is_due_by(now + self.config.search_ahead)
                    && request.location().is_some_and(|location| {
                        location.may_have_moved_since.is_none() || Some(location.redis) != lost
                    })
            };
            let searched: HashSet<_> = self
                .unverified_messages()
                .filter(is_scheduled)
                .map(Rc::as_ptr)
                .collect();
            affected.retain(|request| !searched.contains(&Rc::as_ptr(request)));
        }
        if affected.is_empty() {
            return;
        }
        self.actions.push(Action::Resent(endpoint, affected.len()));
        let index = self
            .brokers
            .iter()
            .position(|broker| lost.is_some() && broker.redis == lost);
        for batch in self.batches(affected, now) {
            self.redeliver(
                index,
                batch.messages,
                0,
                "the Redis of the calls has restarted or cannot be read",
                now,
            );
        }
    }

    /// Asks departing brokers whether they were drained, so their exit doesn't count as a loss. A
    /// broker on a fixed list never announces that it's leaving, so we ask all of them while a
    /// message is unverified or a call has been in flight for a while. Quick calls cost nothing.
    fn check_for_drains(&mut self, now: Time) {
        let is_old = |location: Location| now >= location.confirmed_at + CHECK_INTERVAL;
        let mut calls = self.outbox.requests();
        let asks_all =
            !self.unverified.is_empty() || calls.any(|call| call.location().is_some_and(is_old));
        for broker in &mut self.brokers {
            let mut requests = broker.requests.iter();
            let is_asked = requests.any(|request| matches!(request.kind, RequestKind::DrainState));
            let is_leaving = broker.state.has_left_fleet();
            if broker.state.is_connected() && !is_asked && (is_leaving || asks_all) {
                broker.begin(RequestKind::DrainState, 0, now);
                self.actions.push(Action::AskDrainState(broker.id));
            }
        }
    }
}
