//! Reports brokers to a transport, standing in for the heartbeat listener or a DNS list.

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use super::Process;
use crate::simulation::redis::Server;
use crate::simulation::{Time, now, seconds};
use crate::{BrokerAddress, Command, HeartbeatAge, Membership};

const HEARTBEAT_INTERVAL: Duration = seconds(1);

/// The heartbeat interval plus the default `aliveTimeoutCorrection`.
const HEARTBEAT_TIMEOUT: Duration = seconds(6);

/// How long initial discovery takes in `lib/discovery/index.js`, given one heartbeat per second.
const FIRST_ROUND: Duration = Duration::from_millis(1200);

pub(super) async fn finish_first_round(process: Rc<Process>) {
    sleep(FIRST_ROUND).await;
    process.unblocked().await;
    process.transport().command(Command::DiscoveryFinished);
}

/// Reports changes in one broker's membership to one process.
pub(super) async fn follow(process: Rc<Process>, broker: Rc<Server>) {
    let world = &process.world;
    let has_heartbeats = world.scenario.has_heartbeats;
    let heard_at = Arc::new(Mutex::new(Time::ZERO));
    let shared = Arc::clone(&heard_at);
    let heartbeat_age = HeartbeatAge(Arc::new(move || Some(now() - *shared.lock().unwrap())));
    let address = BrokerAddress {
        host: broker.host.into(),
        port: Server::PORT,
        server_name: broker.host.into(),
        uses_tls: false,
        auth: crate::Auth::None,
        heartbeat_age: has_heartbeats.then_some(heartbeat_age),
    };

    let mut reported = None;
    loop {
        let is_heard = broker.program().is_running()
            && !world.cuts.borrow().contains(&(process.host, broker.host));
        if is_heard {
            *heard_at.lock().unwrap() = now();
        }
        let membership = match (has_heartbeats, broker.is_leaving.get()) {
            (true, true) => Membership::Down,
            (false, true) => Membership::Unlisted,
            (true, false) if now() - *heard_at.lock().unwrap() > HEARTBEAT_TIMEOUT => {
                Membership::Silent
            }
            (_, false) => Membership::Up,
        };
        let is_missed = membership == Membership::Up
            && world
                .undiscovered
                .borrow()
                .get(broker.host)
                .is_some_and(|hosts| hosts.contains(&process.host));
        // Membership changes pass through the event loop, so they wait while it's blocked.
        if !is_missed && !process.is_blocked() && reported.replace(membership) != Some(membership) {
            process
                .transport()
                .command(Command::SetBroker(address.clone(), membership));
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}
