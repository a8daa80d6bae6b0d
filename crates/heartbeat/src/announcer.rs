//! Announces a Redis server on each of its addresses.

use std::collections::HashMap;
use std::error::Error;
use std::fmt;
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imqueue_common::{Level, Waker};
use imqueue_membership::{Announcement, DatagramKind, Scheme, TOMBSTONE_TTL};
use imqueue_udp::{Announcer, AnnouncerOptions, AnnouncerStats, Destination, LogCode, LogRecord};
use uuid::Uuid;

use crate::address::Address;
use crate::health::{HealthStatus, HeartbeatMode};

/// A log level and message.
pub type LogLine = (Level, String);

/// Derives the broker ID for heartbeats from the `run_id` in Redis's `INFO`.
///
/// This keeps the ID stable across sidecar restarts. If it changed, the old one would expire and
/// core 2.x's manager would delete its queues. Without a usable run ID, this returns `previous`, or
/// a random ID if that's nil.
pub fn broker_id(run_id: Option<&str>, previous: Uuid) -> Uuid {
    match run_id.and_then(|hex| u128::from_str_radix(hex.get(..32)?, 16).ok()) {
        Some(random @ 1..) => uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid(),
        _ if previous.is_nil() => Uuid::new_v4(),
        _ => previous,
    }
}

/// How long to wait before announcing an address again after its `down`. Services would ignore an
/// earlier `up` with the same ID. Includes a margin for the `down` to arrive.
const REANNOUNCE_DELAY: Duration = TOMBSTONE_TTL.saturating_add(Duration::from_millis(500));

/// Announces a Redis server, using one announcer per address. Dropping it doesn't send `down`.
pub struct RedisAnnouncer {
    name: String,
    interval: Duration,
    key_file: Option<PathBuf>,
    destinations: Vec<Destination>,
    id: Uuid,
    announcers: HashMap<(Address, Scheme), Announcer>,
    /// When we sent `down` for each address that was recently removed under the current ID.
    removed_at: HashMap<(Address, Scheme), Instant>,
    /// Announcers that are still sending their final `down`.
    stopping: Vec<Announcer>,
    heartbeat: HeartbeatMode,
    /// Whether a drain has taken Redis out of the fleet, so that it's expected to stop.
    is_leaving: bool,
    /// Totals from announcers that have stopped.
    past_stats: AnnouncerStats,
    waker: Waker,
}

impl RedisAnnouncer {
    /// Creates an idle announcer, which sends nothing until [`announce`](Self::announce) is called.
    /// `waker` is called when [log records](Self::take_log_records) are available.
    pub fn new(name: String, interval: Duration, key_file: Option<PathBuf>, waker: Waker) -> Self {
        Self {
            name,
            interval,
            key_file,
            destinations: Vec::new(),
            id: Uuid::nil(),
            announcers: HashMap::new(),
            removed_at: HashMap::new(),
            stopping: Vec::new(),
            heartbeat: HeartbeatMode::Paused,
            is_leaving: false,
            past_stats: AnnouncerStats::default(),
            waker,
        }
    }

    /// Announces `addresses` and sends `down` for any others. Returns a log line describing the
    /// state.
    ///
    /// Call this periodically. It retries announcers that failed to start, and picks up addresses
    /// that came back too soon after their `down`.
    pub fn announce(&mut self, id: Uuid, addresses: &[Address], scheme: Scheme) -> Option<LogLine> {
        if id != self.id || self.heartbeat == HeartbeatMode::RepeatedDown {
            self.stop(None);
        }
        if id != mem::replace(&mut self.id, id) {
            self.removed_at.clear();
        }
        self.set_heartbeat(HeartbeatMode::Up);
        self.is_leaving = false;
        let wanted: Vec<_> = addresses
            .iter()
            .map(|address| (address.clone(), scheme))
            .collect();
        self.stop_all_but(&wanted, None);
        self.removed_at
            .retain(|_, removed_at| removed_at.elapsed() < REANNOUNCE_DELAY);
        for address in wanted {
            if !self.announcers.contains_key(&address) && !self.removed_at.contains_key(&address) {
                match self.start(&address) {
                    Ok(announcer) => self.announcers.insert(address, announcer),
                    Err(error) => return Some((Level::Error, format!("not announced: {error}"))),
                };
            }
        }
        let addresses = self.addresses().join(", ");
        (!addresses.is_empty()).then(|| (Level::Info, format!("announced at {addresses} as {id}")))
    }

