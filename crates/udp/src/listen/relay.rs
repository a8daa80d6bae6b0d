//! Relays unicasts to other processes on this host.
//!
//! The OS delivers a broadcast to every socket on a port, but a unicast to only one. Whichever
//! process receives it forwards a labeled copy (see `original.rs`) to the loopback multicast group.
//! Multicasts aren't relayed, so this can't loop.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use imqueue_common::Level;
use imqueue_membership::{Datagram, IgnoreReason, Outcome};

use crate::arrival::Arrival;
use crate::loopback::{self, LOOPBACK_GROUP, RELAY};
use crate::{LogCode, LogRecord};

use super::echoes::EchoWatch;
use super::original::Original;
use super::reader::ReadSummary;

/// The largest payload of a UDP datagram over IPv4.
const MAX_COPY: usize = 65_507;

/// The facts that determine whether a datagram is relayed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// Whether another process is listening on the port.
    pub(super) has_neighbors: bool,
    /// Whether it was sent to one of this host's addresses, in which case no other process received
    /// it.
    pub(super) is_unicast: bool,
    /// Whether it may have been sitting in the socket for over a second. Other processes may have
    /// seen newer announcements by now, and a stale copy could make them add a broker that left or
    /// remove one that came back.
    pub(super) is_late: bool,
    /// `None` if the datagram isn't an announcement.
    pub(super) class: Option<Class>,
}

/// An announcement's rate-limiting class. Each has its own limit, so flooding one can't starve the
/// others.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Class {
    /// Isn't trusted here, but other processes may have the right key or trust everyone.
    Unauthenticated,
    /// Had no effect here, but may matter to other processes.
    Other,
    /// Changed the fleet.
    Change,
    /// A known broker's heartbeat. These don't need a limit, because the fleet's size is capped.
    Heartbeat,
}

impl Class {
    /// Classifies a datagram by its fleet `outcome`, which is `None` if the `address` option
    /// excluded it. Returns `None` if it isn't an announcement.
    pub(super) fn of(outcome: Option<Outcome>) -> Option<Self> {
        match outcome {
            Some(Outcome::Changed) => Some(Self::Change),
            Some(Outcome::Refreshed | Outcome::Repeated) => Some(Self::Heartbeat),
            Some(Outcome::Unauthenticated | Outcome::Ignored(IgnoreReason::Untrusted)) => {
                Some(Self::Unauthenticated)
            }
            Some(Outcome::Ignored(_)) | None => Some(Self::Other),
            Some(Outcome::Rejected(_)) => None,
        }
    }
}

/// Returns the datagram's class if it should be relayed.
fn decide(conditions: Conditions) -> Option<Class> {
    let Conditions {
        has_neighbors,
        is_unicast,
        is_late,
        class,
    } = conditions;
    class.filter(|_| has_neighbors && is_unicast && !is_late)
}

/// Relays datagrams from a dedicated socket.
#[derive(Debug, Default)]
pub(super) struct Relay {
    sender: Option<(UdpSocket, SocketAddr)>,
    limits: RateLimiter,
    echoes: EchoWatch,
}

impl Relay {
    /// Whether a datagram from `source` is an echo of one we relayed.
    pub(super) fn is_own(&self, source: SocketAddr) -> bool {
        matches!(&self.sender, Some((_, address)) if *address == source)
    }

    /// Checks whether a datagram shows that copies are getting through.
    pub(super) fn observe(&mut self, arrival: Arrival) {
        let Some((_, own)) = &self.sender else {
            return;
        };
        // NAT can rewrite a copy's source, so anything that's sent to the group counts, unless it's
        // from a local announcer. Those use 127.0.0.1, which may be all that a firewall allows.
        let source = arrival.source;
        let is_announcer = source.ip() == Ipv4Addr::LOCALHOST && source.port() != own.port();
        if arrival.destination == Some(LOOPBACK_GROUP.into()) && !is_announcer {
            self.echoes.received();
        }
    }

    /// Returns an error if our copies keep failing to come back. Call this after every read.
    pub(super) fn finish_reading(&mut self, summary: ReadSummary) -> Option<io::Error> {
        // Only Linux reports a socket's drops. Elsewhere, a flood would look like a firewall.
        let is_blocked = cfg!(target_os = "linux") && self.echoes.finish_reading(summary);
        is_blocked.then(|| io::Error::other("the copies are sent but never arrive"))
    }

    /// Relays a datagram to every process on `port`, if that's needed and within the rate limits.
    /// Returns the result of the send, or `None` if it was skipped.
    pub(super) fn handle(
        &mut self,
        conditions: Conditions,
        original: &Original<'_>,
        port: u16,
    ) -> Option<io::Result<()>> {
        let class = decide(conditions)?;
        let datagram = Datagram::parse(original.bytes).ok()?;
        let is_trusted = class >= Class::Change || original.origin.is_trusted_with(&datagram.host);
        let path = Path {
            is_trusted: is_trusted && class != Class::Unauthenticated,
            destination: original.arrival.destination,
        };
        if !self.limits.admit(original.now, class, path, &datagram) {
            return None;
        }
        // Core's manager trusts everyone, but only listens on IPv4. Its firewall may not cover IPv6,
        // so it must not get an outsider's datagram from there.
        let copy = original.to_copy(!is_trusted && original.arrival.source.is_ipv6())?;
        (copy.len() <= MAX_COPY).then(|| self.send(&copy, port))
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
        socket.send_to(datagram, (LOOPBACK_GROUP, port))?;
        self.echoes.sent();
        Ok(())
    }
}

