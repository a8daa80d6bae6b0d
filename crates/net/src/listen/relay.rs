//! Copies unicasts to the other processes of this host.
//!
//! The system gives a broadcast to every socket on a port, but a unicast to only one of them. The process
//! that receives the unicast sends a copy to the loopback group, which all processes hear. The copy is a
//! multicast, so nobody copies it again.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use imqueue_membership::{Datagram, Outcome};

use crate::loopback::{self, LOOPBACK_GROUP, RELAY};

/// What decides whether a datagram is relayed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// Another process listens on the port.
    pub(super) has_neighbors: bool,
    /// It was sent to an address of this host. Other processes do not hear it.
    pub(super) is_unicast: bool,
    /// It may have waited here for over a second. Other processes may know newer announcements already. An
    /// old one would make them add a broker that has left, or remove one that is back.
    pub(super) is_late: bool,
    /// `None` if it is not an announcement.
    pub(super) class: Option<Class>,
}

/// Each class has its own limit, so that a flood of one class leaves room for the others.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Class {
    /// It is not trusted here. Other processes may have its key.
    Unauthenticated,
    /// It changes nothing here, but perhaps in other processes.
    Other,
    /// It changes the fleet.
    Change,
    /// It is from a broker that is known here. This class needs no limit, since the fleet has one.
    Heartbeat,
}

impl Class {
    /// The class of a datagram, by what a fleet did with it. `outcome` is `None` if the datagram came from a
    /// network that the option `address` excludes. Returns `None` if it is not an announcement.
    pub(super) fn of(outcome: Option<Outcome>) -> Option<Self> {
        match outcome {
            Some(Outcome::Changed) => Some(Self::Change),
            Some(Outcome::Refreshed | Outcome::Repeated) => Some(Self::Heartbeat),
            Some(Outcome::Unauthenticated) => Some(Self::Unauthenticated),
            Some(Outcome::Ignored(_)) | None => Some(Self::Other),
            Some(Outcome::Rejected(_)) => None,
        }
    }
}

/// The class to relay a datagram in. `None`: do not relay it.
fn decide(conditions: Conditions) -> Option<Class> {
    let Conditions {
        has_neighbors,
        is_unicast,
        is_late,
        class,
    } = conditions;
    class.filter(|_| has_neighbors && is_unicast && !is_late)
}

/// Sends copies from a socket of its own.
#[derive(Debug, Default)]
pub(super) struct Relay {
    sender: Option<(UdpSocket, SocketAddr)>,
    limits: RateLimiter,
}

impl Relay {
    /// Whether a datagram from `source` is a copy that this relay sent.
    pub(super) fn is_own(&self, source: SocketAddr) -> bool {
        matches!(&self.sender, Some((_, address)) if *address == source)
    }

    /// Sends a copy of a datagram to all processes on `port`, if that is needed and the limits allow it.
    /// Returns `None` if it sent none.
    pub(super) fn handle(
        &mut self,
        now: Instant,
        conditions: Conditions,
        datagram: &[u8],
        port: u16,
    ) -> Option<io::Result<()>> {
        let class = decide(conditions)?;
        self.limits
            .admit(now, class, datagram)
            .then(|| self.send(datagram, port))
    }

    fn send(&mut self, datagram: &[u8], port: u16) -> io::Result<()> {
        let (socket, _) = match &mut self.sender {
            Some(sender) => sender,
            None => {
                let socket = loopback::sender(RELAY);
                let socket = socket.or_else(|_| loopback::sender(Ipv4Addr::LOCALHOST))?;
                let address = socket.local_addr()?;
                self.sender.insert((socket, address))
            }
        };
        let sent = socket.send_to(datagram, (LOOPBACK_GROUP, port));
        sent.map(|_| ())
    }
}

/// Sending takes much more time than reading. Without limits, a flood would keep the thread from reading.
#[derive(Debug, Default)]
struct RateLimiter {
    /// When the last datagram of the same kind, id and endpoint passed, by their hash. The hash has a
    /// random key, so that nobody can find two datagrams with the same hash.
    passed: HashMap<u64, Instant>,
    hasher: RandomState,
    /// When the current second began, and how many datagrams of each class have passed in it.
    second: Option<Instant>,
    counts: [usize; 4],
}

impl RateLimiter {
    /// An `up` or `down` of the same id and endpoint passes at most once in this time.
    const DEDUP_WINDOW: Duration = Duration::from_millis(100);

    /// How many of each class may pass in a second, except heartbeats.
    const MAX_PER_SECOND: usize = 5000;

