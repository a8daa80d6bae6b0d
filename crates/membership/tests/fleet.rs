//! Tests each fleet rule in `docs/protocol.md`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use imqueue_membership::{Event, Fleet, FleetConfig, IgnoreReason, Outcome, Server, Transport};

/// How long a broker that announces itself once a second may be silent, in ms.
const ALIVE: u64 = 1_000 + 5_000 + 1;

const SOURCE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 49_152);

const LATE: Outcome = Outcome::Ignored(IgnoreReason::Late);
const FULL: Outcome = Outcome::Ignored(IgnoreReason::FleetFull);

/// A fleet, and the time that the test sets.
struct World {
    fleet: Fleet,
    now: Instant,
    events: Vec<Event>,
}

impl World {
    fn new(config: FleetConfig) -> Self {
        Self {
            fleet: Fleet::new(config),
            now: Instant::now(),
            events: Vec::new(),
        }
    }

    /// A world in which `ann` is at `here:1`.
    fn with_ann() -> Self {
        let mut world = Self::new(FleetConfig::default());
        assert_eq!(world.hear("ann up here:1 1"), Outcome::Changed);
        assert_eq!(world.events(), ["+ann@here:1"]);
        world
    }

    /// `line` is a datagram without its name, and with spaces instead of tabs.
    fn hear(&mut self, line: &str) -> Outcome {
        self.hear_named("imq-broker", line)
    }

    fn hear_named(&mut self, name: &str, line: &str) -> Outcome {
        let line = format!("{name} {line}").replace(' ', "\t");
        self.fleet
            .handle_datagram(self.now, line.as_bytes(), SOURCE, &mut self.events)
    }

    /// Lets time pass, and then checks the deadlines.
    fn wait(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.fleet.handle_timeout(self.now, &mut self.events);
    }

    /// The events since this method last ran, as text.
    fn events(&mut self) -> Vec<String> {
        self.events.drain(..).map(|event| text(&event)).collect()
    }

    fn servers(&self) -> Vec<String> {
        let mut servers: Vec<_> = self.fleet.servers().map(|server| at(server)).collect();
        servers.sort();
        servers
    }
}

fn text(event: &Event) -> String {
    match event {
        Event::Added(server) => format!("+{}", at(server)),
        Event::Removed(server, reason) => format!("-{} {}", at(server), reason.as_str()),
        Event::Updated { server, previous } => format!("{}>{}", previous.id, at(server)),
    }
}

fn at(server: &Server) -> String {
    format!("{}@{}:{}", server.id, server.host, server.port)
}

#[test]
fn rule_1_a_new_broker_is_added() {
    let mut world = World::with_ann();
    assert_eq!(world.hear("bob up there:1 2 tls"), Outcome::Changed);
    assert_eq!(world.events(), ["+bob@there:1"]);
    assert_eq!(world.servers(), ["ann@here:1", "bob@there:1"]);
}

#[test]
fn rule_2_a_heartbeat_renews_the_deadline() {
    let mut world = World::with_ann();
    for _ in 0..20 {
        world.wait(ALIVE - 1);
        assert_eq!(world.hear("ann up here:1 1"), Outcome::Repeated);
    }
    assert_eq!(world.hear("ann up here:1 60"), Outcome::Refreshed);
    world.wait(ALIVE + 58_999);
    assert_eq!(world.events(), [""; 0]);
    let server = world.fleet.servers().next().unwrap();
    assert_eq!(world.now - server.last_heard(), Duration::from_secs(65));
    world.wait(1);
    assert_eq!(world.events(), ["-ann@here:1 lapsed"]);
}

