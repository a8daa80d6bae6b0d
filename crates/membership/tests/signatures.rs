//! Tests signature verification and replay protection.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use imqueue_membership::{
    Announcement, AuthError, DatagramKind, Event, Fleet, FleetConfig, IgnoreReason, Keys, Outcome,
    Scheme, Signatures,
};
use serde::Deserialize;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;

/// Each test's start time, in Unix milliseconds.
const START: u64 = 1_800_000_000_000;

const SOURCE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 49_152);

const OLD: &str = "the old key of this fleet";
const NEW: &str = "the new key of this fleet";

fn keys(list: &[&str]) -> Keys {
    Keys::parse(&list.join("\n")).0
}

/// Builds a signed datagram for broker `id` at `host:1`, with a one-second interval.
fn announce(id: &str, kind: DatagramKind, key: &str, time: u64) -> Vec<u8> {
    let second = Duration::from_secs(1);
    let announcement = Announcement::new("imq", id, "host", 1, second, None);
    let announcement = announcement.expect("all of it can be announced");
    announcement.signed(kind, &keys(&[key]), time)
}

fn up(id: &str, time: u64) -> Vec<u8> {
    announce(id, DatagramKind::Up, OLD, time)
}

fn down(id: &str, time: u64) -> Vec<u8> {
    announce(id, DatagramKind::Down, OLD, time)
}

/// A fleet that trusts the `OLD` key, with a manually advanced clock.
struct World {
    fleet: Fleet,
    start: Instant,
    /// The current time, in Unix milliseconds.
    time: u64,
    events: Vec<Event>,
}

impl World {
    fn new(signatures: Signatures) -> Self {
        let mut fleet = Fleet::new(FleetConfig {
            signatures,
            ..FleetConfig::default()
        });
        let start = Instant::now();
        fleet.set_keys(start, keys(&[OLD]));
        fleet.set_unix_millis(start, START);
        Self {
            fleet,
            start,
            time: START,
            events: Vec::new(),
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.time - START)
    }

    fn set_keys(&mut self, list: &[&str]) {
        self.fleet.set_keys(self.now(), keys(list));
    }

    fn receive(&mut self, datagram: &[u8]) -> Outcome {
        let now = self.now();
        self.fleet
            .handle_datagram(now, datagram, SOURCE, &mut self.events)
    }

    /// Delivers a datagram that must fail authentication, and returns the reason.
    fn auth_error(&mut self, datagram: &[u8]) -> AuthError {
        assert_eq!(self.receive(datagram), Outcome::Unauthenticated);
        self.fleet.auth_error().expect("there is a reason")
    }

    fn wait(&mut self, ms: u64) {
        self.time += ms;
        self.fleet.handle_timeout(self.now(), &mut self.events);
    }

    fn events(&mut self) -> Vec<String> {
        let events = self.events.drain(..).map(|event| match event {
            Event::Added(server) => format!("+{}", server.id),
            Event::Removed(server, reason) => format!("-{} {}", server.id, reason.as_str()),
            Event::Updated { server, previous } => format!("{}>{}", previous.id, server.id),
        });
        events.collect()
    }
}

#[derive(Deserialize)]
struct Row {
    name: String,
    id: String,
    host: String,
    port: u16,
    interval: f64,
    transport: Option<String>,
    kind: String,
    key: String,
    time: u64,
    datagram: String,
}

#[test]
fn signatures_match_the_shared_fixtures() {
    let path = "/../../__test__/support/fixtures/signatures.json";
    let text = fs::read_to_string(env!("CARGO_MANIFEST_DIR").to_owned() + path).unwrap();
    let rows: Vec<Row> = serde_json::from_str(&text).unwrap();
    assert_eq!(rows.len(), 6);
    for row in rows {
        let interval = Duration::from_secs_f64(row.interval);
        let scheme = row.transport.as_deref().and_then(Scheme::parse);
        let Row {
            name,
            id,
            host,
            port,
            ..
        } = &row;
        let announcement = Announcement::new(name, id, host, *port, interval, scheme).unwrap();
        let kind = if row.kind == "up" {
            DatagramKind::Up
        } else {
            DatagramKind::Down
        };
        let signed = announcement.signed(kind, &keys(&[&row.key]), row.time);
        assert_eq!(String::from_utf8(signed).unwrap(), row.datagram);
    }
}

