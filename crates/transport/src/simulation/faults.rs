//! How each fault happens, and by how much it may delay a quick message.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::drain::drain;
use super::history::{Disturbance, Job, Kind};
use super::process::{Processes, TAKEOVER_TIME};
use super::scenario::{CLIENT, Death, Fault, Host, SERVICES, Scenario, Work};
use super::world::World;
use super::{ms, now, seconds};

/// A sender notices a silent broker, and writes its messages to another one.
const REDELIVERY_TIME: Duration = seconds(3);

/// After an outage: the next heartbeat of the broker, or the backoff of a connection.
const RECONNECT_TIME: Duration = seconds(4);

/// A silent connection is replaced: the longest pop, `pingTimeout`, and a check of its broker.
const REPLACEMENT_TIME: Duration = seconds(8);

/// A message that a blocked event loop has not started reaches another process.
const REQUEUE_TIME: Duration = ms(2500);

/// Five crashes with their takeovers and backoffs.
const POISON_TIME: Duration = seconds(160);

const UNSENT_TIME: Duration = ms(500);
const RESET_TIME: Duration = ms(400);

/// Resolves when the fault has healed.
pub(super) async fn inject(processes: &Rc<Processes>, fault: Fault) {
    let world = &processes.world;
    world.note(format!("FAULT {fault:?}"));
    let scenario = &world.scenario;
    let disturbance = Disturbance {
        from: now(),
        until: Duration::MAX,
        may_lose: !scenario.is_safe_against(fault),
        ..allowed_delays(scenario, fault)
    };
    let index = world.history.borrow().disturbances.len();
    world.history.borrow_mut().disturbances.push(disturbance);

    match fault {
        Fault::Crash(host, death) => processes.newest(host).crash(death).await,
        Fault::CrashWithUnsentReplies(host) => {
            let process = processes.newest(host);
            let writer = format!(":writer:{}", process.owner());
            world
                .brokers
                .iter()
                .for_each(|broker| broker.ignore_connections(&writer));
            sleep(UNSENT_TIME).await;
            process.crash(Death::Killed).await;
        }
        Fault::Poison(death) => {
            let job = processes.send(Job::new(Kind::Call, Work::KillsProcess(death)));
            let limit = if scenario.safe_delivery {
                POISON_TIME
            } else {
                seconds(1)
            };
            world
                .wait_until(limit, || world.dead_letters().contains(&job))
                .await;
        }
        Fault::Rollout(pause) | Fault::RolloutWithKill(pause) => {
            for host in SERVICES {
                let old = processes.newest(host);
                processes.start(host);
                sleep(ms(300)).await;
                match fault {
                    Fault::Rollout(_) => old.terminate().await,
                    _ => old.destroy_and_kill().await,
                }
                sleep(pause).await;
            }
        }
        Fault::FreezeProcess(host, duration) => {
            let process = processes.newest(host);
            during(duration, |is_on| process.program.set_frozen(is_on)).await;
        }
        Fault::BlockEventLoop(duration) => {
            // The call that blocks is in the middle of a batch.
            for position in 0..12 {
                let work = if position == 6 {
                    Work::Blocks(duration)
                } else {
                    Work::Takes(ms(1))
                };
                processes.send(Job::new(Kind::Call, work));
            }
            sleep(duration).await;
        }
        Fault::ClockSkew(host, skew) => world.clock_skews[host].set(skew),
        Fault::CutLink(host, broker, duration) => {
            during(duration, |is_on| cut(world, host, broker, is_on)).await
        }
        Fault::CutBroker(broker, duration) => {
            let hosts = || SERVICES.into_iter().chain([CLIENT]);
            during(duration, |is_on| {
                hosts().for_each(|host| cut(world, host, broker, is_on))
            })
            .await;
        }
        Fault::FreezeBroker(host, duration) => {
            during(duration, |is_on| {
                world.broker(host).program().set_frozen(is_on)
            })
            .await;
        }
        Fault::SlowBroker(host, duration) => {
            during(duration, |is_on| world.broker(host).is_slow.set(is_on)).await
        }
        Fault::FullBroker(host, duration) => {
            during(duration, |is_on| {
                world.broker(host).database.borrow_mut().is_full = is_on
            })
            .await;
        }
        Fault::ResetConnections(host) => {
            during(RESET_TIME, |is_on| {
                world.broker(host).drops_replies.set(is_on)
            })
            .await
        }
        Fault::SwallowReplies(host, part_of_name) => {
            world.broker(host).mute_connections(part_of_name);
            sleep(REPLACEMENT_TIME).await;
        }
        Fault::MaxClients(host, duration) => {
            let broker = world.broker(host);
            broker.close_connections(":leases:");
            during(duration, |is_on| broker.refuses_connections.set(is_on)).await;
        }
        Fault::RestartBroker(host, data, duration) => {
            world.restart_broker(host, data, duration).await
        }
        Fault::Drain(host) => drain(world, host).await,
    }
    world.note(format!("HEALED {fault:?}"));
    let recovery = if fault.ends_process() {
        Duration::ZERO
    } else {
        RECONNECT_TIME
    };
    world.history.borrow_mut().disturbances[index].until = now() + recovery;
}

