//! Publishes events.
//!
//! Subscribers listen on every broker, so two copies survive a fault on any one of them. The
//! *original* goes to the event's channel. The *spare* goes through the channel's next broker, on a
//! channel that only our subscribers listen to. `publish()` normally resolves once either is
//! confirmed, and the task then sees the other one through.

use std::cell::{Cell, RefMut};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryFutureExt};
use imqueue_common::Level;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::broker_io::{ExecuteError, RecordRequest};
use super::subscription::warn_spare_forbidden;
use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::events::{Channel, spare_channel};
use crate::routing::{BrokerId, ConnectionState, Membership, Router, SpareRoute};
use crate::{Failure, Notification, Publication};

/// How often a waiting event checks for room in its broker's window. Every later event is stuck
/// behind it, so the interval is short.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A waiting event's memory usage in bytes, on top of its payload.
const EVENT_OVERHEAD: usize = 2000;

/// Why an event, or one copy of it, wasn't confirmed.
struct Unconfirmed {
    failure: Failure,
    cause: String,
    /// Whether an ACL refused it.
    is_forbidden: bool,
    /// Whether it never left this process, so that the same broker may still take it.
    is_unsent: bool,
}

impl Unconfirmed {
    fn new(failure: Failure, cause: String) -> Self {
        Self {
            failure,
            cause,
            is_forbidden: false,
            is_unsent: false,
        }
    }

    /// Combines the failures of two copies. An unknown outcome wins, since it isn't safe to retry.
    fn or(self, other: Self) -> Self {
        match self.failure {
            Failure::OutcomeUnknown => self,
            Failure::NoBroker => other,
        }
    }
}

/// The number of subscribers that one copy reached.
type Outcome = Result<u64, Unconfirmed>;

/// Counts an event toward the limit on waiting messages, until it's dropped at the end of its turn.
struct Waiting<'a> {
    context: &'a Context,
    bytes: usize,
}

impl<'a> Waiting<'a> {
    fn new(context: &'a Context, bytes: usize) -> Self {
        context.router.borrow_mut().waiting_bytes.events += bytes;
        Self { context, bytes }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.context.publishing.awaited_broker.set(None);
        self.context.router.borrow_mut().waiting_bytes.events -= self.bytes;
    }
}

/// One call to `publish()`.
struct Publisher<'a> {
    context: &'a Context,
    event: Publication,
    seq: u64,
    /// The user's request, until it's answered.
    request: Cell<Option<u64>>,
    /// Whether any confirmed copy reached a subscriber.
    has_subscribers: Cell<bool>,
}

/// Publishes an event, and answers `request` as soon as there's an outcome.
pub(crate) async fn publish(context: &Context, request: u64, event: Publication) {
    let mut publisher = Publisher {
        context,
        event,
        seq: request,
        request: Cell::new(Some(request)),
        has_subscribers: Cell::new(false),
    };
    let _unconfirmed = context
        .publishing
        .unconfirmed
        .borrow_mut()
        .track(publisher.event.sender);
    let result = match publisher.event.fans_out {
        true => Box::pin(publisher.fan_out()).await,
        false => publisher.send_through_two().await,
    };
    publisher.report(result);
}

