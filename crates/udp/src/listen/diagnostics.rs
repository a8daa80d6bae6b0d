//! Log messages about the fleet.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imqueue_common::Level;
use imqueue_membership::{Event, Fleet, RemovalReason, Server, join_host_port};

use crate::log::sender;
use crate::{LogCode, LogRecord};

use super::causes;
use super::subscriber::ListenerStats;

/// Decides when to log about the fleet: the first broker joining, the last one leaving, none being
/// found, a broker flapping, or an endpoint changing its fleet name.
#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// When the port was first bound.
    listening_since: Option<Instant>,
    /// The latest record about the fleet as a whole.
    last_record: Option<LogRecord>,
    /// When `fleetFound` and `fleetEmpty` were last logged.
    found_at: Option<Instant>,
    empty_at: Option<Instant>,
    last_removed: Option<(Arc<Server>, RemovalReason)>,
    /// Endpoints that were removed by a datagram rather than a timeout, newest first.
    departures: VecDeque<Departure>,
}

/// The fleet's state as of the last time we logged it.
#[derive(Clone, Copy, Debug)]
enum Reported {
    Nothing,
    Found,
    /// Either `fleetEmpty` or `noBrokersFound`.
    Empty,
}

#[derive(Debug)]
struct Departure {
    host: Arc<str>,
    port: u16,
    /// The sender of the datagram that last removed the endpoint.
    removed_by: SocketAddr,
    /// When it last rejoined, and with which ID.
    last_return: Option<(Instant, Arc<str>)>,
}

/// How long to listen before warning that there are no brokers. They normally send a heartbeat
/// every second.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// The minimum time before `fleetFound` or `fleetEmpty` is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A broker is flapping if it rejoins twice within this window without restarting.
const FLAPPING_WINDOW: Duration = Duration::from_secs(60);

/// Caps the departure list so that forged announcements can't exhaust memory.
const MAX_DEPARTURES: usize = 64;

impl Diagnostics {
    /// Returns the latest record about the fleet as a whole, to pass on to new listeners.
    pub(super) fn last_record(&self) -> Option<&LogRecord> {
        self.last_record.as_ref()
    }

    /// Tracks an event, along with the `source` of the datagram that caused it. Returns a warning
    /// if the broker is flapping or its fleet name changed.
    pub(super) fn handle_event(
        &mut self,
        now: Instant,
        event: &Event,
        source: Option<SocketAddr>,
    ) -> Option<LogRecord> {
        match event {
            Event::Added(server) => {
                let departure = self.find_departure(server)?;
                let (before, id) = departure
                    .last_return
                    .replace((now, Arc::clone(&server.id)))?;
                let removed_by = departure.removed_by;
                let is_recent = now.saturating_duration_since(before) < FLAPPING_WINDOW;
                (is_recent && id == server.id).then(|| {
                    let text = format!(
                        "{} is flapping: it keeps leaving and rejoining. The announcement that \
                         last removed it came from {}. If that is not the broker's host, someone \
                         is forging announcements: use a key file",
                        describe(server),
                        sender(removed_by)
                    );
                    LogRecord::throttled(Level::Warn, LogCode::Flapping, text)
                })
            }
            Event::Removed(server, reason) => {
                self.last_removed = Some((Arc::clone(server), *reason));
                let removed_by = source.filter(|_| *reason != RemovalReason::Lapsed)?;
                if let Some(departure) = self.find_departure(server) {
                    departure.removed_by = removed_by;
                    return None;
                }
                self.departures.truncate(MAX_DEPARTURES - 1);
                self.departures.push_front(Departure {
                    host: Arc::clone(&server.host),
                    port: server.port,
                    removed_by,
                    last_return: None,
                });
                None
            }
            Event::Updated { server, previous } => (server.name != previous.name).then(|| {
                let (server, before) = (describe(server), &previous.name);
                let text = format!(
                    "{server} was previously named {before}. If two fleets share this network, \
                     set the name option"
                );
                LogRecord::throttled(Level::Warn, LogCode::NameChanged, text)
            }),
        }
    }

