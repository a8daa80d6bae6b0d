//! Safety: one publisher's events reach each subscriber in order, unless faults overlap or the
//! publisher is cut off, when its new connections overtake the old ones.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::simulation::history::{History, MessageId};
use crate::simulation::scenario::{Fault, Scenario};
use crate::simulation::seconds;

/// A channel returns to a restarted broker once `publishSettleTime` has passed.
const SETTLE_TIME: Duration = seconds(8);

pub(super) fn check_order(
    scenario: &Scenario,
    history: &History,
) -> Vec<(Option<MessageId>, String)> {
    let mut newest = BTreeMap::new();
    let mut violations = Vec::new();
    let may_reorder = scenario.faults_overlap
        || scenario.has_fault(|fault| matches!(fault, Fault::CutOffClient(..)));
    for &(subscriber, id) in &history.received_events {
        let newest = newest
            .entry((subscriber, history.messages[id].sender_pid))
            .or_insert(id);
        if id < *newest && !(may_reorder && may_have_moved(history, id, *newest)) {
            violations.push((
                Some(id),
                format!("Event {id} was overtaken by event {newest}"),
            ));
        }
        *newest = id.max(*newest);
    }
    violations
}

/// Whether a broker failed, left or returned between two events. Being slow or full doesn't count.
fn may_have_moved(history: &History, earlier: MessageId, later: MessageId) -> bool {
    let outages = history
        .outages
        .iter()
        .map(|outage| (outage.from, outage.until));
    let drains = history.drains.iter().map(|drain| (drain.from, drain.until));
    outages
        .chain(drains)
        .chain(history.partial_fleets.clone())
        .any(|(from, until)| {
            from <= history.messages[later].sent_at
                && history.messages[earlier].sent_at <= until + SETTLE_TIME
        })
}
