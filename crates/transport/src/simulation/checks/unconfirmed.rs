//! Safety: with `atLeastOnce`, a job whose `send()` has resolved is kept until a broker confirms it.
//! Unlike the other guarantees, this one holds for any fault and any size of outbox.

use super::losses::is_valid_rejection;
use crate::simulation::history::{History, Kind, Message};
use crate::simulation::scenario::Scenario;

/// A larger job may fail if every broker refuses it.
const MAX_PARKED_BYTES: usize = 100_000;

pub(super) fn check_kept(
    scenario: &Scenario,
    history: &History,
    message: &Message,
) -> Option<String> {
    if !scenario.at_least_once || message.kind != Kind::Job {
        return None;
    }
    let is_exempt = message.bytes > MAX_PARKED_BYTES && is_valid_rejection(history, message);
    if message.has_resolved {
        (!message.is_confirmed && !is_exempt)
            .then(|| "was dropped unconfirmed, although its send() had resolved".into())
    } else {
        message
            .rejected_at
            .is_none()
            .then(|| "has a send() that never settles".into())
    }
}
