//! Traces a datagram to where it first arrived on this host.
//!
//! Every relayed copy arrives over loopback, so the relay labels it with its original's arrival.
//! See "The relay" in `docs/protocol.md` for the format.

use std::time::Instant;

use imqueue_membership::{Origin, trim_end};

use crate::arrival::Arrival;
use crate::interfaces::Interfaces;
use crate::loopback::{LOOPBACK_GROUP, is_relayed};

use super::reader::Received;

/// Values for the optional fields, which put the label after the signature's field. Every listener
/// ignores what follows that one.
const PADDING: [&str; 3] = ["\t0", "\t", "\t"];
const REQUIRED_FIELDS: usize = 4;

/// Empty fields, which make a copy invalid to listeners that don't read labels. Core 2.x throws if
/// there are fewer than three.
const MASK: &[u8] = b"\t\t\t\t";

/// A datagram as its announcer sent it.
#[derive(Debug)]
pub(super) struct Original<'a> {
    pub(super) now: Instant,
    pub(super) bytes: &'a [u8],
    pub(super) arrival: Arrival,
    pub(super) origin: Origin,
}

impl<'a> Original<'a> {
    /// Returns `None` for a copy without a valid label, which could have come from anywhere.
    pub(super) fn of(received: &Received<'a>, interfaces: &Interfaces) -> Option<Self> {
        let Received {
            now,
            arrival,
            bytes,
            ..
        } = *received;
        let source = arrival.source;
        let is_sent_to_group = arrival.destination == Some(LOOPBACK_GROUP.into())
            && interfaces.is_over_loopback(&arrival);
        let (bytes, arrival) = match is_sent_to_group.then(|| read_label(bytes)) {
            Some(Some(original)) => original,
            Some(None) if is_relayed(source) => return None,
            _ => (bytes, arrival),
        };
        let origin = Origin {
            source,
            sender: arrival.source.ip(),
            is_broadcast: interfaces.is_broadcast(&arrival),
            is_this_host: interfaces.is_from_this_host(&arrival),
        };
        Some(Self {
            now,
            bytes,
            arrival,
            origin,
        })
    }

    /// Builds the labeled copy of a unicast. Only listeners that read the label can use a masked
    /// copy.
    pub(super) fn to_copy(&self, is_masked: bool) -> Option<Vec<u8>> {
        let bytes = trim_end(self.bytes);
        let fields = bytes.split(|byte| *byte == b'\t').count();
        let padding = PADDING.iter().skip(fields.checked_sub(REQUIRED_FIELDS)?);
        let interface = self.arrival.interface.map(|index| index.to_string());
        let label = format!(
            "{}\trelay;{};{};{};{}",
            padding.copied().collect::<String>(),
            bytes.len(),
            self.arrival.source,
            self.arrival.destination?,
            interface.unwrap_or_default(),
        );
        let mask = if is_masked { MASK } else { b"" };
        Some([mask, bytes, label.as_bytes()].concat())
    }
}

/// Returns a labeled copy's original, and how that arrived.
fn read_label(copy: &[u8]) -> Option<(&[u8], Arrival)> {
    let label = copy.rsplit(|byte| *byte == b'\t').next()?;
    let mut parts = str::from_utf8(label.strip_prefix(b"relay;")?)
        .ok()?
        .split(';');
    let length = parts.next()?.parse().ok()?;
    let arrival = Arrival {
        source: parts.next()?.parse().ok()?,
        destination: Some(parts.next()?.parse().ok()?),
        interface: parts.next()?.parse().ok(),
    };
    let copy = copy.strip_prefix(MASK).unwrap_or(copy);
    Some((copy.get(..length)?, arrival))
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use imqueue_membership::Datagram;

    use super::*;
    use crate::loopback::RELAY;

    const UP: &[u8] = b"n\ta\tup\t10.0.1.3:1\t1";

    fn arrival(source: &str, destination: IpAddr, interface: u32) -> Arrival {
        Arrival {
            source: source.parse().unwrap(),
            destination: Some(destination),
            interface: Some(interface),
        }
    }

    fn unicast() -> Arrival {
        arrival("203.0.113.9:5", [10, 0, 1, 7].into(), 2)
    }

    fn relayed() -> Arrival {
        arrival(&format!("{RELAY}:5"), LOOPBACK_GROUP.into(), 1)
    }

    fn trace(bytes: &[u8], arrival: Arrival) -> Original<'_> {
        try_trace(bytes, arrival).unwrap()
    }

    fn try_trace(bytes: &[u8], arrival: Arrival) -> Option<Original<'_>> {
        let received = Received {
            now: Instant::now(),
            arrival,
            bytes,
            is_late: false,
        };
        Original::of(&received, &Interfaces::example())
    }

    #[test]
    fn a_copy_leads_back_to_its_original() {
        let ipv6 = Arrival {
            interface: None,
            ..arrival("[fe80::1%2]:5", "fd00::7".parse().unwrap(), 2)
        };
        for text in [
            "n a down h:1",
            "n a up h:1",
            "n a up h:1 1\n\0",
            "n a up h:1 1 tls",
            "n a up h:1 1  1a2b:1:mac\n",
            "n a up h:1 1 tls 1a2b:1:mac relay;9;10.0.1.3:1;10.0.1.7;2",
        ] {
            let bytes = text.replace(' ', "\t").into_bytes();
            for (arrival, is_masked) in [(unicast(), false), (ipv6, true)] {
                let original = trace(&bytes, arrival);
                let copy = original.to_copy(is_masked).unwrap();
                let traced = trace(&copy, relayed());
                assert_eq!((traced.bytes, traced.arrival), (trim_end(&bytes), arrival));
                let source = relayed().source;
                let origin = Origin {
                    source,
                    ..original.origin
                };
                assert_eq!(traced.origin, origin);
                // This is what a listener sees if it doesn't read labels.
                let expected = Datagram::parse(&bytes).ok().filter(|_| !is_masked);
                assert_eq!(Datagram::parse(&copy).ok(), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_label_only_counts_over_loopback() {
        let inside = arrival("10.0.1.3:5", [10, 0, 1, 7].into(), 2);
        let forged = trace(UP, inside).to_copy(false).unwrap();
        let to_group = arrival("203.0.113.9:5", LOOPBACK_GROUP.into(), 2);
        for arrival in [unicast(), to_group] {
            let traced = trace(&forged, arrival);
            assert_eq!(traced.arrival, arrival);
            assert!(!traced.origin.is_trusted_with("10.0.1.3"));
        }
    }

    #[test]
    fn only_a_local_announcer_needs_no_label() {
        assert!(try_trace(UP, relayed()).is_none());

        // NAT can give a local announcer any of this host's addresses.
        for source in ["127.0.0.1:5", "10.0.1.7:5"] {
            let announced = trace(UP, arrival(source, LOOPBACK_GROUP.into(), 1));
            assert!(announced.origin.is_broadcast && announced.origin.is_this_host);
        }
    }
}
