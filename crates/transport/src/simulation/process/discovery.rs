//! Tells a transport which brokers exist, standing in for the heartbeat listener or a DNS list.

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use super::Process;
use crate::simulation::redis::Server;
use crate::simulation::{Time, now, seconds};
use crate::{BrokerAddress, Command, HeartbeatAge, Presence};

const HEARTBEAT_INTERVAL: Duration = seconds(1);

/// The heartbeat interval plus the default `aliveTimeoutCorrection`.
const LAPSE_TIME: Duration = seconds(6);

/// As in `lib/discovery/index.js`.
const FIRST_ROUND: Duration = Duration::from_millis(1200);

pub(super) async fn finish_first_round(process: Rc<Process>) {
    sleep(FIRST_ROUND).await;
    process.unblocked().await;
    process.transport().command(Command::DiscoveryFinished);
}

/// Reports changes in one broker's presence to one process.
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
        login: crate::Login::None,
        heartbeat_age: has_heartbeats.then_some(heartbeat_age),
    };

    let mut reported = None;
    loop {
        let is_heard = broker.program().is_running()
            && !world.cuts.borrow().contains(&(process.host, broker.host));
        if is_heard {
            *heard_at.lock().unwrap() = now();
        }
        let presence = match (has_heartbeats, broker.is_leaving.get()) {
            (true, true) => Presence::Down,
            (false, true) => Presence::Unlisted,
            (true, false) if now() - *heard_at.lock().unwrap() > LAPSE_TIME => Presence::Silent,
            (_, false) => Presence::Up,
        };
        let is_missed = presence == Presence::Up
            && world
                .undiscovered
                .borrow()
                .get(broker.host)
                .is_some_and(|hosts| hosts.contains(&process.host));
        // Changes go through the event loop.
        if !is_missed && !process.is_blocked() && reported.replace(presence) != Some(presence) {
            process
                .transport()
                .command(Command::Source(address.clone(), presence));
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}
