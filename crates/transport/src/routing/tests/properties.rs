//! What holds after any faults, once all brokers have recovered.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;

use super::simulation::World;
use super::{Config, ConnectionState, Failure, OUTBOX, Presence, StateInput};

/// It gets a broker, and a size from 0 to 20.
type Fault = fn(&mut World, usize, usize);

const FAULTS: [(&str, Fault); 16] = [
    ("send", |world, _, size| {
        (0..size).for_each(|_| world.send())
    }),
    ("send a batch", |world, _, size| {
        world.send_many(3 * size, None)
    }),
    ("send delayed", |world, _, size| {
        (0..size as i64).for_each(|index| world.send_many(1, Some(1 + index % 4 * 100)))
    }),
    ("send for later", |world, _, size| {
        world.send_many(size, Some(2500))
    }),
    ("reply", |world, _, size| {
        world.queue = "Caller-0:client";
        world.send_many(5 * size, None);
        world.queue = "Work";
    }),
    ("others send", |world, at, size| {
        world.others_send(at, 10 * size)
    }),
    ("fill", |world, at, _| {
        world.brokers[at].refusal = world.brokers[at].refusal.xor(Some("OOM"))
    }),
    ("forbid scripts", |world, at, _| {
        world.brokers[at].forbids_scripts ^= true
    }),
    ("freeze", |world, at, _| world.brokers[at].is_frozen ^= true),
    // The first broker stays, so that a redelivery has somewhere to go.
    ("announce", |world, at, size| {
        let presence = [Presence::Up, Presence::Silent, Presence::Down][size % 3 * at.min(1)];
        world.tell(at, StateInput::Source(presence));
    }),
    ("slow down", |world, at, size| {
        world.brokers[at].latency = size.pow(2) as u64
    }),
    ("consume", World::consume),
    ("consume steadily", |world, at, size| {
        world.brokers[at].pops = size % 3
    }),
    ("reset", |world, at, size| world.reset(at, size, size % 3)),
    ("disconnect", |world, at, size| {
        world.disconnect(at, size, size % 3)
    }),
    ("restart", |world, at, _| world.restart(at)),
];

/// The number of brokers, the timings, and for each step: a fault, its broker, its size, and the time after it.
type Plan = (usize, Config, Vec<(&'static str, usize, usize, u64)>);

/// Users can set these in any proportion.
const TIMINGS: [&str; 9] = [
    "skipAfter",
    "slowAfter",
    "openFor",
    "maxOpenFor",
    "pingTimeout",
    "writeTimeout",
    "sendTimeout",
    "hungAfter",
    "pollInterval",
];

fn configs() -> impl Strategy<Value = Config> {
    let change = (select(TIMINGS.to_vec()), select(vec![1, 40, 700, 3000]));
    prop::collection::vec(change, 0..4).prop_map(|changes| {
        let mut config = Config::default();
        for (name, ms) in changes {
            *config.timing(name).unwrap() = Duration::from_millis(ms);
        }
        config
    })
}

fn plans() -> impl Strategy<Value = Plan> {
    let pause = select(vec![0, 0, 5, 30, 250, 450, 1200, 5200]);
    let step = (
        select(FAULTS.map(|fault| fault.0).to_vec()),
        0..3_usize,
        0..=20_usize,
        pause,
    );
    (1..=3_usize, configs(), prop::collection::vec(step, 0..30))
}

fn after(&(count, config, ref steps): &Plan, outbox: Option<usize>) -> World {
    let mut world = World::with(count, outbox, config);
    world.brokers.iter_mut().for_each(|broker| broker.pops = 0);
    for &(name, broker, size, pause) in steps {
        FAULTS.iter().find(|fault| fault.0 == name).unwrap().1(&mut world, broker % count, size);
        world.run(pause);
        assert!(world.router.outbox_stats().bytes <= outbox.unwrap_or(0));
    }
    for index in 0..count {
        let broker = &mut world.brokers[index];
        (
            broker.is_frozen,
            broker.refusal,
            broker.latency,
            broker.pops,
        ) = (false, None, 0, usize::MAX);
        world.tell(index, StateInput::Source(Presence::Up));
        world.tell(index, StateInput::Connected);
    }
    world.run(3000 + 4 * config.poll_interval.as_millis() as u64);
    assert_eq!(
        (
            world.router.is_flushed(0),
            world.router.outbox_stats().bytes
        ),
        (true, 0)
    );
    world
}

proptest! {
    #[test]
    fn each_message_is_written_once_or_its_sender_gets_one_error(plan in plans()) {
        for fate in after(&plan, None).fates {
            let is_right = matches!(
                (fate.written, &fate.errors[..]),
                (1, []) | (0, [(Failure::NoBroker, _)]) | (0 | 1, [(Failure::OutcomeUnknown, _)])
            );
            prop_assert!(is_right, "{fate:?}");
        }
    }

    #[test]
    fn each_broker_has_its_share_again_after_the_longest_open_circuit(plan in plans()) {
        let mut world = after(&plan, None);
        world.load(plan.1.max_open_for.max(plan.1.open_for).as_millis() as u64);
        let shares = world.load(300).into_iter().zip(0..);
        let shares = Vec::from_iter(shares.filter(|(_, id)| world.router.state(*id) != ConnectionState::Gone));
        prop_assert!(shares.iter().all(|share| share.0 == 60 / shares.len() as u64), "{shares:?}");
    }

    #[test]
    fn with_an_outbox_each_message_is_consumed_or_its_sender_gets_one_error(plan in plans()) {
        for fate in after(&plan, OUTBOX).fates {
            prop_assert!(fate.errors.len() == 1 || (fate.consumed > 0 && fate.errors.is_empty()), "{fate:?}");
        }
    }

    #[test]
    fn a_small_outbox_keeps_its_limit_and_drops_no_message_before_it_is_written(plan in plans()) {
        for fate in after(&plan, Some(10_000)).fates {
            prop_assert!(fate.errors.len() == 1 || (fate.written > 0 && fate.errors.is_empty()), "{fate:?}");
        }
    }
}
