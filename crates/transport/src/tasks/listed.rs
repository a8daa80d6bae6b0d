//! Handles three cases that mostly affect brokers from a static list or DNS: two addresses point to
//! one server, a name moves to another server, or an address is removed from DNS while it still has
//! messages.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::delayed_key;
use tokio::time::{Instant, sleep, timeout};

use crate::BrokerAddress;
use crate::api::log_code::LogCode;
use crate::api::mailbox::Input;
use crate::broker::Broker;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::routing::{Membership, StateInput, is_not_primary};

/// How often a connected broker's name is resolved again. Managed services use TTLs of a few
/// seconds.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// How long a duplicate address stays on standby before we check if it points to a different Redis.
const STANDBY_TIME: Duration = Duration::from_secs(30);

/// How long an unlisted broker must be empty before it's dropped. Until then, other processes may
/// still write to it because of DNS caching.
const EMPTY_FOR: Duration = Duration::from_secs(60);
/// How often we check whether an unlisted broker still has messages.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the broker that's connected to the Redis with this `run_id`, if any.
pub(crate) fn broker_connected_to(context: &Context, id: Option<&str>) -> Option<Rc<Broker>> {
    let is_match = |broker: &Rc<Broker>| {
        broker.run_id.borrow().as_deref() == id && context.state(broker).is_connected()
    };
    id.and_then(|_| context.brokers().into_iter().find(is_match))
}

/// Waits while another broker is connected to the Redis with this `run_id`, for up to
/// [`STANDBY_TIME`]. If the other one times out or goes silent or unlisted, it's dropped so that
/// this one can take over.
pub(crate) async fn stand_by(context: &Context, broker: &Broker, id: Option<&str>) {
    let deadline = Instant::now() + STANDBY_TIME;
    while let Some(in_use) = broker_connected_to(context, id).filter(|_| Instant::now() < deadline)
    {
        let is_given_up = |broker| {
            matches!(
                context.state(broker).membership(),
                Some(Membership::Silent | Membership::Unlisted)
            )
        };
        let dropped = if is_given_up(broker) {
            Some(broker.id)
        } else {
            let has_timed_out = context.health(&in_use).has_timed_out;
            (has_timed_out || is_given_up(&in_use)).then_some(in_use.id)
        };
        if let Some(id) = dropped {
            context.route(|router, now| router.transition(id, StateInput::Dead, now));
        }
        sleep(context.settings.routing.tick_interval).await;
    }
}

/// Resolves when a broker's name points to a different, working Redis, which is how managed
/// services fail over. The old one may keep accepting writes, so we can't count on seeing an error.
pub(crate) async fn moved(context: &Context, broker: &Broker) {
    loop {
        sleep(LOOKUP_INTERVAL).await;
        if let Some(old) = broker.address.get()
            && broker
                .resolver
                .addresses()
                .await
                .is_ok_and(|addresses| !addresses.contains(&old))
            && let Ok((connection, id)) = broker.open_writer(context).await
        {
            if id.is_none() || id != *broker.run_id.borrow() {
                return;
            }
            broker.address.set(Some(connection.peer));
        }
    }
}

/// Turns the `old` address into a separate, unlisted broker after a name moves away from it, since
/// it may still hold messages.
pub(crate) fn abandon(context: &Context, broker: &Broker, old: SocketAddr, run_id: Option<String>) {
    let address = BrokerAddress {
        host: old.ip().to_string(),
        port: old.port(),
        server_name: broker.server_name.borrow().clone(),
        uses_tls: broker.uses_tls.get(),
        auth: broker.authenticator.auth.borrow().clone(),
        heartbeat_age: None,
    };
    context
        .mailbox
        .post(Input::DnsChanged(address, run_id), true);
}

/// Drops an unlisted broker once our queues on it have been empty, or it has been unresponsive, for
/// [`EMPTY_FOR`].
pub(crate) async fn drop_when_empty(context: &Context, broker: &Broker) {
    let mut busy_at = Instant::now();
    while context.state(broker).membership() == Some(Membership::Unlisted) {
        let queues = context
            .receivers()
            .into_iter()
            .map(|receiver| receiver.queue.to_string());
        let keys = Vec::from_iter(queues.flat_map(|queue| [delayed_key(&queue), queue]));
        let ask = command("EXISTS", (&context.settings.first_queue, keys));
        let reply = timeout(CHECK_INTERVAL, broker.execute_one(context, &ask)).await;
        let has_leases = context
            .lease_table
            .borrow()
            .has_messages_on(&broker.endpoint);
        let is_needed = has_leases || context.route(|router, now| router.is_needed(broker.id, now));
        // A replica mirrors its primary's keys, but we can't pop from it.
        let is_replica = broker
            .probe_rejection
            .borrow()
            .as_deref()
            .is_some_and(is_not_primary);

        if matches!(&reply, Ok(Ok(count)) if is_needed || *count != Reply::Integer(0)) {
            busy_at = Instant::now();
        }
        if is_replica || busy_at.elapsed() > EMPTY_FOR {
            let (level, cause) = match reply {
                _ if is_replica => (Level::Info, "is a replica"),
                Ok(Ok(_)) => (Level::Info, "is empty"),
                _ => (Level::Warn, "is not responding"),
            };
            log_drop(context, broker, level, cause);
            context.route(|router, now| router.transition(broker.id, StateInput::Dead, now));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Logs why an unlisted broker is being dropped.
pub(crate) fn log_drop(context: &Context, broker: &Broker, level: Level, cause: &str) {
    let line = format!("dropping this broker, which is no longer in DNS and {cause}");
    context
        .log
        .about(broker, level, LogCode::BrokerUnlisted, line);
}
