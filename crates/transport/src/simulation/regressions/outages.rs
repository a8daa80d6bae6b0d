//! Outages in which a sender can reach no broker.

use super::*;

#[test]
#[ignore = "slow: run `npm run test:simulation`"]
fn sender_that_is_cut_off_loses_and_repeats_nothing_in_default_mode() {
    for (duration, backoff) in [(3, 0), (7, 5), (12, 11), (45, 0), (100, 90)] {
        Case {
            calls: calls(6, 4),
            faults: vec![(
                Fault::CutOffClient(seconds(duration), seconds(backoff)),
                seconds(1),
            )],
            adjust: Some(default_mode),
            ..Case::default()
        }
        .check();
    }
}
