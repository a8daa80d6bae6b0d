//! Tests when a circuit closes, and when its backoff resets.

use crate::routing::circuit::CircuitBreaker;
use crate::routing::{CircuitCause, CircuitState, RoutingConfig, Time};

fn fail(circuit: &mut CircuitBreaker, second: u64) -> bool {
    circuit.on_failure(
        &CircuitCause::Rejected("OOM".into()),
        Time::from_secs(second),
        &RoutingConfig::default(),
    )
}

#[test]
fn requests_sent_before_the_trial_neither_close_the_circuit_nor_extend_its_backoff() {
    let mut circuit = CircuitBreaker::default();
    assert!(fail(&mut circuit, 0));
    assert!(!fail(&mut circuit, 1));
    circuit.on_success(Time::from_secs(1), Time::from_secs(2));
    assert_eq!(circuit.state(Time::from_secs(2)), CircuitState::HalfOpen);
}

#[test]
fn backoff_resets_only_after_ten_seconds_without_a_failure() {
    for (fails_at, trial_at) in [(11, 15), (13, 15)] {
        let mut circuit = CircuitBreaker::default();
        fail(&mut circuit, 0);
        circuit.on_success(Time::from_secs(2), Time::from_secs(2));
        assert!(fail(&mut circuit, fails_at));
        let states = [trial_at - 1, trial_at].map(|second| circuit.state(Time::from_secs(second)));
        assert_eq!(states, [CircuitState::Open, CircuitState::HalfOpen]);
    }
}
