//! The datagrams that announce a broker.

use std::time::Duration;

use crate::error::AnnouncementError;
use crate::keys::Keys;
use crate::wire::{self, Datagram, DatagramKind, MAX_INTERVAL, Transport};

/// The `up` and the `down` datagram of one broker, validated and ready to send.
///
/// A listener's [`Datagram::parse`] gets back the values that were announced. Only an IPv6 address may differ: the
/// address is converted to its canonical form.
///
/// ```
/// use imqueue_membership::{Announcement, Transport};
/// use std::time::Duration;
///
/// let second = Duration::from_secs(1);
/// let plain = Some(Transport::Plain);
/// let announcement = Announcement::new("imq-broker", "id-1", "fd00::1", 6379, second, plain)?;
///
/// assert_eq!(announcement.up(), b"imq-broker\tid-1\tup\t[fd00::1]:6379\t1\tplain");
/// assert_eq!(announcement.down(), b"imq-broker\tid-1\tdown\t[fd00::1]:6379");
/// # Ok::<(), imqueue_membership::AnnouncementError>(())
/// ```
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Announcement {
    interval: Duration,
    transport: Option<Transport>,
    up: Box<[u8]>,
    down: Box<[u8]>,
}

impl Announcement {
    /// Composes the datagrams of the broker `id` at `host` (IPv6 without brackets) and `port`.
    ///
    /// `interval` is the time between two heartbeats, more than zero and at most one day. Listeners remove a broker
    /// that is silent for this interval plus [`FleetConfig::alive_check`](crate::FleetConfig::alive_check).
    ///
    /// # Errors
    ///
    /// Names the first argument that a listener would not accept.
    pub fn new(
        name: &str,
        id: &str,
        host: &str,
        port: u16,
        interval: Duration,
        transport: Option<Transport>,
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
                transport,
            };
            datagram.to_string().into_bytes().into_boxed_slice()
        };
        Ok(Self {
            interval,
            transport,
            up: compose(DatagramKind::Up),
            down: compose(DatagramKind::Down),
        })
    }

    /// The datagram of either kind, as bytes to send.
    pub fn datagram(&self, kind: DatagramKind) -> &[u8] {
        match kind {
            DatagramKind::Down => &self.down,
            DatagramKind::Up => &self.up,
        }
    }

    /// The heartbeat.
    pub fn up(&self) -> &[u8] {
        self.datagram(DatagramKind::Up)
    }

    /// The datagram that says that the broker leaves.
    pub fn down(&self) -> &[u8] {
        self.datagram(DatagramKind::Down)
    }

    /// The datagram of either kind, signed with the first of `keys` at `time`, in ms since 1970.
    pub fn signed(&self, kind: DatagramKind, keys: &Keys, time: u64) -> Vec<u8> {
        let mut bytes = self.datagram(kind).to_vec();
        // The signature must be the seventh field, so fill in the missing fields before the signature.
        match (kind, self.transport) {
            (DatagramKind::Down, None) => bytes.extend(b"\t0\t"),
            (DatagramKind::Down, Some(transport)) => {
                bytes.extend(b"\t0\t");
                bytes.extend(transport.as_str().as_bytes());
            }
            (DatagramKind::Up, None) => bytes.push(b'\t'),
            (DatagramKind::Up, Some(_)) => {}
        }
        keys.sign(&mut bytes, time);
        bytes
    }

    /// How often the heartbeat is to be sent.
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
    fn what_a_listener_would_not_read_is_refused() {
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
    fn an_ipv6_address_is_announced_in_its_usual_form() {
        let announced = announce("imq", "id", "FD00:0::1", 1, MAX_INTERVAL).unwrap();
        assert_eq!(announced.down(), b"imq\tid\tdown\t[fd00::1]:1");
        let announced = announce("imq", "id", "::ffff:10.0.0.1", 1, MAX_INTERVAL).unwrap();
        assert_eq!(announced.down(), b"imq\tid\tdown\t10.0.0.1:1");
    }

    #[test]
    fn the_longest_values_are_accepted() {
        let long = "n".repeat(255);
        let announced = announce(&long, &long[..128], &long[..253], u16::MAX, MAX_INTERVAL);
        assert!(announced.is_ok());
    }

    #[test]
    fn errors_say_what_to_mend() {
        let error = announce("imq", "id", "0.0.0.0", 1, MAX_INTERVAL).unwrap_err();
        assert!(error.to_string().contains("not 0.0.0.0"), "{error}");
        let error = announce("imq", "id", "redis", 1, Duration::ZERO).unwrap_err();
        assert_eq!(
            error.to_string(),
            "interval 0ns must be more than zero and at most one day"
        );
    }
}