impl Publisher<'_> {
    fn report(&self, result: Result<(), Unconfirmed>) {
        let Self { context, event, .. } = self;
        let channel = &event.channel;
        match (result, self.request.take(), self.has_subscribers.get()) {
            (Err(Unconfirmed { failure, cause, .. }), Some(request), _) => {
                context.emit(Notification::Done(request, Err((failure, cause))));
            }
            (Err(Unconfirmed { cause, .. }), None, false) => {
                let line = format!("{channel}: an event may not have been delivered: {cause}");
                context
                    .log
                    .write(Level::Error, LogCode::PublishFailed, line, 1);
            }
            (Err(Unconfirmed { cause, .. }), None, true) => self.log_skipped(&cause),
            (Ok(()), _, false) if !event.fans_out => {
                let line = format!("an event on {channel} had no subscriber");
                context
                    .log
                    .write(Level::Warn, LogCode::NoSubscriber, line, 0);
            }
            (Ok(()), ..) => {}
        }
    }

    fn log_skipped(&self, cause: &str) {
        let channel = &self.event.channel;
        let line = format!("one copy of an event on {channel} may be lost: {cause}");
        self.context
            .log
            .write(Level::Warn, LogCode::BrokerSkipped, line, 0);
    }

    /// Sends both copies. Fails unless the original is confirmed, as stock subscribers need it.
    async fn send_through_two(&mut self) -> Result<(), Unconfirmed> {
        let mut route = SpareRoute::Nowhere;
        let spare_must_wait = |first| {
            let Self { context, event, .. } = &*self;
            let excluded = [&self.channel().forbidding_brokers, &[first][..]].concat();
            route = context.route(|router, now| {
                router.pick_for_spare(&event.channel, event.settle_time, excluded, now)
            });
            route == SpareRoute::Wait
        };
        let first = self.wait_for_broker(&[], spare_must_wait).await?;
        let second = match route {
            SpareRoute::Through(id) => self.context.broker(id),
            _ => None,
        };
        self.add_id(second.is_some());
        // Boxed, so that the events of a large burst take little memory while they wait above.
        match second {
            Some(second) => Box::pin(self.send_with_spare(&first, &second)).await,
            None => Box::pin(self.see_through(&first, self.send_original(&first)))
                .await
                .map(drop),
        }
    }

    async fn send_with_spare(&self, first: &Broker, second: &Broker) -> Result<(), Unconfirmed> {
        let original = pin!(self.see_through(first, self.send_original(first)));
        let channel = spare_channel(&self.event.channel);
        let spare = pin!(self.send(second, Router::begin_spare, &channel));
        let (original, spare) = match select(original, spare).await {
            Either::Left((original @ Ok(_), spare)) => {
                // A shutdown waits for this task, so don't let a stalled spare hold it up.
                let limit = self.context.settings.routing.slow_after;
                let spare = second.unless_silent(self.context, limit, spare).await;
                (original, spare)
            }
            Either::Left((original, spare)) => (original, Some(spare.await)),
            Either::Right((spare @ Ok(_), original)) => {
                (self.after_spare(first, original).await, Some(spare))
            }
            Either::Right((spare, original)) => (original.await, Some(spare)),
        };
        match (original, spare) {
            (Ok(original), Some(Ok(spare))) => {
                self.channel().has_stock_subscribers = original > spare;
            }
            (Ok(_), Some(Err(spare))) if spare.is_forbidden => self.stop_spares_on(second),
            (Ok(_), _) => {}
            (Err(original), Some(Err(spare))) => return Err(spare.or(original)),
            (Err(original), _) => {
                self.resolve();
                return Err(original);
            }
        }
        Ok(())
    }

    /// Resolves `publish()` now that the spare is confirmed, and waits for the original.
    ///
    /// A caller that moved on would send more originals to a broker that may be dead. If there are
    /// stock subscribers, who would miss them all, it's held until the channel leaves that broker.
    async fn after_spare(
        &self,
        first: &Broker,
        mut original: impl Future<Output = Outcome> + Unpin,
    ) -> Outcome {
        let interval = self.context.settings.routing.tick_interval;
        while self.channel().has_stock_subscribers && !self.context.health(first).is_suspect {
            if let Ok(outcome) = timeout(interval, &mut original).await {
                return outcome;
            }
        }
        self.resolve();
        original.await
    }

    fn stop_spares_on(&self, broker: &Broker) {
        if !self.channel().forbidding_brokers.contains(&broker.id) {
            self.channel().forbidding_brokers.push(broker.id);
        }
        warn_spare_forbidden(self.context, broker);
    }

    /// Waits for the original's reply, and tries other brokers if no subscriber can have received
    /// it. An unconfirmed original is never sent again, as stock subscribers can't drop duplicates.
    async fn see_through(&self, first: &Broker, reply: impl Future<Output = Outcome>) -> Outcome {
        match reply.await {
            delivered @ Ok(1..) => delivered,
            // Boxed, so that the rare cases don't inflate every event's task.
            outcome => Box::pin(self.retry(vec![first.id], outcome)).await,
        }
    }

    async fn retry(&self, mut tried: Vec<BrokerId>, mut outcome: Outcome) -> Outcome {
        while let Err(rejection) = &outcome
            && rejection.failure == Failure::NoBroker
        {
            tried.pop_if(|_| rejection.is_unsent);
            debug!(channel = %self.event.channel, reason = rejection.cause, "event rejected, looking for another broker");
            match self.wait_for_broker(&tried, |_| false).await {
                Ok(broker) => {
                    tried.push(broker.id);
                    outcome = self.send_original(&broker).await;
                }
                Err(none_left) => return outcome.map_err(|last| none_left.or(last)),
            }
        }
        // Stock subscribers may just be unable to connect to that broker, so try one more.
        if let Ok(0) = outcome
            && let Some(broker) = self.pick(&tried).filter(|broker| self.has_room(broker))
        {
            let limit = self.context.settings.routing.second_publish_timeout();
            if let Ok(Ok(subscribers)) = timeout(limit, self.send_original(&broker)).await {
                return Ok(subscribers);
            }
        }
        outcome
    }

    /// Publishes on every broker. Waits for one that's behind or reconnecting, until it's hung.
    async fn fan_out(&mut self) -> Result<(), Unconfirmed> {
        let context = self.context;
        let hung_at = Instant::now() + context.settings.routing.hung_after;
        let is_awaited = |broker: &Rc<Broker>| match context.state(broker) {
            ConnectionState::Connecting(Membership::Up) => {
                !broker.has_failed.get() && Instant::now() < hung_at
            }
            _ => !self.has_room(broker) && !context.health(broker).is_hung,
        };
        self.wait_for_broker(&[], |_| context.brokers().iter().any(is_awaited))
            .await?;

        let mut brokers = context.brokers();
        brokers.retain(|broker| {
            let is_expected = !broker.is_duplicate.get() && !broker.has_left.get();
            is_expected || context.state(broker).is_connected()
        });
        for hung in brokers.extract_if(.., |broker| !self.has_room(broker)) {
            self.log_skipped(&format!("{}: it is not responding", hung.endpoint));
        }
        self.add_id(brokers.len() > 1);
        let replies = brokers.iter().map(|broker| self.send_original(broker));
        let replies = FuturesUnordered::from_iter(replies);
        let failures = replies.filter_map(async |reply| reply.err());
        let failures = failures.collect::<Vec<_>>().await;
        if self.request.get().is_some() {
            let is_unsent = failures.iter().all(|failure| failure.is_unsent);
            let failure = failures.into_iter().reduce(Unconfirmed::or);
            return match failure.unwrap_or_else(|| self.no_broker()) {
                failure if is_unsent => self.retry(Vec::new(), Err(failure)).await.map(drop),
                failure => Err(failure),
            };
        }
        for failure in failures {
            self.log_skipped(&failure.cause);
        }
        Ok(())
    }

    /// Numbers the event. Call this right after [`wait_for_broker`](Self::wait_for_broker), and then
    /// send it without yielding, so that the numbers follow the order of the calls and the writes.
    fn add_id(&mut self, has_copies: bool) {
        let id = self.channel().next_id(has_copies);
        id.append_to(&mut self.event.payload);
    }

    fn channel(&self) -> RefMut<'_, Channel> {
        let channels = self.context.publishing.channels.borrow_mut();
        RefMut::map(channels, |channels| channels.get(&self.event.channel))
    }

    /// Returns the channel's best broker that isn't `excluded`.
    fn pick(&self, excluded: &[BrokerId]) -> Option<Rc<Broker>> {
        let Self { context, event, .. } = self;
        context.broker(context.route(|router, now| {
            router.pick_for_event(&event.channel, event.settle_time, excluded, now)
        })?)
    }

    fn has_room(&self, broker: &Broker) -> bool {
        self.context.router.borrow().has_room(broker.id)
    }

    fn no_broker(&self) -> Unconfirmed {
        Unconfirmed::new(Failure::NoBroker, self.context.last_failure())
    }

    /// Whether the event waits out an outage. Once its queue is destroyed, it only gets as long as
    /// that queue's messages do.
    fn may_wait(&self) -> bool {
        let limit = self.context.router.borrow().closing_timeout();
        let closed = self.context.publishing.closed_senders.borrow();
        let is_overdue = |(time, seq): &(Instant, u64)| self.seq < *seq && time.elapsed() > limit;
        self.context.is_silence_excused() && !closed.get(&self.event.sender).is_some_and(is_overdue)
    }

    /// Waits for a broker's replies, unless it's silent for `write_timeout` without an excuse.
    async fn unless_timed_out<T>(
        &self,
        broker: &Broker,
        replies: impl Future<Output = T>,
    ) -> Option<T> {
        let config = &self.context.settings.routing;
        let mut replies = pin!(replies);
        loop {
            let result = broker
                .unless_silent(self.context, config.write_timeout, &mut replies)
                .await;
            if result.is_some() || !self.may_wait() {
                return result;
            }
            if let Ok(result) = timeout(config.ping_interval, &mut replies).await {
                return Some(result);
            }
        }
    }

    /// Waits until a broker has room for the event, and for as long as its other `copies_must_wait`.
    /// Events pass through in order, so they can't overtake each other.
    async fn wait_for_broker(
        &self,
        tried: &[BrokerId],
        mut copies_must_wait: impl FnMut(BrokerId) -> bool,
    ) -> Result<Rc<Broker>, Unconfirmed> {
        let context = self.context;
        let config = &context.settings.routing;
        let unsent = |cause: &str| {
            let cause = format!("it was not sent: {cause}");
            Err(Unconfirmed::new(Failure::OutcomeUnknown, cause))
        };
        let is_stalled = || {
            let awaited = context.publishing.awaited_broker.get();
            awaited
                .and_then(|id| context.broker(id))
                .is_some_and(|broker| context.health(&broker).is_hung)
        };
        // A larger burst can still wait for a healthy broker.
        let is_full = context.router.borrow().is_waiting_limit_exceeded();
        if is_full && (is_stalled() || context.is_silence_excused()) {
            return unsent("no broker is responding, and there's no room for more to wait");
        }
        let began_at = Instant::now();
        let _waiting = Waiting::new(context, EVENT_OVERHEAD + self.event.payload.len());
        let _turn = context.publishing.turn.lock().await;
        loop {
            let picked = self.pick(tried);
            let awaited = picked.as_ref().map(|broker| broker.id);
            context.publishing.awaited_broker.set(awaited);
            match picked {
                Some(broker) if self.has_room(&broker) => match copies_must_wait(broker.id) {
                    false => break Ok(broker),
                    true => sleep(ROOM_POLL_INTERVAL).await,
                },
                Some(broker)
                    if began_at.elapsed().min(context.health(&broker).silence)
                        > config.send_timeout
                        && !self.may_wait() =>
                {
                    break unsent("no broker is responding");
                }
                Some(_) => sleep(ROOM_POLL_INTERVAL).await,
                None if !tried.is_empty() => break Err(self.no_broker()),
                // A new process may not have discovered any brokers yet.
                None if began_at.elapsed() > config.request_timeout
                    && context.discovery_finished.is_cancelled()
                    && !self.may_wait() =>
                {
                    break unsent(&context.last_failure());
                }
                None => sleep(config.tick_interval).await,
            }
        }
    }

    /// Like [`send`](Self::send), and resolves `publish()` once the copy is confirmed.
    fn send_original<'a>(&'a self, broker: &'a Broker) -> impl Future<Output = Outcome> + use<'a> {
        let reply = self.send(broker, Router::begin, self.event.channel.as_bytes());
        reply.inspect_ok(|_| self.resolve())
    }

    /// Writes one copy immediately, and returns a future for its outcome.
    fn send<'a>(
        &'a self,
        broker: &'a Broker,
        record: RecordRequest,
        channel: &[u8],
    ) -> impl Future<Output = Outcome> + use<'a> {
        let context = self.context;
        let command = [b"PUBLISH", channel, self.event.payload.as_bytes()];
        let replies = broker.execute_args(context, record, &command);
        broker.mark_only_copy();
        async move {
            let failed = |failure, cause: &str| {
                Unconfirmed::new(failure, format!("{}: {cause}", broker.endpoint))
            };
            match self.unless_timed_out(broker, replies).await {
                Some(Ok(replies)) => match &replies[0] {
                    refusal @ Reply::Error(error) => Err(Unconfirmed {
                        is_forbidden: refusal.is_forbidden(),
                        ..failed(Failure::NoBroker, error)
                    }),
                    reply => {
                        let subscribers = reply.integer().unwrap_or_default() as u64;
                        self.has_subscribers.update(|has| has || subscribers > 0);
                        Ok(subscribers)
                    }
                },
                Some(Err(ExecuteError::NotSent)) => Err(Unconfirmed {
                    is_unsent: true,
                    ..failed(Failure::NoBroker, "not connected")
                }),
                Some(Err(ExecuteError::Unknown)) => {
                    Err(failed(Failure::OutcomeUnknown, "the connection was closed"))
                }
                None => Err(failed(Failure::OutcomeUnknown, "no reply")),
            }
        }
    }

    fn resolve(&self) {
        if let Some(request) = self.request.take() {
            self.context.emit(Notification::Done(request, Ok(0)));
        }
    }
}
