//! Reads random bytes. They must not make the reader panic. What it reads must be within the limits of
//! `docs/protocol.md`, must be the same when it is written and read again, and can be announced.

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

    // Undecodable bytes become longer. A label that is now above its limit cannot be announced.
    if datagram.name.len() <= MAX_NAME && datagram.id.len() <= MAX_ID {
        check_written(&datagram);
        check_announced(&datagram);
    }
});

/// The limit is for the bytes as sent. Each undecodable one becomes U+FFFD, which has three.
fn check_label(label: &str, limit: usize) {
    assert!(!label.is_empty() && !label.contains(char::is_control));
    let replaced = label.contains(char::REPLACEMENT_CHARACTER);
    assert!(label.len() <= if replaced { 3 * limit } else { limit });
}

/// Written and read again, it must be the same. But a `down` has no interval and no transport.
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