#[test]
fn rule_3_an_up_from_another_id_changes_the_owner() {
    let mut world = World::with_ann();
    assert_eq!(world.hear("bob up here:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["ann>bob@here:1"]);
    assert_eq!(world.hear("ann down here:1"), LATE);
    assert_eq!(world.hear("ann up here:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["bob>ann@here:1"]);
}

#[test]
fn rule_4_a_broker_is_used_at_one_address() {
    let mut world = World::with_ann();
    let other = Outcome::Ignored(IgnoreReason::OtherAddress);
    assert_eq!(world.hear("ann up there:1 1"), other);
    world.wait(ALIVE);
    assert_eq!(world.hear("ann up there:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["-ann@here:1 lapsed", "+ann@there:1"]);
}

#[test]
fn rule_4_counts_endpoints_that_a_broker_took_from_others() {
    let mut world = World::with_ann();
    world.hear("bob up there:1 1");
    world.hear("ann up there:1 1");
    world.hear("ann down here:1");
    let other = Outcome::Ignored(IgnoreReason::OtherAddress);
    assert_eq!(world.hear("ann up elsewhere:1 1"), other);
    assert_eq!(world.servers(), ["ann@there:1"]);
    world.events();
}

#[test]
fn rule_4_a_broker_returns_soon_if_somebody_else_names_another_address() {
    let mut world = World::with_ann();
    world.hear("ann down here:1");
    world.hear("ann up forged:1 86400");
    let other = Outcome::Ignored(IgnoreReason::OtherAddress);
    // Wait until rule 8 no longer ignores Ann's `up`.
    world.wait(3_000);
    for _ in 0..6 {
        assert_eq!(world.hear("ann up here:1 1"), other);
        world.wait(1_000);
    }
    world.wait(1);
    assert_eq!(world.hear("ann up here:1 1"), Outcome::Changed);
    assert_eq!(world.servers(), ["ann@here:1"]);
    world.events();
}

#[test]
fn rule_5_silent_brokers_are_removed_in_the_order_of_their_deadlines() {
    let mut world = World::with_ann();
    world.hear("bob up there:1 0.5");
    world.events();
    world.wait(ALIVE - 501);
    assert_eq!(world.events(), [""; 0]);
    world.wait(9_000);
    assert_eq!(
        world.events(),
        ["-bob@there:1 lapsed", "-ann@here:1 lapsed"]
    );
    assert_eq!(world.fleet.poll_timeout(), None);
}

#[test]
fn rule_6_a_broker_that_says_down_is_removed() {
    let mut world = World::with_ann();
    assert_eq!(world.hear("ann down here:1"), Outcome::Changed);
    assert_eq!(world.events(), ["-ann@here:1 leaving"]);
    assert!(world.fleet.is_empty());
}

#[test]
fn rule_7_only_the_owner_can_say_down() {
    let mut world = World::with_ann();
    assert_eq!(world.hear("bob down here:1"), LATE);
    assert_eq!(world.hear("ann down there:1"), LATE);
    assert_eq!(world.servers(), ["ann@here:1"]);
    let counters = world.fleet.counters();
    assert_eq!((counters.ups, counters.downs), (1, 2));
    assert_eq!(counters.ignored[IgnoreReason::Late as usize], 2);
}

#[test]
fn rule_8_an_up_right_after_the_down_is_ignored() {
    let mut world = World::with_ann();
    world.hear("ann down here:1");
    world.hear("bob up here:1 1");
    world.events();
    world.wait(999);
    assert_eq!(world.hear("ann up here:1 1"), LATE);
    assert_eq!(world.hear("ann up there:1 1"), Outcome::Changed);
    world.wait(1);
    assert_eq!(world.hear("ann up here:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["+ann@there:1", "bob>ann@here:1"]);
}

#[test]
fn rule_9_a_broker_of_another_fleet_takes_the_endpoint_away() {
    let mut world = World::new(FleetConfig {
        names: vec!["blue".into()],
        ..FleetConfig::default()
    });
    let ignored = Outcome::Ignored(IgnoreReason::Name);
    assert_eq!(world.hear_named("green", "gus up here:1 1"), ignored);
    world.hear_named("blue", "ann up here:1 1");
    assert_eq!(world.hear_named("green", "ann down here:1"), ignored);
    let taken = world.hear_named("green", "gus up here:1 1");
    assert_eq!(taken, Outcome::Changed);
    assert_eq!(world.hear_named("green", "gus up here:1 1"), ignored);
    world.hear_named("blue", "ann up here:1 1");
    assert_eq!(
        world.events(),
        ["+ann@here:1", "-ann@here:1 replaced", "+ann@here:1"]
    );
}

#[test]
fn rule_10_in_a_full_fleet_a_new_broker_replaces_a_silent_one() {
    let mut world = World::new(FleetConfig {
        max_brokers: 3,
        ..FleetConfig::default()
    });
    world.hear("real up real:1 86400");
    // Repeated heartbeats do not protect a broker. Only the time of the last heartbeat counts.
    for _ in 0..2 {
        world.hear("first up first:1 86400");
    }
    world.wait(1_000);
    world.hear("second up second:1 86400");
    world.events();

    world.wait(8_999);
    world.hear("real up real:1 86400");
    assert_eq!(world.hear("ann up here:1 1"), FULL);
    world.wait(1);
    assert_eq!(world.hear("ann up here:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["-first@first:1 lapsed", "+ann@here:1"]);
    assert_eq!(world.hear("bob up there:1 1"), FULL);
    world.wait(1_000);
    assert_eq!(world.hear("bob up there:1 1"), Outcome::Changed);
    assert_eq!(world.events(), ["-second@second:1 lapsed", "+bob@there:1"]);
    assert_eq!(world.hear("cid up elsewhere:1 1"), FULL);
}

#[test]
fn rule_11_without_alive_check_silence_removes_nobody() {
    let mut world = World::new(FleetConfig {
        alive_check: None,
        ..FleetConfig::default()
    });
    world.hear("ann up here:1 1");
    assert_eq!(world.fleet.poll_timeout(), None);
    world.wait(365 * 86_400_000);
    world.hear("ann down here:1");
    assert_eq!(world.events(), ["+ann@here:1", "-ann@here:1 leaving"]);
}

#[test]
fn rule_12_after_a_pause_every_broker_has_an_interval_to_be_heard_in() {
    let mut world = World::with_ann();
    world.hear("bob up there:1 10");
    world.events();
    world.now += Duration::from_secs(60);
    world.fleet.grant_grace(world.now);
    world.wait(1_000);
    assert_eq!(world.events(), [""; 0]);
    world.wait(1);
    assert_eq!(world.events(), ["-ann@here:1 lapsed"]);

    // A pause makes no deadline earlier.
    world.hear("bob up there:1 10");
    world.fleet.grant_grace(world.now);
    world.wait(15_000);
    assert_eq!(world.events(), [""; 0]);
    world.wait(1);
    assert_eq!(world.events(), ["-bob@there:1 lapsed"]);
}

#[test]
fn a_server_has_what_the_broker_announced_and_the_source() {
    let mut world = World::new(FleetConfig::default());
    world.hear("ann up here:1 0.5 tls");
    let server = world.fleet.servers().next().unwrap();
    assert_eq!(&*server.name, "imq-broker");
    assert_eq!(server.interval, Duration::from_millis(500));
    assert_eq!(server.transport, Some(Transport::Tls));
    assert_eq!(server.source(), SOURCE);
}

#[test]
fn the_longest_alive_check_does_not_overflow() {
    let mut world = World::new(FleetConfig {
        alive_check: Some(Duration::MAX),
        ..FleetConfig::default()
    });
    world.hear("ann up here:1 1");
    world.fleet.grant_grace(world.now);
    world.wait(365 * 86_400_000);
    assert_eq!(world.events(), ["+ann@here:1"]);
}
