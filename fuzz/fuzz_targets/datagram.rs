//! Parses random bytes, which must not make the parser panic. Each parsed datagram must be within the limits of
//! `docs/protocol.md`, must survive a round trip, and must be something that an announcer can send.

#![no_main]

use std::time::Duration;

use imqueue_membership::{Announcement, Datagram, DatagramKind, MAX_INTERVAL};
use libfuzzer_sys::fuzz_target;

const MAX_NAME: usize = 255;
const MAX_ID: usize = 128;
const MAX_HOST: usize = 253;

fuzz_target!(|bytes: &[u8]| {
    let Ok(datagram) = Datagram::parse(bytes) else {
        return;
    };
    check_label(&datagram.name, MAX_NAME);
    check_label(&datagram.id, MAX_ID);
    assert!((1..=MAX_HOST).contains(&datagram.host.len()));
    assert!(
        !datagram
            .host
            .contains(|char: char| char.is_control() || char.is_whitespace())
    );
    assert_ne!(datagram.port, 0);
    assert!(datagram.interval <= MAX_INTERVAL);

    // The replacement of an undecodable byte is longer than the byte. A label that has outgrown its limit in this way
    // cannot be announced.
    if datagram.name.len() <= MAX_NAME && datagram.id.len() <= MAX_ID {
        check_written(&datagram);
        check_announced(&datagram);
    }
});

/// Checks a name or an id. `limit` applies to the bytes as sent, and an undecodable byte becomes U+FFFD, which has
/// three bytes.
fn check_label(label: &str, limit: usize) {
    assert!(!label.is_empty() && !label.contains(char::is_control));
    let replaced = label.contains(char::REPLACEMENT_CHARACTER);
    assert!(label.len() <= if replaced { 3 * limit } else { limit });
}

/// A datagram must survive a round trip, except that a `down` loses its interval and transport.
fn check_written(datagram: &Datagram<'_>) {
    let mut expected = datagram.clone();
    if expected.kind == DatagramKind::Down {
        (expected.interval, expected.transport) = (Duration::ZERO, None);
    }
    let line = datagram.to_string();
    assert_eq!(Datagram::parse(line.as_bytes()), Ok(expected), "{line:?}");
}

/// An announcer must be able to send what a listener reads, and the other way round.
fn check_announced(datagram: &Datagram<'_>) {
    let announced = Announcement::new(
        &datagram.name,
        &datagram.id,
        &datagram.host,
        datagram.port,
        datagram.interval,
        datagram.transport,
    );
    if datagram.interval.is_zero() {
        assert!(announced.is_err(), "the interval is zero");
        return;
    }
    let announced = announced.expect("what is read can be announced");
    let written = datagram.to_string();
    assert_eq!(announced.datagram(datagram.kind), written.as_bytes());
    for kind in [DatagramKind::Down, DatagramKind::Up] {
        assert_eq!(
            Datagram::parse(announced.datagram(kind)).map(|read| read.kind),
            Ok(kind)
        );
    }
}
