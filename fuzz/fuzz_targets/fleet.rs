//! Runs random steps on a fleet and on a model of the fleet. Both must agree.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../crates/membership/tests/model/scenario.rs"]
mod scenario;

fuzz_target!(|bytes: &[u8]| scenario::run(bytes));
