//! Decides which consumers of a queue are dead, by their heartbeats on one broker.
//!
//! A heartbeat is a number that changes every second. No clocks are compared: a consumer is dead if its number
//! stands still while we read it five more times, once a second. If the broker is away, we read nothing, so
//! an outage of the broker counts against no consumer.

use std::collections::BTreeMap;
use std::mem;

const MAX_MISSED_HEARTBEATS: u32 = 5;

/// The score of a consumer in the sorted set of heartbeats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Heartbeat(pub(crate) i64);

impl Heartbeat {
    /// The last heartbeat of a consumer that exits with an error. Its peers need not wait for five more.
    /// No count gets so high, and Redis stores this number exactly.
    pub(super) const CRASHED: Self = Self(1 << 50);

    /// `count` is not 0. A consumer that has stopped reading sends a negative number. If it vanishes after that,
    /// as by SIGKILL at the end of a grace period, its messages are not to blame.
    pub(super) fn new(count: i64, has_stopped: bool) -> Self {
        Self(if has_stopped { -count } else { count })
    }

    pub(super) fn has_stopped(self) -> bool {
        self.0 < 0
    }
}

#[derive(Debug)]
struct Peer {
    last: Heartbeat,
    missed: u32,
}

/// The other consumers of one queue, by their ids.
#[derive(Debug, Default)]
pub(super) struct Peers(BTreeMap<String, Peer>);

impl Peers {
    /// Takes the heartbeats that Redis has now. Returns those of the dead consumers.
    pub(super) fn observe(
        &mut self,
        heartbeats: Vec<(String, Heartbeat)>,
    ) -> Vec<(String, Heartbeat)> {
        let before = mem::take(&mut self.0);
        let mut dead = Vec::new();
        for (id, last) in heartbeats {
            let missed = match before.get(&id) {
                Some(peer) if peer.last == last => peer.missed + 1,
                _ => 0,
            };
            if missed >= MAX_MISSED_HEARTBEATS || last == Heartbeat::CRASHED {
                dead.push((id.clone(), last));
            }
            self.0.insert(id, Peer { last, missed });
        }
        dead
    }
}
