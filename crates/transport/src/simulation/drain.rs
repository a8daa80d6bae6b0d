//! A model of `imq-announcer drain`. The real one opens its own sockets, so it can't run here, and
//! is tested in `__test__/system/broker/drain/` instead.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use imqueue_common::{DRAINED_KEY, LEAVING_KEY};
use imqueue_redis::keys::{
    DELAYED_SUFFIX, Lease, is_lease_bookkeeping, presence_key, register_leases,
};
use redis::Cmd;
use tokio::time::{sleep, timeout};

use super::redis::{Server, Value};
use super::scenario::{Data, Host};
use super::world::{World, dead_letters_on};
use super::{ms, now, seconds};
use crate::client::connection::command;

/// How long the source must go without new messages before the drain moves leases and finishes.
const QUIET_PERIOD: Duration = seconds(6);

/// Keys leave the source at the start of a pass, and reach their target at the end.
const PASS_TIME: Duration = ms(200);

/// The time between a drain reporting success and exiting.
const REPORT_TIME: Duration = seconds(1);

/// Drains and restarts a broker. If the drain takes longer than `limit`, the broker stops mid-pass
/// and its data is lost.
pub(super) async fn drain(world: &Rc<World>, host: Host, limit: Duration) {
    let source = world.broker(host);
    let set_flag = |key| source.execute_directly(&command("SET", (key, "", "PX", 600_000)));
    // Like a real drain, wait until at least one other broker is staying.
    let stays = |broker: &Rc<Server>| broker.host != host && !broker.is_leaving.get();
    while !world.brokers.iter().any(stays) {
        sleep(PASS_TIME).await;
    }
    let dead_letters = dead_letters_on(source);
    source.is_leaving.set(true);
    set_flag(LEAVING_KEY);
    if timeout(limit, move_messages(world, source)).await.is_ok() {
        set_flag(DRAINED_KEY);
        sleep(REPORT_TIME).await;
    } else {
        world.deleted_dead_letters.borrow_mut().extend(dead_letters);
    }
    world.restart_broker(host, Data::Nothing, ms(500)).await;
}

async fn move_messages(world: &World, source: &Server) {
    let mut last_arrival = now();
    loop {
        let is_quiet = now() - last_arrival >= QUIET_PERIOD;
        let pushes = source.pushes.get();
        let staged = stage(source, is_quiet);
        if is_quiet && staged.is_empty() {
            return;
        }
        sleep(PASS_TIME).await;
        if source.pushes.get() > pushes {
            last_arrival = now();
        }
        for (key, value) in staged {
            let target = find_target(world, &key).await;
            writes(&key, value)
                .iter()
                .for_each(|write| target.execute_directly(write));
        }
    }
}

async fn find_target<'a>(world: &'a World, key: &str) -> &'a Server {
    let queue = Lease::parse(key).map_or(key.trim_end_matches(DELAYED_SUFFIX), |lease| lease.queue);
    let has_reader = |broker: &&Rc<Server>| broker.has_key(&presence_key(queue));
    loop {
        let works = |broker: &&Rc<Server>| {
            broker.program().is_running()
                && !broker.is_leaving.get()
                && !broker.database.borrow().is_full
        };
        let (read, unread): (Vec<_>, _) = world.brokers.iter().filter(works).partition(has_reader);
        let targets = if read.is_empty() { unread } else { read };
        if let Some(target) = world.random.borrow_mut().choice(targets) {
            return target;
        }
        sleep(PASS_TIME).await;
    }
}

/// Removes and returns the source's keys that hold messages.
fn stage(source: &Server, takes_leases: bool) -> Vec<(String, Value)> {
    let mut database = source.database.borrow_mut();
    let keys = database.collections().into_iter().map(|(key, _)| key);
    let moved = keys
        .filter(|key| !is_lease_bookkeeping(key) && (takes_leases || Lease::parse(key).is_none()));
    moved
        .filter_map(|key| Some((key.clone(), database.remove(key.as_bytes())?)))
        .collect()
}

fn writes(key: &str, value: Value) -> Vec<Cmd> {
    let push = |key: &str, packet: &Bytes| command("LPUSH", (key, &packet[..]));
    match (value, Lease::parse(key)) {
        (Value::List(packets), Some(lease)) => match lease.consumer_and_number() {
            Some((consumer, number)) => [
                register_leases(lease.queue, consumer, &[(number, key)]),
                vec![push(key, &packets[0])],
            ]
            .concat(),
            None => vec![push(lease.queue, &packets[0])],
        },
        (Value::List(packets), None) => packets
            .iter()
            .rev()
            .map(|packet| push(key, packet))
            .collect(),
        (Value::SortedSet(members), _) => {
            let add = |(packet, score): (&Bytes, &f64)| command("ZADD", (key, *score, &packet[..]));
            members.iter().map(add).collect()
        }
        (Value::Hash(_) | Value::String { .. }, _) => Vec::new(),
    }
}
