//! Detects a queue's dead consumers from their heartbeats on one broker.
//!
//! A heartbeat is a number that changes every second. Rather than compare clocks, we read it once a
//! second and declare the consumer dead after five unchanged reads. Nothing is read while the
//! broker is unreachable, so an outage doesn't count against any consumer.
//!
//! If all consumers of a large service did that, Redis's work would grow with the square of their
//! number. So they sample instead: each takes two reads five heartbeats apart, and then pauses for
//! a random time. Between them, they still start several such checks every second.

use std::collections::BTreeMap;
use std::mem;

/// Five seconds is long enough to reconnect, but short enough for a caller awaiting the retry.
const MAX_MISSED_HEARTBEATS: u32 = 5;

/// The number of peers at which a consumer switches to sampling.
const MANY_PEERS: u32 = 25;

/// The maximum pause between checks, in heartbeats, is the peer count divided by this.
const PEERS_PER_PAUSED_HEARTBEAT: u32 = 5;

/// Caps the pause, in heartbeats, so that the survivors of a large service still react quickly.
const MAX_PAUSE: u32 = 60;

/// A consumer's score in the sorted set of heartbeats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ConsumerHeartbeat(pub(crate) i64);

impl ConsumerHeartbeat {
    /// The final heartbeat of a crashing consumer (`shutdown.rs`), which makes the others take over
    /// immediately. No regular count gets this high, and a Redis score can represent it exactly.
    pub(super) const CRASHED: Self = Self(1 << 50);

    /// `count` must be positive. It's negated once the consumer has stopped reading, so that a
    /// later SIGKILL, e.g. when a grace period expires, doesn't count as a failure.
    pub(super) fn new(count: i64, has_stopped: bool) -> Self {
        Self(if has_stopped { -count } else { count })
    }

    pub(super) fn has_stopped(self) -> bool {
        self.0 < 0
    }
}

#[derive(Debug)]
struct Peer {
    last: ConsumerHeartbeat,
    missed: u32,
}

impl Peer {
    fn is_dead(&self) -> bool {
        self.missed >= MAX_MISSED_HEARTBEATS || self.last == ConsumerHeartbeat::CRASHED
    }
}

/// The other consumers of one queue, by ID.
#[derive(Debug, Default)]
pub(super) struct Peers {
    by_id: BTreeMap<String, Peer>,
    /// The number of heartbeats we've sent since the last read. The next is due at `read_after`.
    since_read: u32,
    read_after: u32,
}

impl Peers {
    /// Counts one of our regular heartbeats, and returns whether it's time to read the others'.
    pub(super) fn is_read_due(&mut self) -> bool {
        self.since_read += 1;
        self.since_read >= self.read_after
    }

    /// Records the current heartbeats, and returns each dead consumer with its last heartbeat.
    pub(super) fn observe(
        &mut self,
        heartbeats: Vec<(String, ConsumerHeartbeat)>,
        random: u32,
    ) -> Vec<(String, ConsumerHeartbeat)> {
        let before = mem::take(&mut self.by_id);
        let elapsed = mem::take(&mut self.since_read).max(1);
        let mut dead = Vec::new();
        for (id, last) in heartbeats {
            let missed = match before.get(&id) {
                Some(peer) if peer.last == last => peer.missed + elapsed,
                _ => 0,
            };
            let peer = Peer { last, missed };
            if peer.is_dead() {
                dead.push((id.clone(), last));
            }
            self.by_id.insert(id, peer);
        }
        let count = self.by_id.len() as u32;
        // During a takeover, we need to notice right away if the consumer comes back.
        self.read_after = if count < MANY_PEERS || !dead.is_empty() {
            1
        } else if elapsed == MAX_MISSED_HEARTBEATS {
            let longest = (count / PEERS_PER_PAUSED_HEARTBEAT).min(MAX_PAUSE);
            MAX_MISSED_HEARTBEATS + random % (longest - MAX_MISSED_HEARTBEATS + 1)
        } else {
            MAX_MISSED_HEARTBEATS
        };
        dead
    }

    /// Whether this consumer has a heartbeat and hasn't missed too many.
    pub(super) fn is_alive(&self, id: &str) -> bool {
        self.by_id.get(id).is_some_and(|peer| !peer.is_dead())
    }

    /// Resets a consumer's missed heartbeat count.
    pub(super) fn forget(&mut self, id: &str) {
        self.by_id.remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a service in which one consumer dies at `death`. Returns the number of reads per second
    /// before that, and how many seconds the others took to notice.
    fn run_service(consumers: usize, death: i64) -> (i64, i64) {
        let mut all = Vec::from_iter((1..consumers).map(|_| Peers::default()));
        let mut random = fastrand::Rng::with_seed(1);
        let mut reads = 0;
        for second in 1.. {
            for peers in &mut all {
                if !peers.is_read_due() {
                    continue;
                }
                reads += i64::from(second > death - 20 && second <= death);
                let heartbeats = (1..consumers).map(|id| {
                    let count = if id == 1 { second.min(death) } else { second };
                    (id.to_string(), ConsumerHeartbeat(count))
                });
                if let [(id, _), ..] = &peers.observe(heartbeats.collect(), random.u32(..))[..] {
                    assert_eq!(id, "1");
                    return (reads / 20, second - death);
                }
            }
            assert!(second < death + 60, "nobody noticed");
        }
        unreachable!()
    }

    #[test]
    fn sampling_detects_dead_peer_promptly_with_few_reads() {
        for consumers in [2, 25, 26, 100, 1000] {
            let (reads_per_second, seconds) = run_service(consumers, 40);
            assert!(
                reads_per_second < 70,
                "{consumers}: {reads_per_second} reads"
            );
            assert!((5..=6).contains(&seconds), "{consumers}: {seconds} s");
        }
    }
}
