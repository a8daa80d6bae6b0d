//! Runs the whole transport in virtual time while injecting faults. Each run has one or two
//! clients, two services and three brokers.
//!
//! A seed determines the settings, messages and faults, so it reproduces a run exactly. We check
//! two properties:
//!
//! - *Safety*: nothing is lost, runs twice without a reason, or is left in Redis or an outbox.
//! - *Liveness*: every call is answered in time, no matter what happens to other calls.
//!
//! ```sh
//! npm run test:simulation -- 1-1000            # a range of seeds
//! npm run test:simulation -- 1-1000 --overlap  # with overlapping faults
//! npm run test:simulation -- 417 --trace       # one seed, printing every Redis command
//! ```
//!
//! The transport and its Lua scripts are real, turmoil provides the network, and everything else is
//! a model.
//!
//! | File | Contents |
//! | --- | --- |
//! | `scenario/` | The settings and faults that a seed generates, and their guarantees |
//! | `regressions/` | Scenarios that reproduce past bugs |
//! | `directed/` | Short tests of one behavior each, with one process and no seed |
//! | `run.rs`, `world.rs` | The phases of a run, and the state its hosts share |
//! | `faults.rs`, `drain.rs` | Fault injection, and the delay allowed for each fault |
//! | `process/`, `packet.rs` | Stand-ins for `lib/`, rpc and the heartbeat listener |
//! | `redis/` | The Redis model, and tests that compare it with a real server |
//! | `history.rs`, `checks/` | The record of a run, and the invariants it must satisfy |
//! | `planted.rs`, `bug.rs` | Deliberate bugs, which prove that each check can fail |

mod bug;
mod checks;
mod directed;
mod drain;
mod faults;
mod history;
mod packet;
mod pausable;
mod planted;
mod process;
mod redis;
mod regressions;
mod run;
mod scenario;
mod world;

use std::num::NonZero;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{env, thread};

use self::history::Kind;
use self::scenario::Scenario;

/// The time since the run began.
type Time = Duration;

/// The seeds to use if `SIMULATION_SEEDS` is unset. There are only a few, since `npm test` runs
/// them unoptimized.
const DEFAULT_SEEDS: &str = "1-8";
const MAX_SHOWN_FAILURES: usize = 3;

fn now() -> Time {
    turmoil::sim_elapsed().unwrap_or_default()
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
#[expect(
    clippy::print_stdout,
    reason = "the totals are the result of a long run"
)]
fn random_seeds_keep_the_promise() {
    let text = env::var("SIMULATION_SEEDS").unwrap_or(DEFAULT_SEEDS.into());
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let range = first.parse::<u64>().ok().zip(last.parse::<u64>().ok());
    let Some((first, last)) = range.filter(|(first, last)| first <= last) else {
        panic!("the seeds must be a number or a range such as 1-1000, but are {text:?}");
    };

    let (scenario, flag): (fn(u64) -> Scenario, _) = match env::var_os("SIMULATION_OVERLAP") {
        Some(_) => (Scenario::random_with_overlaps, " --overlap"),
        None => (Scenario::random, ""),
    };
    let next_seed = AtomicU64::new(first);
    let reports = Mutex::new(Vec::new());
    let run_seeds = || {
        while let seed = next_seed.fetch_add(1, Ordering::Relaxed)
            && seed <= last
        {
            let report = run::run(scenario(seed));
            reports.lock().unwrap().push(report);
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(run_seeds);
        }
    });

    let mut reports = reports.into_inner().unwrap();
    reports.sort_by_key(|report| report.seed);
    let total = |count: fn(&checks::Report) -> usize| reports.iter().map(count).sum::<usize>();
    println!(
        "{} seeds, {} faults, {} messages, {} minutes of virtual time",
        reports.len(),
        total(|report| report.faults),
        total(|report| report.messages),
        total(|report| report.duration.as_secs() as usize) / 60,
    );
    if !flag.is_empty() {
        println!(
            "Call: {} rejected with an error",
            total(|report| report.rejected_calls)
        );
        for kind in [Kind::Call, Kind::InnerCall, Kind::Job, Kind::Event] {
            let losses = reports
                .iter()
                .flat_map(|report| &report.losses)
                .filter(|lost| **lost == kind);
            let seeds = reports
                .iter()
                .filter(|report| report.losses.contains(&kind));
            println!(
                "{kind:?}: {} lost, in {} seeds",
                losses.count(),
                seeds.count()
            );
        }
    }
    let failed = Vec::from_iter(
        reports
            .iter()
            .filter_map(|report| Some((report.seed, report.failure.as_ref()?))),
    );
    for (seed, failure) in failed.iter().take(MAX_SHOWN_FAILURES) {
        println!("\n{failure}\nTo repeat it: npm run test:simulation -- {seed}{flag} --trace");
    }
    for report in reports
        .iter()
        .filter(|report| report.failure.is_some())
        .skip(MAX_SHOWN_FAILURES)
    {
        println!("Seed {}: {}", report.seed, report.violations[0]);
    }
    let seeds = Vec::from_iter(failed.iter().map(|(seed, _)| seed));
    assert!(
        seeds.is_empty(),
        "{} seeds have failed: {seeds:?}",
        seeds.len()
    );
}

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn a_seed_repeats_exactly() {
    let digest = |seed| run::run(Scenario::random(seed)).digest;
    for seed in 1..=8 {
        assert_eq!(digest(seed), digest(seed), "seed {seed}");
    }
    assert_ne!(digest(1), digest(2));
}