    fn admit(&mut self, now: Instant, class: Class, datagram: &[u8]) -> bool {
        let Ok(Datagram {
            kind,
            id,
            host,
            port,
            ..
        }) = Datagram::parse(datagram)
        else {
            return false;
        };
        let is_recent = |at: Instant| now.saturating_duration_since(at) < Self::DEDUP_WINDOW;
        if self
            .second
            .is_none_or(|at| now.saturating_duration_since(at).as_secs() > 0)
        {
            self.passed.retain(|_, at| is_recent(*at));
            (self.second, self.counts) = (Some(now), [0; 4]);
        }
        // A datagram that is not trusted must not keep a trusted one from passing.
        let is_trusted = class != Class::Unauthenticated;
        let key = self.hasher.hash_one((is_trusted, kind, id, host, port));
        if self.passed.get(&key).is_some_and(|at| is_recent(*at)) {
            return false;
        }
        let count = &mut self.counts[class as usize];
        if class != Class::Heartbeat && *count == Self::MAX_PER_SECOND {
            return false;
        }
        *count += 1;
        self.passed.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use imqueue_membership::{IgnoreReason, ParseError};

    use super::*;

    #[test]
    fn decides_what_is_relayed() {
        let usual = Conditions {
            has_neighbors: true,
            is_unicast: true,
            is_late: false,
            class: None,
        };
        let alone = Conditions {
            has_neighbors: false,
            ..usual
        };
        let broadcast = Conditions {
            is_unicast: false,
            ..usual
        };
        let late = Conditions {
            is_late: true,
            ..usual
        };
        let ignored = Outcome::Ignored(IgnoreReason::Name);
        let rejected = Outcome::Rejected(ParseError::Fields);
        for (conditions, outcome, expected) in [
            (usual, Some(Outcome::Refreshed), Some(Class::Heartbeat)),
            (usual, Some(Outcome::Repeated), Some(Class::Heartbeat)),
            (usual, Some(Outcome::Changed), Some(Class::Change)),
            (usual, Some(ignored), Some(Class::Other)),
            (
                usual,
                Some(Outcome::Unauthenticated),
                Some(Class::Unauthenticated),
            ),
            (usual, None, Some(Class::Other)),
            (usual, Some(rejected), None),
            (alone, Some(Outcome::Refreshed), None),
            (broadcast, Some(Outcome::Refreshed), None),
            (late, Some(Outcome::Refreshed), None),
        ] {
            let class = Class::of(outcome);
            let conditions = Conditions {
                class,
                ..conditions
            };
            assert_eq!(decide(conditions), expected, "{outcome:?} {conditions:?}");
        }
    }

    /// How many of these datagrams pass.
    fn passed(limits: &mut RateLimiter, at: Instant, class: Class, datagrams: &[String]) -> usize {
        let datagrams = datagrams.iter().map(String::as_bytes);
        datagrams.filter(|it| limits.admit(at, class, it)).count()
    }

    fn ups(count: usize) -> Vec<String> {
        let up = |number| format!("imq\t{number}\tup\tbroker-{number}:1\t1");
        (0..count).map(up).collect()
    }

    #[test]
    fn a_flood_leaves_room_for_heartbeats() {
        let (mut limits, now) = (RateLimiter::default(), Instant::now());
        for class in [Class::Change, Class::Other, Class::Unauthenticated] {
            let flood = ups(20_000);
            assert_eq!(
                passed(&mut limits, now, class, &flood),
                RateLimiter::MAX_PER_SECOND
            );
        }
        let heartbeats = &ups(30_000)[20_000..];
        assert_eq!(
            passed(&mut limits, now, Class::Heartbeat, heartbeats),
            10_000
        );
        // Old entries are forgotten.
        let later = now + Duration::from_secs(1);
        assert_eq!(passed(&mut limits, later, Class::Other, &ups(1)), 1);
        assert_eq!(limits.passed.len(), 1);
    }

    #[test]
    fn a_broker_cannot_pass_more_often_by_varying_other_fields() {
        let (mut limits, now) = (RateLimiter::default(), Instant::now());
        let varied: Vec<_> = (0..100)
            .map(|number| format!("imq\ta\tup\th:1\t1\tplain\t{number}"))
            .collect();
        let at = |ms| now + Duration::from_millis(ms);
        assert_eq!(passed(&mut limits, at(0), Class::Heartbeat, &varied), 1);
        assert_eq!(passed(&mut limits, at(99), Class::Heartbeat, &varied), 0);
        assert_eq!(passed(&mut limits, at(100), Class::Heartbeat, &varied), 1);
        // A `down` does not repeat the `up`.
        let down = ["imq\ta\tdown\th:1".to_owned()];
        assert_eq!(passed(&mut limits, at(100), Class::Change, &down), 1);
    }
}