    /// Pauses heartbeats or sends `down`, depending on `status`. Returns a log line describing the
    /// state.
    pub fn withdraw(&mut self, status: &HealthStatus) -> Option<LogLine> {
        self.set_heartbeat(status.heartbeat());
        self.is_leaving |= *status == HealthStatus::Leaving;
        let level = match status {
            HealthStatus::Stopped(_) if self.is_leaving => Level::Info,
            _ => status.level(),
        };
        (*status != HealthStatus::Starting).then(|| (level, format!("not announced: {status}")))
    }

    fn set_heartbeat(&mut self, heartbeat: HeartbeatMode) {
        if heartbeat != mem::replace(&mut self.heartbeat, heartbeat) {
            let kind = match heartbeat {
                HeartbeatMode::Up => Some(DatagramKind::Up),
                HeartbeatMode::RepeatedDown => Some(DatagramKind::Down),
                HeartbeatMode::Paused => None,
                HeartbeatMode::Down => return self.stop(None),
            };
            self.announcers
                .values()
                .for_each(|announcer| announcer.set_heartbeat(kind));
        }
    }

    fn start(&self, (address, scheme): &(Address, Scheme)) -> Result<Announcer, Box<dyn Error>> {
        let Address { host, port, .. } = address;
        let (id, scheme) = (self.id.to_string(), Some(*scheme));
        let announcement = Announcement::new(&self.name, &id, host, *port, self.interval, scheme);
        let options = AnnouncerOptions {
            announcement: announcement?,
            destinations: self.destinations.clone(),
            interface: address.interface,
            key_file: self.key_file.clone(),
        };
        Ok(Announcer::start(options, Arc::clone(&self.waker))?)
    }

    /// Replaces the destinations. New ones get a heartbeat immediately.
    pub fn set_destinations(&mut self, destinations: Vec<Destination>) {
        for announcer in self.announcers.values() {
            announcer.set_destinations(destinations.clone());
        }
        self.destinations = destinations;
    }

    /// Sends `down` three times for every address. Repeats that would miss `deadline` are skipped.
    pub fn stop(&mut self, deadline: Option<Instant>) {
        self.stop_all_but(&[], deadline);
    }

    fn stop_all_but(&mut self, kept: &[(Address, Scheme)], deadline: Option<Instant>) {
        for (address, announcer) in self
            .announcers
            .extract_if(|address, _| !kept.contains(address))
        {
            self.removed_at.insert(address, Instant::now());
            match deadline {
                Some(deadline) => announcer.stop_by(deadline),
                None => announcer.stop(),
            }
            self.stopping.push(announcer);
        }
    }

    /// Whether every `down` has been sent. Only [`take_log_records`](Self::take_log_records)
    /// updates this, so call that first.
    pub fn is_stopped(&self) -> bool {
        self.announcers.is_empty() && self.stopping.is_empty()
    }

