//! Tests rules 13 and 14, which depend on where an announcement came from.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use imqueue_membership::{
    Announcement, DatagramKind, Fleet, FleetConfig, IgnoreReason, Keys, Origin, Outcome, Signatures,
};

const UNTRUSTED: Outcome = Outcome::Ignored(IgnoreReason::Untrusted);
const LOOPBACK: Outcome = Outcome::Ignored(IgnoreReason::Loopback);

/// The wall-clock time in every test, in Unix milliseconds.
const NOW: u64 = 1_800_000_000_000;

const INSIDE: &str = "10.0.0.9";
const OUTSIDE: &str = "203.0.113.9";

fn keys() -> Keys {
    Keys::parse("the key of this fleet").0
}

fn fleet(signatures: Signatures) -> Fleet {
    let mut fleet = Fleet::new(FleetConfig {
        signatures,
        names: vec!["imq".into()],
        ..FleetConfig::default()
    });
    fleet.set_keys(Instant::now(), keys());
    fleet.set_unix_millis(Instant::now(), NOW);
    fleet
}

fn broker(host: &str) -> Announcement {
    Announcement::new("imq", "id", host, 1, Duration::from_secs(1), None).expect("it is valid")
}

fn unicast(sender: &str) -> Origin {
    SocketAddr::new(sender.parse::<IpAddr>().expect("it is an address"), 1).into()
}

fn broadcast(sender: &str) -> Origin {
    Origin {
        is_broadcast: true,
        ..unicast(sender)
    }
}

fn receive(fleet: &mut Fleet, bytes: &[u8], origin: Origin) -> Outcome {
    fleet.handle_datagram(Instant::now(), bytes, origin, &mut Vec::new())
}

#[test]
fn an_unsigned_announcement_must_be_a_broadcast_or_entirely_private() {
    for (origin, host, expected) in [
        (unicast(OUTSIDE), OUTSIDE, UNTRUSTED),
        (unicast(OUTSIDE), INSIDE, UNTRUSTED),
        (unicast(INSIDE), OUTSIDE, UNTRUSTED),
        (unicast(INSIDE), "redis.example.com", UNTRUSTED),
        (unicast("2001:db8::9"), "fd00::9", UNTRUSTED),
        (unicast(INSIDE), INSIDE, Outcome::Changed),
        (
            unicast("100.64.0.9"),
            "a.svc.cluster.local",
            Outcome::Changed,
        ),
        (broadcast(OUTSIDE), OUTSIDE, Outcome::Changed),
    ] {
        let outcome = |signatures| receive(&mut fleet(signatures), broker(host).up(), origin);
        assert_eq!(outcome(Signatures::NoKeys), expected, "{origin:?} {host}");
        assert_eq!(outcome(Signatures::Warn), expected, "{origin:?} {host}");
        assert_eq!(outcome(Signatures::Off), Outcome::Changed);
    }
}

#[test]
fn a_verified_announcement_counts_from_anywhere() {
    let up = broker(OUTSIDE).signed(DatagramKind::Up, &keys(), NOW);
    for signatures in [Signatures::Warn, Signatures::Require] {
        let mut fleet = fleet(signatures);
        assert_eq!(receive(&mut fleet, &up, unicast(OUTSIDE)), Outcome::Changed);
        assert_eq!(
            receive(&mut fleet, &up, unicast(OUTSIDE)),
            Outcome::Repeated
        );
    }
    let outcome = receive(&mut fleet(Signatures::NoKeys), &up, unicast(OUTSIDE));
    assert_eq!(outcome, UNTRUSTED);
}

#[test]
fn an_outsider_cannot_renew_remove_or_replace_a_broker() {
    let (mut fleet, broker) = (fleet(Signatures::NoKeys), broker(INSIDE));
    receive(&mut fleet, broker.up(), unicast(INSIDE));
    let deadline = fleet.poll_timeout();
    let restart = b"imq\tother\tup\t10.0.0.9:1\t1";
    for forged in [broker.up(), broker.down(), restart] {
        assert_eq!(receive(&mut fleet, forged, unicast(OUTSIDE)), UNTRUSTED);
    }
    let renamed = b"other\tid\tup\t10.0.0.9:1\t1";
    let outcome = receive(&mut fleet, renamed, unicast(OUTSIDE));
    assert_eq!(outcome, Outcome::Ignored(IgnoreReason::Name));
    assert_eq!(fleet.poll_timeout(), deadline);
    assert_eq!(
        fleet.counters().ignored[IgnoreReason::Untrusted as usize],
        3
    );

    let outcome = receive(&mut fleet, broker.up(), unicast(INSIDE));
    assert_eq!(outcome, Outcome::Repeated);
}

#[test]
fn only_this_host_can_announce_a_loopback_broker() {
    let this_host = Origin {
        is_this_host: true,
        ..broadcast("10.0.0.7")
    };
    for signatures in [Signatures::NoKeys, Signatures::Off, Signatures::Require] {
        for host in ["127.0.0.1", "::1", "localhost"] {
            let up = |time| broker(host).signed(DatagramKind::Up, &keys(), time);
            let mut fleet = fleet(signatures);
            // The other host's later signature doesn't turn ours into a replay.
            assert_eq!(
                receive(&mut fleet, &up(NOW + 1), broadcast(INSIDE)),
                LOOPBACK
            );
            assert_eq!(receive(&mut fleet, &up(NOW), this_host), Outcome::Changed);
            assert_eq!(receive(&mut fleet, &up(NOW), broadcast(INSIDE)), LOOPBACK);
        }
    }
}
