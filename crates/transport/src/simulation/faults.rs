//! Injects faults, and defines how long each one may delay a message with a fast handler.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::drain::drain;
use super::history::{Disturbance, Drain, Interruption, Kind, Message, Outage};
use super::process::{Exit, Processes, REQUEUE_TIME, TAKEOVER_TIME};
use super::scenario::{
    BROKERS, CLIENT, Data, Death, Direction, Fault, Host, MissCause, OutageKind, SERVICES,
    Scenario, Work,
};
use super::world::World;
use super::{ms, now, seconds};

/// Time for a sender to notice a silent broker and write its messages to another one.
const REDELIVERY_TIME: Duration = seconds(3);

/// Time for a sender to notice an unread broker and move its messages elsewhere.
const MOVE_TIME: Duration = seconds(2);

/// Time for a client to give up on a silent broker and resend that broker's in-flight calls.
const RESEND_TIME: Duration = seconds(14);

/// Time to reconnect after an outage. Covers the broker's next heartbeat or the connection backoff.
const RECONNECT_TIME: Duration = seconds(4);

/// Time to replace a silent connection: the longest pop, plus `readTimeout`, plus a broker check.
const REPLACEMENT_TIME: Duration = seconds(8);

/// Time for five crashes, including their takeovers and backoffs.
const POISON_TIME: Duration = seconds(160);

/// Time for every sender to notice that a broker is gone: the idle ping goes unanswered, and the
/// broker is skipped.
const DETECTION_TIME: Duration = ms(1500);

/// The Redis `timeout` setting, after which Redis closes a suspended client's connections.
const IDLE_TIMEOUT: Duration = seconds(15);

/// How much faster than the traffic the services work off a backlog at core's pace.
const CATCH_UP_SPEED: u32 = 5;

const UNSENT_TIME: Duration = ms(500);
/// How long pop replies are in transit before a power loss, like large messages on a slow link.
const TRANSIT_TIME: Duration = ms(150);
const RESET_TIME: Duration = ms(400);