    fn reported(&self) -> Reported {
        match self.last_record.as_ref().map(LogRecord::code) {
            None => Reported::Nothing,
            Some(LogCode::FleetFound) => Reported::Found,
            Some(_) => Reported::Empty,
        }
    }

    /// Finds a broker's previous departure. We match by endpoint, because a forged `down` can use
    /// any ID.
    fn find_departure(&mut self, server: &Server) -> Option<&mut Departure> {
        let mut departures = self.departures.iter_mut();
        departures
            .find(|departure| (&departure.host, departure.port) == (&server.host, server.port))
    }

    /// Returns when [`check`](Self::check) is next due, assuming the fleet doesn't change first.
    pub(super) fn poll_timeout(&self, fleet: &Fleet) -> Option<Instant> {
        let discovered_at = self.listening_since.map(|since| since + DISCOVERY_TIMEOUT);
        match (self.reported(), fleet.is_empty()) {
            (Reported::Nothing, true) => discovered_at,
            // A new process may hear from a leaving broker before it hears from the others.
            (Reported::Found, true) => {
                discovered_at.max(self.empty_at.map(|empty_at| empty_at + LOG_INTERVAL))
            }
            (Reported::Nothing | Reported::Empty, false) => {
                self.found_at.map(|found_at| found_at + LOG_INTERVAL)
            }
            (Reported::Found, false) | (Reported::Empty, true) => None,
        }
    }

    /// Returns a log record if the first broker joined, the last one left, or none appeared within
    /// [`DISCOVERY_TIMEOUT`].
    pub(super) fn check(
        &mut self,
        now: Instant,
        fleet: &Fleet,
        port: u16,
        stats: &ListenerStats,
    ) -> Option<LogRecord> {
        self.listening_since.get_or_insert(now);
        if self.poll_timeout(fleet).is_some_and(|due| now < due) {
            return None;
        }
        let record = match (self.reported(), fleet.servers().next()) {
            (Reported::Nothing, None) => no_brokers_found(port, stats),
            (Reported::Found, None) => {
                let (server, reason) = self.last_removed.as_ref()?;
                let why = match reason {
                    RemovalReason::Unauthenticated => "signed with a key that was removed",
                    RemovalReason::Leaving => "stopped",
                    RemovalReason::Lapsed => "timed out",
                    RemovalReason::Replaced => "lost its address to another fleet",
                };
                self.empty_at = Some(now);
                let text = format!("no brokers left: {} {why}", describe(server));
                LogRecord::new(Level::Warn, LogCode::FleetEmpty, text)
            }
            (Reported::Found, Some(_)) | (Reported::Empty, None) => return None,
            (Reported::Nothing | Reported::Empty, Some(server)) => {
                self.found_at = Some(now);
                let text = format!("first broker found: {}", describe(server));
                LogRecord::new(Level::Info, LogCode::FleetFound, text)
            }
        };
        self.last_record = Some(record.clone());
        Some(record)
    }
}

/// Formats a broker's address and fleet name for a log message.
fn describe(server: &Server) -> String {
    let address = join_host_port(&server.host, server.port);
    format!("{address} ({})", server.name)
}

