//! What only brokers of a list need: a name that moves, and an address that has left the DNS.

use std::net::SocketAddr;
use std::time::Duration;

use imqueue_redis::keys::delayed_key;
use imqueue_udp_net::Level;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::connection::command;
use crate::resp::Reply;
use crate::routing::{Input, Presence};
use crate::worker::Worker;

const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// Other processes may still have the address in a cache, and write there.
const EMPTY_FOR: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Resolves with the address of the writer, when the name of its broker leads to another Redis that works. That
/// is how a managed Redis fails over. The old one may go on as a replica, so no connection would close.
pub(crate) async fn moved(worker: &Worker, broker: &Broker) -> SocketAddr {
    loop {
        sleep(LOOKUP_INTERVAL).await;
        if let Some(old) = broker.address.get()
            && broker.look_up().await.is_ok_and(|all| !all.contains(&old))
            && let Ok((connection, id)) = broker.open_writer(worker).await
        {
            if id.is_none() || id != *broker.run_id.borrow() {
                let line = format!("its name now leads to {}, not to {old}", connection.peer);
                worker.log_about(broker, Level::Info, "nameMoved", line);
                return old;
            }
            broker.address.set(Some(connection.peer));
        }
    }
}

/// Drops an unlisted broker once the queues that we read have been empty there for a while.
pub(crate) async fn drop_when_empty(worker: &Worker, broker: &Broker) {
    let mut busy_at = Instant::now();
    while worker.state(broker).presence() == Some(Presence::Unlisted) {
        let queues = worker
            .consumers()
            .into_iter()
            .map(|it| it.queue.to_string());
        let keys = Vec::from_iter(queues.flat_map(|queue| [delayed_key(&queue), queue]));
        let is_empty = keys.is_empty()
            || broker.call_one(worker, &command("EXISTS", keys)).await == Ok(Reply::Integer(0));
        let has_leases = broker
            .keeper
            .borrow()
            .as_ref()
            .is_some_and(|it| worker.running.has_lease_of(it));

        if !is_empty || has_leases || worker.route(|router, now| router.is_needed(broker.id, now)) {
            busy_at = Instant::now();
        } else if busy_at.elapsed() > EMPTY_FOR {
            worker.route(|router, now| {
                router.transition(broker.id, Input::Source(Presence::Banned), now)
            });
        }
        sleep(CHECK_INTERVAL).await;
    }
}