/// Builds the `relayFailed` warning.
pub(super) fn relay_failed(port: u16, error: &io::Error) -> LogRecord {
    let text = format!(
        "cannot relay an announcement to other processes on this host via \
         {LOOPBACK_GROUP}:{port}: {error}. Those processes may miss brokers. If this host has a \
         firewall, allow {port}/udp on the loopback interface, and not just from 127.0.0.1"
    );
    LogRecord::throttled(Level::Warn, LogCode::RelayFailed, text)
}

/// What sets a datagram apart from a repeat of the same announcement, since other processes may
/// accept just one of the two.
#[derive(Clone, Copy, Debug, Hash)]
struct Path {
    /// Keeps a forgery from making the broker's real announcement look like a duplicate.
    is_trusted: bool,
    /// Which of this host's addresses it was sent to.
    destination: Option<IpAddr>,
}

/// Limits how much we relay. Sending is much slower than reading, so a flood could otherwise keep
/// the thread from reading.
#[derive(Debug, Default)]
struct RateLimiter {
    /// When each datagram was last admitted, by a hash of its path, kind, ID and endpoint. The
    /// hasher is randomly keyed so that attackers can't craft collisions.
    admitted: HashMap<u64, Instant>,
    hasher: RandomState,
    /// The start of the current one-second window, which `counts` covers for each class.
    window_start: Option<Instant>,
    counts: [usize; 4],
}

impl RateLimiter {
    /// Repeats of the same path, kind, ID and endpoint are dropped within this window.
    const DEDUP_WINDOW: Duration = Duration::from_millis(100);

    /// The limit for each class, except heartbeats.
    const MAX_PER_SECOND: usize = 5000;

    fn admit(&mut self, now: Instant, class: Class, path: Path, datagram: &Datagram<'_>) -> bool {
        let Datagram {
            kind,
            id,
            host,
            port,
            ..
        } = datagram;
        let is_recent =
            |admitted_at: Instant| now.saturating_duration_since(admitted_at) < Self::DEDUP_WINDOW;
        if self
            .window_start
            .is_none_or(|began_at| now.saturating_duration_since(began_at).as_secs() > 0)
        {
            self.admitted
                .retain(|_, admitted_at| is_recent(*admitted_at));
            (self.window_start, self.counts) = (Some(now), [0; 4]);
        }
        let key = self.hasher.hash_one((path, kind, id, host, port));
        if self
            .admitted
            .get(&key)
            .is_some_and(|admitted_at| is_recent(*admitted_at))
        {
            return false;
        }
        let count = &mut self.counts[class as usize];
        if class != Class::Heartbeat && *count == Self::MAX_PER_SECOND {
            return false;
        }
        *count += 1;
        self.admitted.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use imqueue_membership::ParseError;

    use super::*;

    #[test]
    fn relays_only_fresh_unicast_announcements_to_neighbors() {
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

    /// Counts how many of these datagrams are admitted.
    fn admitted(
        limits: &mut RateLimiter,
        at: Instant,
        class: Class,
        datagrams: &[String],
    ) -> usize {
        let path = Path {
            is_trusted: class != Class::Unauthenticated,
            destination: None,
        };
        let datagrams = datagrams
            .iter()
            .map(|text| Datagram::parse(text.as_bytes()).unwrap());
        datagrams
            .filter(|datagram| limits.admit(at, class, path, datagram))
            .count()
    }

    fn ups(count: usize) -> Vec<String> {
        let up = |number| format!("imq\t{number}\tup\tbroker-{number}:1\t1");
        (0..count).map(up).collect()
    }

    #[test]
    fn floods_do_not_starve_heartbeats() {
        let (mut limits, now) = (RateLimiter::default(), Instant::now());
        for class in [Class::Change, Class::Other, Class::Unauthenticated] {
            let flood = ups(20_000);
            assert_eq!(
                admitted(&mut limits, now, class, &flood),
                RateLimiter::MAX_PER_SECOND
            );
        }
        let heartbeats = &ups(30_000)[20_000..];
        assert_eq!(
            admitted(&mut limits, now, Class::Heartbeat, heartbeats),
            10_000
        );
        // Old entries are evicted.
        let later = now + Duration::from_secs(1);
        assert_eq!(admitted(&mut limits, later, Class::Other, &ups(1)), 1);
        assert_eq!(limits.admitted.len(), 1);
    }

    #[test]
    fn varying_other_fields_does_not_bypass_deduplication() {
        let (mut limits, now) = (RateLimiter::default(), Instant::now());
        let varied: Vec<_> = (0..100)
            .map(|number| format!("imq\ta\tup\th:1\t1\tplain\t{number}"))
            .collect();
        let at = |millis| now + Duration::from_millis(millis);
        assert_eq!(admitted(&mut limits, at(0), Class::Heartbeat, &varied), 1);
        assert_eq!(admitted(&mut limits, at(99), Class::Heartbeat, &varied), 0);
        assert_eq!(admitted(&mut limits, at(100), Class::Heartbeat, &varied), 1);
        // A `down` isn't a duplicate of the `up`.
        let down = ["imq\ta\tdown\th:1".to_owned()];
        assert_eq!(admitted(&mut limits, at(100), Class::Change, &down), 1);
    }
}