/// Injects a fault and waits for it to heal.
pub(super) async fn inject(processes: &Rc<Processes>, fault: Fault) {
    let world = &processes.world;
    if let Fault::MissBroker(hosts, broker, ..) = fault {
        world.undiscovered.borrow_mut().insert(broker, hosts);
        Box::pin(inject(processes, Fault::Drain(broker))).await;
    }
    world.note(format!("FAULT {fault:?}"));
    let scenario = &world.scenario;
    let began_at = now();
    let index = world.history.borrow().disturbances.len();
    world
        .history
        .borrow_mut()
        .disturbances
        .push(disturbance(scenario, fault));
    let waiting = world.waiting_messages(fault.broker());

    match fault {
        Fault::Crash(host, death) => processes.newest(host).crash(death).await,
        Fault::CrashWithUnsentReplies(host) => {
            let process = processes.newest(host);
            let suffix = if scenario.at_least_once {
                "+outbox"
            } else {
                ""
            };
            let writer = format!(":writer{suffix}:{}", process.owner());
            world
                .brokers
                .iter()
                .for_each(|broker| broker.ignore_connections(&writer));
            sleep(UNSENT_TIME).await;
            process.crash(Death::Killed).await;
        }
        Fault::Poison(death) => {
            let id = processes.send(Message::new(Kind::Call, Work::KillsProcess(death)));
            let limit = if scenario.has_leases {
                POISON_TIME
            } else {
                seconds(1)
            };
            world
                .wait_until(limit, || world.dead_letters().contains(&id))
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
        Fault::SuspendClient(duration) => {
            let client = processes.newest(CLIENT);
            client.program.set_frozen(true);
            sleep(IDLE_TIMEOUT).await;
            world
                .brokers
                .iter()
                .for_each(|broker| broker.close_connections(&client.owner()));
            sleep(duration - IDLE_TIMEOUT).await;
            client.program.set_frozen(false);
        }
        Fault::BlockEventLoop(duration) => {
            // Put the blocking call in the middle of a batch.
            for position in 0..12 {
                let work = if position == 6 {
                    Work::Blocks(duration)
                } else {
                    Work::Takes(ms(1))
                };
                processes.send(Message::new(Kind::Call, work));
            }
            sleep(duration).await;
        }
        Fault::ClockSkew(host, skew) => world.clock_skews[host].set(skew),
        Fault::CutLink(host, broker, directions, duration) => {
            during(duration, |is_on| {
                cut(world, host, broker, directions, is_on)
            })
            .await
        }
        Fault::CutOffClient(duration, backoff) => {
            let owner = processes.newest(CLIENT).owner();
            let hold_writes = |is_on: bool| {
                let cut = is_on.then_some(Direction::ToBroker);
                let brokers = world.brokers.iter();
                brokers.for_each(|broker| broker.cut_connections(&owner, cut));
            };
            hold_writes(true);
            during(duration, |is_on| {
                for broker in BROKERS {
                    cut(world, CLIENT, broker, Direction::Both, is_on);
                }
            })
            .await;
            sleep(backoff).await;
            hold_writes(false);
            sleep(duration / CATCH_UP_SPEED).await;
        }
        Fault::CutBroker(broker, duration) => {
            let hosts = || scenario.process_hosts().into_iter();
            during(duration, |is_on| {
                hosts().for_each(|host| cut(world, host, broker, Direction::Both, is_on))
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
        Fault::PowerLoss(broker, data, duration) => {
            lose_power(processes, None, broker, data, duration).await
        }
        Fault::LoseHost(service, broker, data, duration) => {
            lose_power(processes, Some(service), broker, data, duration).await
        }
        Fault::RefuseClient(host, duration) => {
            world
                .broker(host)
                .close_connections(&processes.newest(CLIENT).owner());
            // Wait before partitioning, or the client would never see its connections close.
            world.broker(host).refuses_connections.set(true);
            sleep(ms(30)).await;
            world.broker(host).refuses_connections.set(false);
            turmoil::partition(CLIENT, host);
            sleep(duration).await;
            turmoil::repair(CLIENT, host);
        }
        Fault::RefuseReplyReader(host, duration) => {
            let broker = world.broker(host);
            broker.close_connections(&format!(":reader:{}", processes.newest(CLIENT).owner()));
            during(duration, |is_on| broker.refuses_connections.set(is_on)).await;
        }
        Fault::MissBroker(_, broker, MissCause::Undiscovered, duration) => {
            sleep(duration).await;
            world.undiscovered.borrow_mut().remove(broker);
        }
        Fault::MissBroker(hosts, broker, MissCause::Unreachable, duration) => {
            world.undiscovered.borrow_mut().remove(broker);
            hosts
                .iter()
                .for_each(|host| turmoil::partition(*host, broker));
            sleep(duration).await;
            hosts.iter().for_each(|host| turmoil::repair(*host, broker));
        }
        Fault::Drain(host) => drain(world, host, seconds(600)).await,
        Fault::FailedDrain(host, limit) => drain(world, host, limit).await,
    }
    world.note(format!("HEALED {fault:?}"));
    let recovery = if fault.stops_process() && fault.outage().is_none() {
        Duration::ZERO
    } else {
        RECONNECT_TIME
    };
    let mut history = world.history.borrow_mut();
    let until = now() + recovery;
    history.disturbances[index].until = until;

    // Record anything that could make a message run twice.
    let from = began_at;
    if matches!(fault, Fault::Drain(_) | Fault::FailedDrain(..)) {
        history.drains.push(Drain { from, until });
    }
    if let Fault::MissBroker(..) = fault {
        history.partial_fleets.push((from, until));
    }
    if let Fault::FreezeProcess(..) | Fault::SuspendClient(_) = fault {
        history
            .freezes
            .extend(fault.only_process().map(|host| (host, from..=until)));
    }
    if let Some(host) = fault.only_process().filter(|host| *host != CLIENT) {
        history.interruptions.push(Interruption {
            host,
            exited_pid: None,
            from,
            until,
            is_crash: true,
        });
    }
    // An overlapping fault can stop a sender from seeing that the drain succeeded.
    let is_unseen_drain = scenario.faults_overlap && matches!(fault, Fault::Drain(_));
    if let Some(kind) = fault
        .outage()
        .or(is_unseen_drain.then_some(OutageKind::Loss))
    {
        for broker in BROKERS
            .into_iter()
            .filter(|broker| fault.broker().is_none_or(|hit| hit == *broker))
        {
            let (sender, waiting) = (fault.only_process(), waiting.clone());
            history.outages.push(Outage {
                broker,
                sender,
                from,
                until,
                is_loss: kind == OutageKind::Loss,
                is_clean_restart: fault.is_clean_restart() && !scenario.faults_overlap,
                waiting,
            });
        }
    }
}

/// Returns how a fault that starts now may affect messages. Process exits are recorded separately,
/// in [`Process::record_exit`](super::process::Process::record_exit).
fn disturbance(scenario: &Scenario, fault: Fault) -> Disturbance {
    // If the broker will lose its last second of writes, it keeps running for that second first.
    let from = now() + seconds(fault.loses_last_second().into());
    let is_detected_by_all = matches!(
        fault,
        Fault::CutBroker(..)
            | Fault::FreezeBroker(..)
            | Fault::RestartBroker(..)
            | Fault::PowerLoss(..)
            | Fault::LoseHost(..)
    );
    let is_outage = fault.outage().is_some();
    // The sender's copy no longer covers a job once it's been popped or moved by a drain.
    let removes_copy = |other: Fault| {
        other != fault
            && (!other.spares_handlers()
                || matches!(
                    other,
                    Fault::Drain(_)
                        | Fault::FailedDrain(..)
                        | Fault::MissBroker(..)
                        | Fault::ClockSkew(..)
                ))
    };
    let is_double_fault = scenario.faults_overlap
        && fault.outage() == Some(OutageKind::Loss)
        && scenario.has_fault(removes_copy);
    let delays = match scenario.faults_overlap {
        true => allowed_delays_with_overlaps(scenario, fault),
        false => allowed_delays(scenario, fault),
    };
    Disturbance {
        from,
        until: Duration::MAX,
        broker: fault.broker(),
        // With overlaps, the broker that the client can't read may be the only one that services
        // can still write to. A client that was cut off delays the others with its backlog.
        only_sender: fault
            .only_process()
            .filter(|_| !matches!(fault, Fault::CutOffClient(..)))
            .filter(|host| *host == CLIENT && !scenario.faults_overlap),
        detected_at: if is_detected_by_all && !scenario.faults_overlap {
            from + DETECTION_TIME
        } else {
            Duration::MAX
        },
        may_lose: is_outage && !scenario.is_safe_against(fault),
        may_lose_jobs: matches!(fault, Fault::LoseHost(..) | Fault::FailedDrain(..))
            || is_double_fault,
        loses_data: fault.loses_data(),
        may_lose_events: matches!(fault, Fault::SuspendClient(_)) || scenario.faults_overlap,
        ..delays
    }
}

/// With overlaps, any fault may hit a message at the worst possible moment. Even so, it must not
/// delay the message for its whole duration, unless it stops the sender itself.
fn allowed_delays_with_overlaps(scenario: &Scenario, fault: Fault) -> Disturbance {
    let alone = allowed_delays(scenario, fault);
    let worst = alone
        .delay_if_started
        .max(alone.delay_if_confirmed)
        .max(RESEND_TIME + RECONNECT_TIME);
    Disturbance {
        delay_if_started: worst,
        delay_if_confirmed: worst,
        delay_if_in_flight: worst,
        delay_if_new: worst,
        ..alone
    }
}

/// Simulates a power loss. The host doesn't close its connections, so its peers see only silence
/// until it comes back.
async fn lose_power(
    processes: &Rc<Processes>,
    service: Option<Host>,
    host: Host,
    data: Data,
    downtime: Duration,
) {
    let world = &processes.world;
    let broker = world.broker(host);
    let outage = async {
        broker.mute_connections(":reader:");
        sleep(TRANSIT_TIME).await;
        broker.program().set_frozen(true);
        let process = service.map(|service| processes.newest(service));
        if let Some(process) = &process {
            process.program.set_frozen(true);
            // Redis keeps serving the pops that the process already sent.
            process.record_exit(Exit::Crash, seconds(1));
        }
        sleep(downtime).await;
        process.inspect(|process| process.program.kill());
    };
    world.kill_broker(host, data, outage).await;
    sleep(ms(50)).await;
    world.launch(host, broker.start());
    service.inspect(|service| processes.start(service));
}

/// Returns the liveness guarantee for a fault that occurs on its own.
fn allowed_delays(scenario: &Scenario, fault: Fault) -> Disturbance {
    let none = Duration::ZERO;
    let delays = |delay_if_started, delay_if_in_flight, delay_if_new| Disturbance {
        delay_if_started,
        delay_if_confirmed: delay_if_in_flight,
        delay_if_in_flight,
        delay_if_new,
        ..Disturbance::default()
    };
    // A call that the client can't distinguish from a running one waits until the broker returns or
    // the client gives up on it.
    let wait_for_broker = |duration: Duration| match scenario.keeps_copies() {
        true => RESEND_TIME.min(duration + RECONNECT_TIME),
        false => duration + RECONNECT_TIME,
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
        Fault::SuspendClient(duration) => delays(
            duration + RECONNECT_TIME,
            duration + RECONNECT_TIME,
            RECONNECT_TIME,
        ),
        Fault::CutOffClient(duration, backoff) => {
            let wait = duration + backoff + duration / CATCH_UP_SPEED + RECONNECT_TIME;
            delays(wait, wait, wait)
        }
        Fault::FreezeProcess(_, duration) => {
            let wait = if scenario.has_leases {
                duration.min(TAKEOVER_TIME)
            } else {
                duration
            };
            Disturbance {
                is_crash: true,
                ..delays(wait, wait, none)
            }
        }
        // Services keep sending replies to the broker that each request came from.
        Fault::CutLink(CLIENT, .., duration) | Fault::RefuseClient(_, duration) => {
            let wait = wait_for_broker(duration);
            Disturbance {
                delay_if_confirmed: wait,
                ..delays(wait, REDELIVERY_TIME, REDELIVERY_TIME)
            }
        }
        // The client keeps writing to this broker until `resendAfter` expires.
        Fault::RefuseReplyReader(_, duration) => {
            let wait = wait_for_broker(duration);
            delays(wait, wait, wait)
        }
        // A service that's waiting on an inner call is delayed in the same way as a client.
        Fault::CutLink(.., duration) => Disturbance {
            is_crash: true,
            ..delays(
                duration + RECONNECT_TIME,
                TAKEOVER_TIME + REDELIVERY_TIME,
                REDELIVERY_TIME,
            )
        },
        // The broker looks healthy, so it keeps receiving messages, which wait for the reader to
        // reconnect.
        Fault::SwallowReplies(..) => delays(REPLACEMENT_TIME, REPLACEMENT_TIME, REPLACEMENT_TIME),
        Fault::BlockEventLoop(duration) => delays(duration, REQUEUE_TIME, REQUEUE_TIME),
        Fault::CutBroker(_, duration)
        | Fault::FreezeBroker(_, duration)
        | Fault::RestartBroker(_, _, duration) => Disturbance {
            delay_if_confirmed: wait_for_broker(duration),
            ..delays(REDELIVERY_TIME, REDELIVERY_TIME, REDELIVERY_TIME)
        },
        Fault::PowerLoss(.., duration) | Fault::LoseHost(.., duration) => {
            let wait = wait_for_broker(duration);
            delays(wait, wait, REDELIVERY_TIME)
        }
        Fault::MissBroker(.., duration) => {
            let can_move = scenario.keeps_copies() && !scenario.has_core_acl;
            let wait = if can_move {
                MOVE_TIME
            } else {
                duration + RECONNECT_TIME
            };
            delays(wait, wait, wait)
        }
        Fault::FailedDrain(_, limit) => {
            let wait = limit + RECONNECT_TIME;
            delays(wait, wait, wait)
        }
        Fault::SlowBroker(..) | Fault::ResetConnections(_) | Fault::Drain(_) => {
            delays(REDELIVERY_TIME, REDELIVERY_TIME, REDELIVERY_TIME)
        }
    }
}

/// Turns a fault on for `duration`.
async fn during(duration: Duration, switch: impl Fn(bool)) {
    switch(true);
    sleep(duration).await;
    switch(false);
}

/// Cuts or heals a link. As with TCP, any held data is delivered once the link heals.
fn cut(world: &World, host: Host, broker: Host, directions: Direction, is_cut: bool) {
    match (directions, is_cut) {
        (Direction::Both, true) => turmoil::hold(host, broker),
        (Direction::Both, false) => turmoil::release(host, broker),
        _ => world
            .broker(broker)
            .one_way_cut
            .set(is_cut.then(|| (turmoil::lookup(host), directions))),
    }
    if is_cut && directions != Direction::ToBroker {
        world.cuts.borrow_mut().insert((host, broker));
    } else {
        world.cuts.borrow_mut().remove(&(host, broker));
    }
}
