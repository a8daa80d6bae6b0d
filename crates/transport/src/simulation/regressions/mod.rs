//! Regression scenarios. Each runs four times, to cover heartbeats and a broker list, two common
//! `safeDeliveryTtl` values, and real and reduced limits.

mod leases;
mod outages;
mod redelivery;

use std::time::Duration;

use super::scenario::{
    BROKERS, CLIENT, Data, Death, Direction, Fault, MissCause, SERVICES, Scenario, Work,
};
use super::{ms, run, seconds};
use crate::api::log_code::LogCode;

/// Each code in `expected_log` must be logged by some process, and no process may log a code in
/// `forbidden_log`.
#[derive(Default)]
struct Case {
    calls: Vec<Work>,
    faults: Vec<(Fault, Duration)>,
    adjust: Option<fn(&mut Scenario)>,
    expected_log: &'static [LogCode],
    forbidden_log: &'static [LogCode],
    dead_letters: usize,
}

impl Case {
    fn check(self) {
        for seed in 0..4 {
            let mut scenario = Scenario {
                has_heartbeats: seed % 2 == 0,
                lease_ttl: if seed < 2 { seconds(300) } else { seconds(5) },
                has_small_limits: seed % 3 == 0,
                special_calls: self.calls.clone(),
                faults: self.faults.clone(),
                ..Scenario::recommended(seed)
            };
            self.adjust.inspect(|adjust| adjust(&mut scenario));
            let report = run::run(scenario);
            if let Some(failure) = report.failure {
                panic!("{failure}");
            }
            assert_eq!(
                report.dead_letters, self.dead_letters,
                "seed {seed}: dead letters"
            );
            for code in self.expected_log {
                assert!(
                    report.log_codes.contains(code),
                    "seed {seed}: no process logged {code:?}"
                );
            }
            for code in self.forbidden_log {
                assert!(
                    !report.log_codes.contains(code),
                    "seed {seed}: a process logged {code:?}"
                );
            }
        }
    }
}

fn default_mode(scenario: &mut Scenario) {
    scenario.at_least_once = false;
    scenario.has_leases = false;
}

fn calls(count: usize, each: u64) -> Vec<Work> {
    vec![Work::Takes(seconds(each)); count]
}

fn rollouts(count: usize) -> Vec<(Fault, Duration)> {
    vec![(Fault::Rollout(seconds(3)), seconds(3)); count]
}
