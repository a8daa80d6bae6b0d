//! `safeDelivery`: a message stays in Redis, in a key of its own, until its handlers have ended.

use std::rc::Rc;
use std::time::Duration;

use imqueue_redis::keys::Lease;
use imqueue_udp_net::{Level, unix_millis};
use tokio::select;
use tokio::sync::oneshot;
use tokio::time::sleep;
use uuid::Uuid;

use crate::resp::Reply;
use crate::worker::Worker;
use crate::writer::{Broker, CallError, command};

/// A shorter lease would expire in any hiccup.
const MIN_TTL: Duration = Duration::from_secs(1);

/// A new key for a lease of this process, which lasts for this time from now.
pub(crate) fn new_key(worker: &Worker, queue: &str, time: Duration) -> String {
    let lease = Lease {
        queue,
        id: &Uuid::new_v4().to_string(),
        owner: Some(&worker.settings.owner),
        expiry: unix_millis() + time.max(MIN_TTL).as_millis() as u64,
    };
    lease.to_string()
}

/// Puts the message of a lease back at the front of its queue. Returns whether there was one.
pub(crate) async fn put_back(worker: &Worker, broker: &Broker, key: &str, queue: &str) -> bool {
    loop {
        // A lease has one message, so this can be repeated.
        match broker
            .move_data(worker, key, "LMOVE", (key, queue, "LEFT", "RIGHT"))
            .await
        {
            Err(CallError::Unknown) => {}
            Ok(Reply::Error(error)) => {
                report(worker, broker, "put back", queue, &error);
                return false;
            }
            result => return matches!(result, Ok(Reply::Text(_))),
        }
    }
}

/// How a lease ends. If its sender is dropped instead, the lease stays in Redis, and expires.
#[derive(Debug)]
pub(crate) enum End {
    Delete,
    /// The sender is dropped when that is done.
    PutBack(oneshot::Sender<()>),
}

/// Renews a lease on this thread until it ends, so a handler may take any time.
pub(crate) fn hold(
    worker: &Rc<Worker>,
    broker: &Rc<Broker>,
    queue: &Rc<str>,
    key: String,
    ttl: Duration,
) -> oneshot::Sender<End> {
    let (sender, mut end) = oneshot::channel();
    let (broker, queue, token) = (Rc::clone(broker), Rc::clone(queue), broker.leases.token());
    // If the reply to a renewal is lost, the message is in one of two keys.
    let mut keys = vec![key];
    worker.spawn(async move |worker| {
        let _running = &token;
        let end = loop {
            select! {
                end = &mut end => break end,
                () = sleep(ttl.max(MIN_TTL) / 3) => renew(worker, &broker, &queue, &mut keys, ttl).await,
            }
        };
        match end {
            Ok(End::Delete) => delete(worker, &broker, &queue, &keys).await,
            Ok(End::PutBack(_done)) => {
                for key in &keys {
                    put_back(worker, &broker, key, &queue).await;
                }
            }
            Err(_) => {}
        }
    });
    sender
}

/// The expiry is a part of the key, so a renewal is a RENAME.
async fn renew(
    worker: &Worker,
    broker: &Broker,
    queue: &str,
    keys: &mut Vec<String>,
    ttl: Duration,
) {
    if keys.is_empty() || !broker.connected(worker).await {
        return;
    }
    let new = new_key(worker, queue, ttl);
    let renames = Vec::from_iter(keys.iter().map(|key| command("RENAME", (key, &new))));
    let Ok(replies) = broker.call(worker, &renames).await else {
        return keys.push(new);
    };
    match replies.iter().map(Reply::error).collect::<Option<Vec<_>>>() {
        None => *keys = vec![new],
        // A drain or a sweeper has taken it.
        Some(errors) if errors[0].contains("no such key") => keys.clear(),
        Some(errors) => report(worker, broker, "renew", queue, errors[0]),
    }
}

async fn delete(worker: &Worker, broker: &Broker, queue: &str, keys: &[String]) {
    while !keys.is_empty() && broker.connected(worker).await {
        match broker.call_one(worker, &command("DEL", keys)).await {
            Ok(Reply::Error(error)) => return report(worker, broker, "delete", queue, &error),
            Ok(_) => return,
            Err(_) => {}
        }
    }
}

fn report(worker: &Worker, broker: &Broker, action: &str, queue: &str, error: &str) {
    let problem = format!("cannot {action} a lease of {queue}: {error}");
    worker.log_about(broker, Level::Warn, "leaseFailed", problem);
}