#[test]
fn counts_each_kind_of_auth_error() {
    let mut world = World::new(Signatures::Require);
    assert_eq!(world.receive(&up("ann", START)), Outcome::Changed);
    assert_eq!(
        world.auth_error(b"imq\tbob\tup\thost:1\t1"),
        AuthError::Unsigned
    );
    let other = world.auth_error(&announce("ann", DatagramKind::Up, NEW, START));
    assert!(matches!(other, AuthError::UnknownKey(id) if id == keys(&[NEW]).ids().next().unwrap()));

    let text = String::from_utf8(up("ann", START + 1)).unwrap();
    let changes = [
        ("host:1", "host:2"),
        ("imq", "imp"),
        ("up", "down"),
        ("\t1\t", "\t2\t"),
    ];
    for (from, to) in changes {
        let changed = text.replacen(from, to, 1);
        assert_eq!(
            world.auth_error(changed.as_bytes()),
            AuthError::BadSignature,
            "{changed}"
        );
    }

    let old = up("ann", START - 60 * MINUTE);
    assert_eq!(world.auth_error(&old), AuthError::Replay);
    let mut world_without_ann = World::new(Signatures::Require);
    let clock = AuthError::ClockSkew {
        seconds: 3600,
        ahead: false,
    };
    assert_eq!(world_without_ann.auth_error(&old), clock);
    assert_eq!(world.fleet.counters().unauthenticated, [0, 4, 1, 1, 1]);
    assert_eq!(world.events(), ["+ann"]);
}

#[test]
fn repeated_heartbeats_skip_verification() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    for _ in 0..59 {
        world.wait(SECOND);
        assert_eq!(world.receive(&up("ann", START)), Outcome::Repeated);
    }
    assert_eq!(
        world.receive(&up("ann", START + MINUTE)),
        Outcome::Refreshed
    );
    assert_eq!(world.auth_error(&up("ann", START)), AuthError::Replay);
    assert_eq!(world.events(), ["+ann"]);
}

#[test]
fn replays_keep_a_dead_broker_at_most_two_minutes() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    while world.time < START + 2 * MINUTE - SECOND {
        world.wait(SECOND);
        let mut replay = up("ann", START);
        // Appending a field doesn't disguise the replay.
        replay.extend(format!("\t{}", world.time).into_bytes());
        assert_ne!(world.receive(&replay), Outcome::Unauthenticated);
    }
    assert_eq!(world.events(), ["+ann"]);
    world.wait(SECOND);
    assert_eq!(world.events(), ["-ann lapsed"]);
    // Replays can't bring the broker back, either.
    for _ in 0..60 {
        world.wait(MINUTE / 2);
        let auth_error = world.auth_error(&up("ann", START));
        assert!(matches!(
            auth_error,
            AuthError::Replay | AuthError::ClockSkew { .. }
        ));
    }
}

#[test]
fn replays_cannot_remove_or_restore_a_broker() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    world.wait(SECOND);
    world.receive(&down("ann", START + SECOND));
    assert_eq!(world.auth_error(&up("ann", START)), AuthError::Replay);
    world.wait(2 * SECOND);
    world.receive(&up("ann", START + 3 * SECOND));
    assert_eq!(
        world.auth_error(&down("ann", START + SECOND)),
        AuthError::Replay
    );
    world.receive(&up("bob", START + 4 * SECOND));
    assert_eq!(
        world.auth_error(&up("ann", START + 3 * SECOND)),
        AuthError::Replay
    );
    assert_eq!(world.events(), ["+ann", "-ann leaving", "+ann", "ann>bob"]);
}

#[test]
fn key_rotation_keeps_the_broker() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    world.set_keys(&[OLD, NEW]);
    assert_eq!(world.receive(&up("ann", START)), Outcome::Refreshed);
    assert_eq!(
        world.receive(&announce("ann", DatagramKind::Up, NEW, START + 1)),
        Outcome::Refreshed
    );
    world.set_keys(&[NEW]);
    assert_eq!(
        world.receive(&announce("ann", DatagramKind::Up, NEW, START + 1)),
        Outcome::Refreshed
    );
    assert_eq!(world.events(), ["+ann"]);
}

#[test]
fn revoking_a_key_removes_its_broker() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    world.set_keys(&[NEW]);
    for _ in 0..7 {
        assert!(matches!(
            world.auth_error(&up("ann", START)),
            AuthError::UnknownKey(_)
        ));
        world.wait(SECOND);
    }
    assert_eq!(world.events(), ["+ann", "-ann unauthenticated"]);
}