    /// The addresses currently being announced.
    pub fn addresses(&self) -> Vec<String> {
        if self.heartbeat != HeartbeatMode::Up {
            return Vec::new();
        }
        let mut addresses: Vec<_> = self
            .announcers
            .keys()
            .map(|(address, _)| address.to_string())
            .collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// Why services aren't receiving heartbeats. `None` if they are, or if there are no services.
    pub fn not_ready_reason(&self) -> Option<String> {
        let reasons: Option<Vec<_>> = self
            .announcers
            .values()
            .map(Announcer::not_ready_reason)
            .collect();
        reasons?.pop()
    }

    /// Total number of sent and failed heartbeats.
    pub fn stats(&self) -> AnnouncerStats {
        let mut sum = self.past_stats;
        for announcer in self.announcers.values().chain(&self.stopping) {
            sum += announcer.stats();
        }
        sum
    }

    /// Returns the failures and recoveries reported since the last call.
    pub fn take_log_records(&mut self) -> Vec<LogRecord> {
        let mut records = Vec::new();
        for announcer in self.announcers.values() {
            take_log_records(announcer, &mut records);
        }
        for announcer in mem::take(&mut self.stopping) {
            if take_log_records(&announcer, &mut records) {
                self.past_stats += announcer.stats();
            } else {
                self.stopping.push(announcer);
            }
        }
        records
    }
}

/// Moves an announcer's log records into `records`. Returns whether it has stopped.
fn take_log_records(announcer: &Announcer, records: &mut Vec<LogRecord>) -> bool {
    let mut has_stopped = false;
    for record in announcer.take() {
        match record.code() {
            LogCode::AnnounceStopped => has_stopped = true,
            LogCode::AnnounceStarted => {}
            _ => records.push(record),
        }
    }
    has_stopped
}

impl fmt::Debug for RedisAnnouncer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisAnnouncer")
            .field("id", &self.id)
            .field("announcers", &self.announcers)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use super::*;

    /// An announcer with a one-minute interval, and a socket that stands in for a service.
    struct Fixture {
        announcer: RedisAnnouncer,
        service: UdpSocket,
    }

    impl Fixture {
        fn new() -> Self {
            let service = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let timeout = Some(Duration::from_secs(20));
            service.set_read_timeout(timeout).unwrap();
            let waker = Arc::new(|| ());
            let mut announcer =
                RedisAnnouncer::new("imq".to_owned(), Duration::from_secs(60), None, waker);
            announcer.set_destinations(vec![service.local_addr().unwrap().into()]);
            Self { announcer, service }
        }

        fn announce(&mut self, ports: &[u16]) -> bool {
            let address = |port: &u16| Address {
                host: "h".to_owned(),
                port: *port,
                interface: None,
            };
            let addresses: Vec<_> = ports.iter().map(address).collect();
            self.announcer
                .announce(Uuid::max(), &addresses, Scheme::Plain);
            self.announcer.addresses().len() == ports.len()
        }

        /// Returns the next heartbeat's type and address.
        fn receive(&self) -> String {
            let mut bytes = [0; 256];
            let length = self.service.recv(&mut bytes).unwrap();
            let text = String::from_utf8_lossy(&bytes[..length]);
            let fields: Vec<_> = text.split('\t').collect();
            format!("{} {}", fields[2], fields[3])
        }
    }

    #[test]
    fn broker_id_changes_only_when_redis_restarts() {
        let id = |digit: &str| broker_id(Some(&digit.repeat(40)), Uuid::nil());
        assert!(id("a") == id("a") && id("a") != id("b"));
        // Proxies report a fake run ID, such as all zeros.
        assert_ne!(id("0"), id("0"));
        assert_eq!(broker_id(None, id("a")), id("a"));
    }

    #[test]
    fn delays_reannouncing_an_address_after_sending_down() {
        let mut fixture = Fixture::new();
        fixture.announce(&[1, 2]);
        fixture.announce(&[1]);
        assert!(!fixture.announce(&[1, 2]));
        assert_eq!(fixture.announcer.addresses(), ["h:1"]);

        std::thread::sleep(REANNOUNCE_DELAY);
        assert!(fixture.announce(&[1, 2]));
    }

    #[test]
    fn sends_down_when_leaving_but_not_when_unhealthy() {
        let mut fixture = Fixture::new();
        for status in [
            HealthStatus::Hanging(REANNOUNCE_DELAY),
            HealthStatus::Loading,
            HealthStatus::Refused(String::new()),
            HealthStatus::Unreachable(String::new()),
        ] {
            fixture.announce(&[1]);
            assert_eq!(fixture.receive(), "up h:1");
            fixture.announcer.withdraw(&status);
            assert!(fixture.announcer.addresses().is_empty());
        }
        fixture.announcer.withdraw(&HealthStatus::Leaving);
        assert_eq!(fixture.receive(), "down h:1");
    }
}
