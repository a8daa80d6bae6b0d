//! What brokers of a list need: two addresses of one Redis, a name that moves, and an address that has left the DNS.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys::delayed_key;
use imqueue_udp_net::Level;
use tokio::time::{Instant, sleep, timeout};

use crate::BrokerAddress;
use crate::broker::Broker;
use crate::connection::command;
use crate::context::Context;
use crate::mailbox::Mail;
use crate::resp::Reply;
use crate::routing::{Input, Presence, is_not_primary};

const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// After this time, a second address is checked again. It may lead to another Redis by then.
const STANDBY_TIME: Duration = Duration::from_secs(30);

/// Other processes may still have the address in a cache, and write there.
const EMPTY_FOR: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The broker that is connected to the Redis with this id.
pub(crate) fn twin(context: &Context, id: Option<&str>) -> Option<Rc<Broker>> {
    let is_twin =
        |it: &Rc<Broker>| it.run_id.borrow().as_deref() == id && context.state(it).is_connected();
    id.and_then(|_| context.brokers().into_iter().find(is_twin))
}

/// Waits while the Redis with this id is used under another address. That one makes way if it hangs, or if its
/// source has given it up.
pub(crate) async fn stand_by(context: &Context, broker: &Broker, id: Option<&str>) {
    let deadline = Instant::now() + STANDBY_TIME;
    while let Some(twin) = twin(context, id).filter(|_| Instant::now() < deadline) {
        let is_given_up = |it| {
            matches!(
                context.state(it).presence(),
                Some(Presence::Silent | Presence::Unlisted)
            )
        };
        let leaver = if is_given_up(broker) {
            Some(broker.id)
        } else {
            let is_hung = context.silence(&twin) > context.settings.routing.write_timeout;
            (is_hung || is_given_up(&twin)).then_some(twin.id)
        };
        leaver.inspect(|id| context.route(|router, now| router.transition(*id, Input::Dead, now)));
        sleep(context.settings.routing.tick_interval).await;
    }
}

/// Resolves when the name of a broker leads to another Redis that works. That is how a managed Redis fails over.
/// The old Redis may go on taking writes, so neither a refusal nor a closed connection would show the move.
pub(crate) async fn moved(context: &Context, broker: &Broker) {
    loop {
        sleep(LOOKUP_INTERVAL).await;
        if let Some(old) = broker.address.get()
            && broker
                .resolver
                .addresses()
                .await
                .is_ok_and(|all| !all.contains(&old))
            && let Ok((connection, id)) = broker.open_writer(context).await
        {
            if id.is_none() || id != *broker.run_id.borrow() {
                return;
            }
            broker.address.set(Some(connection.peer));
        }
    }
}

/// The name of a broker has left the Redis at this address, which may still have messages.
pub(crate) fn abandon(context: &Context, broker: &Broker, old: SocketAddr, run_id: Option<String>) {
    let place = BrokerAddress {
        host: old.ip().to_string(),
        port: old.port(),
        server_name: broker.server_name.borrow().clone(),
        uses_tls: broker.uses_tls.get(),
        login: broker.login.login.borrow().clone(),
        heartbeat_age: None,
    };
    context.mailbox.post(Mail::Abandoned(place, run_id), true);
}

/// Drops an unlisted broker once it has had no message of our queues for a while, or has not replied.
pub(crate) async fn drop_when_empty(context: &Context, broker: &Broker) {
    let mut busy_at = Instant::now();
    while context.state(broker).presence() == Some(Presence::Unlisted) {
        let queues = context
            .consumers()
            .into_iter()
            .map(|it| it.queue.to_string());
        let keys = Vec::from_iter(queues.flat_map(|queue| [delayed_key(&queue), queue]));
        let ask = command("EXISTS", (&context.settings.first_queue, keys));
        let reply = timeout(CHECK_INTERVAL, broker.call_one(context, &ask)).await;
        let has_leases = context
            .lease_table
            .borrow()
            .has_messages_on(&broker.endpoint);
        let is_needed = has_leases || context.route(|router, now| router.is_needed(broker.id, now));
        // A replica has the keys of its primary, and cannot be read.
        let is_replica = broker
            .probe_refusal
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
                _ => (Level::Warn, "does not reply"),
            };
            context.log_about(
                broker,
                level,
                "unlisted",
                format!("it has left the DNS, and {cause}. It is dropped"),
            );
            context.route(|router, now| router.transition(broker.id, Input::Dead, now));
        }
        sleep(CHECK_INTERVAL).await;
    }
}
