//! The datagrams that announce a broker.

use std::time::Duration;

use crate::error::AnnouncementError;
use crate::keys::Keys;
use crate::trust::is_loopback_host;
use crate::wire::{self, Datagram, DatagramKind, MAX_INTERVAL, Scheme};

/// A broker's `up` and `down` datagrams, validated and ready to send.
///
/// [`Datagram::parse`] returns the same values that were announced, except that IPv6 addresses are
/// normalized.
///
/// ```
/// use imqueue_membership::{Announcement, Scheme};
/// use std::time::Duration;
///
/// let second = Duration::from_secs(1);
/// let plain = Some(Scheme::Plain);
/// let announcement = Announcement::new("imq-broker", "id-1", "fd00::1", 6379, second, plain)?;
///
/// assert_eq!(announcement.up(), b"imq-broker\tid-1\tup\t[fd00::1]:6379\t1\tplain");
/// assert_eq!(announcement.down(), b"imq-broker\tid-1\tdown\t[fd00::1]:6379");
/// # Ok::<(), imqueue_membership::AnnouncementError>(())
/// ```
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Announcement {
    is_loopback: bool,
    interval: Duration,
    scheme: Option<Scheme>,
    up: Box<[u8]>,
    down: Box<[u8]>,
}

impl Announcement {
    /// Builds the datagrams for broker `id` at `host` and `port`. Pass IPv6 hosts without brackets.
    ///
    /// `interval` is the time between heartbeats, and must be positive and at most one day.
    /// Listeners remove a broker that stays silent for `interval` plus
    /// [`FleetConfig::alive_check`](crate::FleetConfig::alive_check).
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid argument.
    pub fn new(
        name: &str,
        id: &str,
        host: &str,
        port: u16,
        interval: Duration,
        scheme: Option<Scheme>,
    ) -> Result<Self, AnnouncementError> {
        if !wire::is_label(name, wire::MAX_NAME) {
            return Err(AnnouncementError::Name);
        }
        if !wire::is_label(id, wire::MAX_ID) {
            return Err(AnnouncementError::Id);
        }
        let Some(host) = wire::host::parse(host) else {
            return Err(AnnouncementError::Host);
        };
        if port == 0 {
            return Err(AnnouncementError::Port);
        }
        if interval.is_zero() || interval > MAX_INTERVAL {
            return Err(AnnouncementError::Interval(interval));
        }
        let compose = |kind| {
            let datagram = Datagram {
                name: name.into(),
                id: id.into(),
                kind,
                host: host.as_ref().into(),
                port,
                interval,
                scheme,
            };
            datagram.to_string().into_bytes().into_boxed_slice()
        };
        Ok(Self {
            is_loopback: is_loopback_host(&host),
            interval,
            scheme,
            up: compose(DatagramKind::Up),
            down: compose(DatagramKind::Down),
        })
    }

    /// Returns the unsigned datagram of the given kind.
    pub fn datagram(&self, kind: DatagramKind) -> &[u8] {
        match kind {
            DatagramKind::Down => &self.down,
            DatagramKind::Up => &self.up,
        }
    }

    /// Returns the unsigned `up` datagram, which serves as the heartbeat.
    pub fn up(&self) -> &[u8] {
        self.datagram(DatagramKind::Up)
    }

    /// Returns the unsigned `down` datagram, which announces that the broker is leaving.
    pub fn down(&self) -> &[u8] {
        self.datagram(DatagramKind::Down)
    }

    /// Returns a datagram signed with the first key in `keys`. `time` is in Unix milliseconds.
    pub fn signed(&self, kind: DatagramKind, keys: &Keys, time: u64) -> Vec<u8> {
        let mut bytes = self.datagram(kind).to_vec();
        // The signature must be the seventh field, so pad the datagram to six first.
        match (kind, self.scheme) {
            (DatagramKind::Down, None) => bytes.extend(b"\t0\t"),
            (DatagramKind::Down, Some(scheme)) => {
                bytes.extend(b"\t0\t");
                bytes.extend(scheme.as_str().as_bytes());
            }
            (DatagramKind::Up, None) => bytes.push(b'\t'),
            (DatagramKind::Up, Some(_)) => {}
        }
        keys.sign(&mut bytes, time);
        bytes
    }

    /// Whether the broker's address only reaches it from its own host.
    pub fn is_loopback(&self) -> bool {
        self.is_loopback
    }

    /// Returns the time between heartbeats.
    pub fn interval(&self) -> Duration {
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announce(
        name: &str,
        id: &str,
        host: &str,
        port: u16,
        interval: Duration,
    ) -> Result<Announcement, AnnouncementError> {
        Announcement::new(name, id, host, port, interval, None)
    }

    #[test]
    fn rejects_values_that_listeners_would_not_accept() {
        use AnnouncementError::{Host, Id, Interval, Name, Port};
        const SECOND: Duration = Duration::from_secs(1);
        let long = "n".repeat(256);

        for name in ["", "a\tb", "a\nb", &long] {
            assert_eq!(announce(name, "id", "redis", 1, SECOND), Err(Name));
        }
        for id in ["", "a\tb", "\u{1b}", &long[..129]] {
            assert_eq!(announce("imq", id, "redis", 1, SECOND), Err(Id));
        }
        for host in [
            "",
            "0.0.0.0",
            "[fd00::1]",
            "::",
            "red is",
            "redis:1",
            "a\tb",
            &long[..254],
        ] {
            assert_eq!(announce("imq", "id", host, 1, SECOND), Err(Host));
        }
        assert_eq!(announce("imq", "id", "redis", 0, SECOND), Err(Port));
        for interval in [
            Duration::ZERO,
            MAX_INTERVAL + Duration::from_nanos(1),
            Duration::MAX,
        ] {
            assert_eq!(
                announce("imq", "id", "redis", 1, interval),
                Err(Interval(interval))
            );
        }
    }

    #[test]
    fn normalizes_ipv6_addresses() {
        let announced = announce("imq", "id", "FD00:0::1", 1, MAX_INTERVAL).unwrap();
        assert_eq!(announced.down(), b"imq\tid\tdown\t[fd00::1]:1");
        let announced = announce("imq", "id", "::ffff:10.0.0.1", 1, MAX_INTERVAL).unwrap();
        assert_eq!(announced.down(), b"imq\tid\tdown\t10.0.0.1:1");
    }

    #[test]
    fn accepts_values_at_their_limits() {
        let long = "n".repeat(255);
        let announced = announce(&long, &long[..128], &long[..253], u16::MAX, MAX_INTERVAL);
        assert!(announced.is_ok());
    }

    #[test]
    fn errors_explain_what_to_fix() {
        let error = announce("imq", "id", "0.0.0.0", 1, MAX_INTERVAL).unwrap_err();
        assert!(error.to_string().contains("not 0.0.0.0"), "{error}");
        let error = announce("imq", "id", "redis", 1, Duration::ZERO).unwrap_err();
        assert_eq!(
            error.to_string(),
            "interval 0ns must be more than zero and at most one day"
        );
    }
}