/// The liveness that we promise. `Process` adds a disturbance of its own when it vanishes.
fn allowed_delays(scenario: &Scenario, fault: Fault) -> Disturbance {
    let none = Duration::ZERO;
    let delays = |delay_of_started, delay_in_flight, delay_of_new| Disturbance {
        delay_of_started,
        delay_in_flight,
        delay_of_new,
        ..Disturbance::default()
    };
    match fault {
        Fault::Crash(..)
        | Fault::CrashWithUnsentReplies(_)
        | Fault::Poison(_)
        | Fault::Rollout(_)
        | Fault::RolloutWithKill(_)
        | Fault::ClockSkew(..)
        | Fault::MaxClients(..)
        | Fault::FullBroker(..) => delays(none, none, none),
        Fault::FreezeProcess(CLIENT, duration) => delays(duration, duration, none),
        Fault::FreezeProcess(_, duration) => {
            let wait = if scenario.safe_delivery {
                duration.min(TAKEOVER_TIME)
            } else {
                duration
            };
            Disturbance {
                is_crash: true,
                ..delays(wait, wait, none)
            }
        }
        // Services go on writing replies to a broker that their client cannot reach.
        Fault::CutLink(CLIENT, _, duration) => {
            let wait = duration + RECONNECT_TIME;
            delays(wait, wait, wait)
        }
        // The same holds for a service that is the client of an inner call.
        Fault::CutLink(_, _, duration) => Disturbance {
            is_crash: true,
            ..delays(
                duration + RECONNECT_TIME,
                TAKEOVER_TIME + REDELIVERY_TIME,
                REDELIVERY_TIME,
            )
        },
        // The broker seems healthy, so it goes on getting messages that wait for a new reader.
        Fault::SwallowReplies(..) => delays(REPLACEMENT_TIME, REPLACEMENT_TIME, REPLACEMENT_TIME),
        Fault::BlockEventLoop(duration) => delays(duration, REQUEUE_TIME, REQUEUE_TIME),
        Fault::CutBroker(..)
        | Fault::FreezeBroker(..)
        | Fault::RestartBroker(..)
        | Fault::SlowBroker(..)
        | Fault::ResetConnections(_)
        | Fault::Drain(_) => delays(REDELIVERY_TIME, REDELIVERY_TIME, REDELIVERY_TIME),
    }
}

/// Switches a fault on, and off again.
async fn during(duration: Duration, switch: impl Fn(bool)) {
    switch(true);
    sleep(duration).await;
    switch(false);
}

/// As TCP does, the link delivers all that it has held when it heals.
fn cut(world: &World, host: Host, broker: Host, is_cut: bool) {
    if is_cut {
        world.cuts.borrow_mut().insert((host, broker));
        turmoil::hold(host, broker);
    } else {
        world.cuts.borrow_mut().remove(&(host, broker));
        turmoil::release(host, broker);
    }
}
