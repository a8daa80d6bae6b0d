//! Applies broker updates from the source, and retries lost brokers when it's safe.
//!
//! An open port doesn't prove that a lost broker is back. Another server may have taken the
//! address, and we would send it the password. An announced broker must therefore send a new
//! heartbeat first. Listed brokers have no heartbeats, so they are simply retried.

use std::rc::Rc;
use std::time::Duration;

use redis::cmd;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::broker::{Broker, endpoint};
use crate::context::Context;
use crate::routing::{ConnectionState, StateInput};
use crate::tasks::supervisor::spawn_for;
use crate::tasks::{self, listed};
use crate::{BrokerAddress, Membership};

/// How soon to retry a lost broker that has no heartbeats. Attempts are cheap, and a restarted
/// Redis should be back in use within a second.
const LISTED_RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often to check for a new heartbeat from a lost broker. Checking only reads memory, and any
/// delay here slows recovery.
const HEARTBEAT_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Handles a report from the source, by adding the broker if it's new or else updating the router.
pub(super) fn on_source(context: &Rc<Context>, address: BrokerAddress, membership: Membership) {
    let endpoint = endpoint(&address);
    // A listed broker can announce that it's leaving, but no heartbeat will announce its return, so
    // keep trying it.
    let is_listed = address.heartbeat_age.is_none();
    if membership == Membership::Up || (membership == Membership::Down && is_listed) {
        context
            .wanted
            .borrow_mut()
            .insert(endpoint.clone(), address.clone());
    } else {
        context.wanted.borrow_mut().remove(&endpoint);
    }

    let Some(broker) = context.broker_at(&endpoint) else {
        if membership == Membership::Up {
            let id = context.route(|router, now| router.add_broker(endpoint.into(), now));
            let broker = Rc::new(Broker::new(id, address, Rc::clone(&context.credentials)));
            context
                .brokers
                .borrow_mut()
                .insert(broker.id, Rc::clone(&broker));
            tasks::start(context, &broker);
        }
        return;
    };
    broker.has_left.set(membership.has_left_fleet());
    broker.server_name.replace(address.server_name);
    broker.uses_tls.set(address.uses_tls);
    broker.authenticator.auth.replace(address.auth);
    if membership == Membership::Banned {
        drop(broker.take_writer("the broker is banned"));
    }
    // A Redis can be listed by name and also announce its address. In that case, its `up` or `down`
    // applies to both brokers.
    let is_shared =
        broker.is_duplicate.get() && matches!(membership, Membership::Up | Membership::Down);
    let in_use = listed::broker_connected_to(context, broker.run_id.borrow().as_deref())
        .filter(|_| is_shared);
    for id in in_use
        .map(|in_use| in_use.id)
        .into_iter()
        .chain([broker.id])
    {
        context.route(|router, now| router.transition(id, StateInput::Source(membership), now));
    }
    // If the broker's host rebooted, the writer is half-open. Sending a command forces it to close.
    drop(broker.execute(context, &[cmd("PING")]));
    if membership == Membership::Unlisted {
        spawn_for(context, &broker, async |context, broker| {
            listed::drop_when_empty(context, broker).await
        });
    }
}

/// Adds a Redis that the source no longer lists as an unlisted broker, to be read until it's empty.
pub(super) fn read_until_empty(
    context: &Rc<Context>,
    address: BrokerAddress,
    run_id: Option<String>,
) {
    let endpoint = endpoint(&address);
    if context.broker_at(&endpoint).is_none() {
        on_source(context, address.clone(), Membership::Up);
        if let Some(broker) = context.broker_at(&endpoint) {
            broker.run_id.replace(run_id);
        }
        on_source(context, address, Membership::Unlisted);
    }
}

/// Waits for a lost broker to return and adds it again, unless the source removes it first.
pub(super) async fn await_return(context: &Rc<Context>, endpoint: &str) {
    let lost_at = Instant::now();
    loop {
        sleep(HEARTBEAT_POLL_INTERVAL).await;
        let is_in_use = context
            .broker_at(endpoint)
            .is_some_and(|broker| context.state(&broker) != ConnectionState::Lost);
        let address = context.wanted.borrow().get(endpoint).cloned();
        let Some(address) = address.filter(|_| !is_in_use) else {
            return;
        };
        let heartbeat_age = address.heartbeat_age.as_ref().and_then(|age| age.0());
        let may_be_back = match heartbeat_age {
            // The last heartbeat is newer than the loss.
            Some(age) => age < lost_at.elapsed(),
            None => lost_at.elapsed() > LISTED_RETRY_DELAY,
        };
        if may_be_back {
            debug!(broker = %endpoint, "trying a lost broker again");
            return on_source(context, address, Membership::Up);
        }
    }
}
