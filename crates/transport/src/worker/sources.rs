//! Follows what the source says about brokers, and tries a lost broker again when that is safe.
//!
//! An open port alone does not show that a lost broker is back: another Redis may have taken its address, and
//! would get the password. So a broker that announces itself has to send a new heartbeat first. A listed broker
//! has no heartbeats, and is simply tried again.

use std::rc::Rc;
use std::time::Duration;

use redis::cmd;
use tokio::time::{Instant, sleep};

use crate::broker::{Broker, endpoint};
use crate::context::Context;
use crate::routing::{Input, Router, State};
use crate::tasks::{self, listed};
use crate::{BrokerAddress, Presence};

/// A lost broker without heartbeats is tried again after this time.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often to look for a new heartbeat of a lost broker.
const HEARTBEAT_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) fn on_source(context: &Rc<Context>, place: BrokerAddress, presence: Presence) {
    let endpoint = endpoint(&place);
    // A listed broker can say that it leaves, but nothing will say that it is back.
    let is_listed = place.heartbeat_age.is_none();
    if presence == Presence::Up || (presence == Presence::Down && is_listed) {
        context
            .wanted
            .borrow_mut()
            .insert(endpoint.clone(), place.clone());
    } else {
        context.wanted.borrow_mut().remove(&endpoint);
    }

    let Some(broker) = context.broker_at(&endpoint) else {
        if presence == Presence::Up {
            let id = context.route(Router::add_broker);
            let broker = Rc::new(Broker::new(id, place, Rc::clone(&context.credentials)));
            context
                .brokers
                .borrow_mut()
                .insert(broker.id, Rc::clone(&broker));
            tasks::start(context, &broker);
        }
        return;
    };
    broker.server_name.replace(place.server_name);
    broker.uses_tls.set(place.uses_tls);
    broker.login.login.replace(place.login);
    // A Redis can be listed by name, and also announce an address. Its `up` or `down` then counts for both brokers.
    let is_shared = broker.is_duplicate.get() && matches!(presence, Presence::Up | Presence::Down);
    let twin = listed::twin(context, broker.run_id.borrow().as_deref()).filter(|_| is_shared);
    for id in twin.map(|twin| twin.id).into_iter().chain([broker.id]) {
        context.route(|router, now| router.transition(id, Input::Source(presence), now));
    }
    // After a reboot of the broker's host, the writer is half-open. A command makes that connection close.
    drop(broker.call(context, &[cmd("PING")]));
    if presence == Presence::Unlisted {
        context.spawn_for(&broker, async |context, broker| {
            listed::drop_when_empty(context, broker).await
        });
    }
}

/// Reads a Redis that no source knows, until it is empty.
pub(super) fn empty_out(context: &Rc<Context>, place: BrokerAddress, run_id: Option<String>) {
    let endpoint = endpoint(&place);
    if context.broker_at(&endpoint).is_none() {
        on_source(context, place.clone(), Presence::Up);
        if let Some(broker) = context.broker_at(&endpoint) {
            broker.run_id.replace(run_id);
        }
        on_source(context, place, Presence::Unlisted);
    }
}

/// Runs from the loss of a broker until that broker is in use again, or the source has given it up.
pub(super) async fn await_return(context: &Rc<Context>, endpoint: &str) {
    let lost_at = Instant::now();
    loop {
        sleep(HEARTBEAT_POLL_INTERVAL).await;
        let is_in_use = context
            .broker_at(endpoint)
            .is_some_and(|broker| context.state(&broker) != State::Lost);
        let place = context.wanted.borrow().get(endpoint).cloned();
        let Some(place) = place.filter(|_| !is_in_use) else {
            return;
        };
        let heartbeat_age = place.heartbeat_age.as_ref().and_then(|age| age.0());
        if heartbeat_age.unwrap_or(RETRY_DELAY) < lost_at.elapsed() {
            return on_source(context, place, Presence::Up);
        }
    }
}
