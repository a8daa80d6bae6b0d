//! Compares the fleet with a model on random steps: see [`scenario`]. A failure prints the shortest list of steps
//! that was found. To run more cases:
//!
//! `PROPTEST_CASES=100000 cargo test --release -p imqueue-membership --test model`

mod scenario;

use proptest::prelude::*;

proptest! {
    #[test]
    fn the_fleet_does_what_the_model_does(bytes in prop::collection::vec(any::<u8>(), 1..1200)) {
        scenario::run(&bytes);
    }
}