#[test]
fn long_interval_does_not_delay_revocation() {
    for alive_check in [Some(Duration::from_secs(5)), None] {
        let mut world = World::new(Signatures::Require);
        world.fleet = Fleet::new(FleetConfig {
            alive_check,
            signatures: Signatures::Require,
            ..FleetConfig::default()
        });
        world.fleet.set_unix_millis(world.start, START);
        world.set_keys(&[OLD]);
        let day = Duration::from_secs(86_400);
        let announcement = Announcement::new("imq", "attacker", "host", 1, day, None).unwrap();
        let time = START + 9 * MINUTE;
        world.receive(&announcement.signed(DatagramKind::Up, &keys(&[OLD]), time));
        world.set_keys(&[NEW]);
        world.fleet.grant_grace(world.now());
        world.wait(MINUTE + 1);
        assert_eq!(world.events(), ["+attacker", "-attacker unauthenticated"]);
        // The attacker's future timestamp must not lock other brokers out of this address.
        let up = announce("ann", DatagramKind::Up, NEW, START + MINUTE);
        assert_eq!(world.receive(&up), Outcome::Changed);
    }
}

#[test]
fn skewed_timestamp_is_rejected_without_blocking_later_heartbeats() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    let wrong = world.auth_error(&up("ann", START + 60 * MINUTE));
    assert!(matches!(wrong, AuthError::ClockSkew { ahead: true, .. }));
    assert_eq!(
        world.receive(&up("ann", START + 9 * MINUTE)),
        Outcome::Refreshed
    );
}

#[test]
fn replayed_sequence_is_rejected_after_ten_minutes() {
    let mut world = World::new(Signatures::Require);
    // Replay the broker's last ten signatures, made a minute apart, to a listener that started just
    // as the broker stopped.
    for minute in 0..10 {
        world.receive(&up("ann", START - (10 - minute) * MINUTE));
        world.wait(2 * MINUTE);
    }
    world.events();
    for minute in 0..10 {
        world.auth_error(&up("ann", START - minute * MINUTE));
    }
    assert_eq!(world.events(), [""; 0]);
}

#[test]
fn down_from_previous_owner_does_not_block_heartbeats() {
    let mut world = World::new(Signatures::Require);
    world.receive(&up("ann", START));
    world.receive(&up("bob", START + 1));
    let late = Outcome::Ignored(IgnoreReason::Late);
    assert_eq!(world.receive(&down("ann", START + 2)), late);
    world.set_keys(&[OLD, NEW]);
    assert_eq!(world.receive(&up("bob", START + 1)), Outcome::Refreshed);
}

#[test]
fn revoked_broker_is_evicted_as_unauthenticated() {
    let mut world = World::new(Signatures::Require);
    world.fleet = Fleet::new(FleetConfig {
        max_brokers: 1,
        signatures: Signatures::Require,
        ..FleetConfig::default()
    });
    world.fleet.set_unix_millis(world.start, START);
    world.set_keys(&[OLD, NEW]);
    let minute = Duration::from_secs(60);
    let announcement = Announcement::new("imq", "attacker", "evil", 1, minute, None).unwrap();
    world.receive(&announcement.signed(DatagramKind::Up, &keys(&[OLD]), START));
    world.set_keys(&[NEW]);
    world.wait(10 * SECOND);
    world.receive(&announce("ann", DatagramKind::Up, NEW, START));
    assert_eq!(
        world.events(),
        ["+attacker", "-attacker unauthenticated", "+ann"]
    );
}

#[test]
fn warn_mode_accepts_unsigned_brokers() {
    let mut world = World::new(Signatures::Warn);
    for expected in [Outcome::Changed, Outcome::Refreshed] {
        assert_eq!(world.receive(b"imq\tann\tup\thost:1\t1"), expected);
        assert_eq!(world.fleet.auth_error(), Some(AuthError::Unsigned));
    }
    assert_eq!(world.receive(&up("ann", START)), Outcome::Refreshed);
    assert_eq!(world.fleet.auth_error(), None);
    assert_eq!(world.receive(&up("ann", START)), Outcome::Repeated);
    assert_eq!(world.events(), ["+ann"]);
}