/// Builds the `noBrokersFound` warning, including the most likely cause.
fn no_brokers_found(port: u16, stats: &ListenerStats) -> LogRecord {
    let cause = causes::of_no_brokers(stats);
    let text = format!(
        "no broker found on UDP port {port} within {DISCOVERY_TIMEOUT:?}. {cause} To find out more, run: npx \
         --no imqueue-udp-cluster doctor"
    );
    LogRecord::new(Level::Warn, LogCode::NoBrokersFound, text)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use imqueue_membership::FleetConfig;

    use super::*;

    /// A fleet and its diagnostics, in virtual time.
    struct World {
        start: Instant,
        fleet: Fleet,
        diagnostics: Diagnostics,
    }

    impl World {
        fn new() -> Self {
            let mut world = Self {
                start: Instant::now(),
                fleet: Fleet::new(FleetConfig::default()),
                diagnostics: Diagnostics::default(),
            };
            assert_eq!(world.wait(0), "");
            world
        }

        /// Delivers a datagram `seconds` after the start, and returns the codes that it logs.
        fn receive(&mut self, seconds: u64, datagram: &str) -> String {
            let now = self.start + Duration::from_secs(seconds);
            let source = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
            let bytes = datagram.replace(' ', "\t");
            let mut events = Vec::new();
            self.fleet
                .handle_datagram(now, bytes.as_bytes(), source, &mut events);
            let handle = |event| self.diagnostics.handle_event(now, event, Some(source));
            let mut records: Vec<_> = events.iter().filter_map(handle).collect();
            records.extend(self.check(now));
            let codes: Vec<_> = records
                .iter()
                .map(|record| record.code().as_str())
                .collect();
            codes.join(" ")
        }

        /// Advances to `seconds` after the start, and returns the code that's logged, if any.
        fn wait(&mut self, seconds: u64) -> String {
            let record = self.check(self.start + Duration::from_secs(seconds));
            record.iter().map(|record| record.code().as_str()).collect()
        }

        fn check(&mut self, now: Instant) -> Option<LogRecord> {
            let stats = ListenerStats::default();
            self.diagnostics.check(now, &self.fleet, 63_000, &stats)
        }

        /// Returns when the next check is due, in seconds after the start.
        fn timeout(&self) -> Option<u64> {
            let at = self.diagnostics.poll_timeout(&self.fleet)?;
            Some((at - self.start).as_secs())
        }
    }

    #[test]
    fn logs_first_broker_joining_and_last_one_leaving() {
        let mut world = World::new();
        assert_eq!(world.receive(1, "n a up h:1 1"), "fleetFound");
        assert_eq!(world.receive(2, "n b up h:2 1"), "");
        assert_eq!(world.receive(3, "n a down h:1"), "");
        assert_eq!(world.receive(4, "n b down h:2"), "");
        assert_eq!(world.wait(15), "fleetEmpty");
        assert_eq!(world.wait(99), "");
        assert_eq!(world.timeout(), None);
    }

    #[test]
    fn new_process_does_not_warn_if_the_first_broker_it_hears_is_leaving() {
        let mut world = World::new();
        assert_eq!(world.receive(1, "n a up h:1 1"), "fleetFound");
        assert_eq!(world.receive(1, "n a down h:1"), "");
        assert_eq!(world.receive(2, "n b up h:2 60"), "");
        assert_eq!(world.wait(20), "");
        assert_eq!(world.receive(21, "n b down h:2"), "fleetEmpty");
    }

    #[test]
    fn warns_once_when_no_brokers_are_found() {
        let mut world = World::new();
        assert_eq!(world.timeout(), Some(15));
        assert_eq!(world.wait(14), "");
        assert_eq!(world.wait(15), "noBrokersFound");
        assert_eq!(world.timeout(), None);
        assert_eq!(world.wait(99), "");
        assert_eq!(world.receive(100, "n a up h:1 1"), "fleetFound");
    }

    #[test]
    fn no_brokers_warning_suggests_the_likely_cause() {
        let text = |datagrams, rejected, ignored, distrust| {
            let mut stats = ListenerStats {
                datagrams,
                distrust,
                ..ListenerStats::default()
            };
            stats.fleet.rejected[0] = rejected;
            stats.fleet.ignored[0] = ignored;
            no_brokers_found(63_000, &stats).to_string()
        };
        assert!(text(0, 0, 0, None).contains("firewall"));
        assert!(text(0, 0, 0, None).contains("loopback"));
        assert!(text(3, 3, 0, None).contains("stats().discovery.rejected"));
        assert!(text(3, 1, 0, None).contains("outside the network"));
        assert!(text(3, 1, 2, None).contains("stats().discovery.ignored"));
        assert!(text(3, 1, 2, Some("No signature.")).contains("No signature."));
    }

    #[test]
    fn logs_fleet_found_at_most_once_a_minute() {
        let mut world = World::new();
        assert_eq!(world.receive(1, "n a up h:1 1"), "fleetFound");
        assert_eq!(world.receive(16, "n a down h:1"), "fleetEmpty");
        assert_eq!(world.receive(18, "n b up h:2 1"), "");
        // It's logged again a minute after the first one, as long as the broker is still there.
        assert_eq!(world.timeout(), Some(61));
        assert_eq!(world.wait(60), "");
        assert_eq!(world.wait(61), "fleetFound");
    }

    #[test]
    fn warns_when_a_broker_rejoins_twice_in_a_minute() {
        let mut world = World::new();
        world.receive(0, "n z up h:2 99");
        world.receive(0, "n a up h:1 99");
        for second in [1, 4] {
            assert_eq!(world.receive(second, "n a down h:1"), "");
            let codes = world.receive(second + 2, "n a up h:1 99");
            assert_eq!(codes.is_empty(), second == 1);
        }
        world.receive(7, "n a down h:1");
        assert_eq!(world.receive(66, "n a up h:1 99"), "");
    }

    #[test]
    fn flapping_warning_names_the_sender_of_the_down() {
        let mut world = World::new();
        world.receive(0, "n a up h:1 1");
        let server = Arc::clone(world.fleet.servers().next().unwrap());
        let forger = SocketAddr::from((Ipv4Addr::LOCALHOST, 9));
        let (now, mut record) = (world.start, None);
        for _ in 0..2 {
            let removed = Event::Removed(Arc::clone(&server), RemovalReason::Leaving);
            world.diagnostics.handle_event(now, &removed, Some(forger));
            let added = Event::Added(Arc::clone(&server));
            record = world.diagnostics.handle_event(now, &added, None);
        }
        let text = record.unwrap().to_string();
        assert!(text.contains("127.0.0.1:9."), "{text}");
    }

    /// The attacker takes over the broker's address with a new ID, then sends `down` with that ID.
    #[test]
    fn forged_takeovers_trigger_the_flapping_warning() {
        let mut world = World::new();
        world.receive(0, "n z up h:2 99");
        world.receive(0, "n a up h:1 99");
        let mut codes = Vec::new();
        for second in 1..=3 {
            world.receive(second, &format!("n forged-{second} up h:1 99"));
            world.receive(second, &format!("n forged-{second} down h:1"));
            codes.push(world.receive(second, "n a up h:1 99"));
        }
        assert_eq!(codes, ["", "flapping", "flapping"]);
    }

    #[test]
    fn restarts_do_not_count_as_flapping() {
        let mut world = World::new();
        world.receive(0, "n z up h:2 99");
        for second in 1..=4 {
            assert_eq!(
                world.receive(second, &format!("n run-{second} up h:1 99")),
                ""
            );
            world.receive(second, &format!("n run-{second} down h:1"));
        }
    }

    #[test]
    fn warns_when_an_endpoint_changes_fleet_name() {
        let mut world = World::new();
        world.receive(0, "blue a up h:1 9");
        assert_eq!(world.receive(1, "blue b up h:1 9"), "");
        assert_eq!(world.receive(2, "green c up h:1 9"), "nameChanged");
    }

    #[test]
    fn timeouts_do_not_count_as_flapping_and_history_is_bounded() {
        let mut world = World::new();
        let (server, reason) = {
            world.receive(0, "n a up h:1 1");
            let server = Arc::clone(world.fleet.servers().next().unwrap());
            (server, RemovalReason::Lapsed)
        };
        for _ in 0..3 {
            let (now, diagnostics) = (world.start, &mut world.diagnostics);
            let removed = Event::Removed(Arc::clone(&server), reason);
            assert!(diagnostics.handle_event(now, &removed, None).is_none());
            let added = Event::Added(Arc::clone(&server));
            assert!(diagnostics.handle_event(now, &added, None).is_none());
        }
        for port in 1..1000 {
            world.receive(1, &format!("n {port} up h:{port} 9"));
            world.receive(1, &format!("n {port} down h:{port}"));
        }
        assert_eq!(world.diagnostics.departures.len(), MAX_DEPARTURES);
    }
}
