//! Announces one Redis.

use std::collections::HashMap;
use std::fmt;
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imqueue_udp_core::{Announcement, IGNORED_AFTER_DOWN, Transport};
use imqueue_udp_net::{
    Announcer, AnnouncerOptions, AnnouncerStats, Destination, Level, NoticeCode, Waker,
};
use uuid::Uuid;

use crate::Address;

/// A line for the log: its level, a code for its cause, and the text.
pub type Line = (Level, &'static str, String);

/// How long services ignore a broker at an address after its last `down` there, with some time for that
/// `down` to arrive.
const IGNORED: Duration = IGNORED_AFTER_DOWN.saturating_add(Duration::from_millis(500));

/// Announces one Redis, with an announcer for each of its addresses. All have the same id.
pub struct Broker {
    name: String,
    interval: Duration,
    key_file: Option<PathBuf>,
    destinations: Vec<Destination>,
    /// New each time the Redis comes back, since services ignore an id for a while after its `down`.
    id: Uuid,
    announcers: HashMap<(Address, Transport), Announcer>,
    /// When `down` was sent for an address that this id no longer has.
    removed_at: HashMap<(Address, Transport), Instant>,
    /// Announcers whose last `down` is not sent yet.
    stopping: Vec<Announcer>,
    /// Whether it sends `down` at each interval.
    is_leaving: bool,
    /// The counters of announcers that have stopped.
    past: AnnouncerStats,
    waker: Waker,
}

impl Broker {
    /// A Redis that is not announced yet. `waker` is called when there are [`lines`](Self::lines).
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
            is_leaving: false,
            past: AnnouncerStats::default(),
            waker,
        }
    }

    /// Announces these addresses, and sends `down` for all others. Call it again after a second if it fails,
    /// or if an address comes back right after its `down`. Returns whether a new address is announced.
    ///
    /// # Errors
    ///
    /// Why an address is not announced.
    pub fn announce(
        &mut self,
        addresses: &[Address],
        transport: Transport,
    ) -> Result<bool, String> {
        if mem::take(&mut self.is_leaving) {
            self.stop(None);
        }
        let wanted: Vec<_> = addresses.iter().map(|it| (it.clone(), transport)).collect();
        let gone = self.announcers.extract_if(|it, _| !wanted.contains(it));
        for (address, announcer) in gone {
            announcer.stop();
            self.stopping.push(announcer);
            self.removed_at.insert(address, Instant::now());
        }
        self.removed_at.retain(|_, at| at.elapsed() < IGNORED);
        let mut is_new = false;
        for address in wanted {
            if self.announcers.is_empty() {
                self.id = Uuid::new_v4();
                self.removed_at.clear();
            }
            if !self.announcers.contains_key(&address) && !self.removed_at.contains_key(&address) {
                let announcer = self.start(&address)?;
                self.announcers.insert(address, announcer);
                is_new = true;
            }
        }
        Ok(is_new)
    }

    fn start(&self, (address, transport): &(Address, Transport)) -> Result<Announcer, String> {
        let Address { host, port, .. } = address;
        let (id, transport) = (self.id.to_string(), Some(*transport));
        let announcement =
            Announcement::new(&self.name, &id, host, *port, self.interval, transport);
        let options = AnnouncerOptions {
            announcement: announcement.map_err(|error| error.to_string())?,
            destinations: self.destinations.clone(),
            interface: address.interface,
            key_file: self.key_file.clone(),
        };
        Announcer::start(options, Arc::clone(&self.waker)).map_err(|error| error.to_string())
    }

    /// Changes whom to announce to. New destinations get an announcement at once.
    pub fn set_destinations(&mut self, destinations: Vec<Destination>) {
        for announcer in self.announcers.values() {
            announcer.set_destinations(destinations.clone());
        }
        self.destinations = destinations;
    }

    /// Sends `down` at each interval, until [`announce`](Self::announce) or [`stop`](Self::stop) is called. A
    /// service that missed a single `down` would still send messages to a Redis that is being drained.
    pub fn leave(&mut self) {
        if !mem::replace(&mut self.is_leaving, true) {
            self.announcers.values().for_each(Announcer::leave);
        }
    }

    /// Sends `down` for all addresses, three times. With `end`, it sends fewer if time is short.
    pub fn stop(&mut self, end: Option<Instant>) {
        for (_, announcer) in self.announcers.drain() {
            match end {
                Some(end) => announcer.stop_by(end),
                None => announcer.stop(),
            }
            self.stopping.push(announcer);
        }
    }

    /// Whether every `down` is sent. Ask for [`lines`](Self::lines) first.
    pub fn is_gone(&self) -> bool {
        self.announcers.is_empty() && self.stopping.is_empty()
    }

    /// The addresses that are announced.
    pub fn addresses(&self) -> Vec<String> {
        if self.is_leaving {
            return Vec::new();
        }
        let mut addresses: Vec<_> = self.announcers.keys().map(|it| it.0.to_string()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// The id of the announcements.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// Why services get no announcements. `None` if they do, or if there is no service.
    pub fn not_ready_reason(&self) -> Option<String> {
        let not_ready_reasons: Option<Vec<_>> = self
            .announcers
            .values()
            .map(Announcer::not_ready_reason)
            .collect();
        not_ready_reasons?.pop()
    }

    /// How many announcements were sent, and how many have failed.
    pub fn stats(&self) -> AnnouncerStats {
        let mut sum = self.past;
        for announcer in self.announcers.values().chain(&self.stopping) {
            sum += announcer.stats();
        }
        sum
    }

    /// What has failed or works again since the last call.
    pub fn lines(&mut self) -> Vec<Line> {
        let mut lines = Vec::new();
        for announcer in self.announcers.values() {
            take_notices(announcer, &mut lines);
        }
        for announcer in mem::take(&mut self.stopping) {
            if take_notices(&announcer, &mut lines) {
                self.past += announcer.stats();
            } else {
                self.stopping.push(announcer);
            }
        }
        lines
    }
}

/// Returns whether the announcer has stopped.
fn take_notices(announcer: &Announcer, lines: &mut Vec<Line>) -> bool {
    let mut has_stopped = false;
    for notice in announcer.take() {
        match notice.code() {
            NoticeCode::Stopped => has_stopped = true,
            NoticeCode::Announced => {}
            code => lines.push((notice.level(), code.as_str(), notice.to_string())),
        }
    }
    has_stopped
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker")
            .field("id", &self.id)
            .field("announcers", &self.announcers)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};
    use std::sync::mpsc;

    use super::*;

    /// A broker that announces itself once a minute, and a service that receives the announcements.
    struct Scene {
        broker: Broker,
        service: UdpSocket,
        news: mpsc::Receiver<()>,
    }

    impl Scene {
        fn new() -> Self {
            let service = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let patience = Some(Duration::from_secs(20));
            service.set_read_timeout(patience).unwrap();
            let (notify, news) = mpsc::channel();
            let waker = Arc::new(move || {
                notify.send(()).ok();
            });
            let mut broker = Broker::new("imq".to_owned(), Duration::from_secs(60), None, waker);
            broker.set_destinations(vec![service.local_addr().unwrap().into()]);
            Self {
                broker,
                service,
                news,
            }
        }

        fn announce(&mut self, ports: &[u16]) -> bool {
            let address = |port: &u16| Address {
                host: "h".to_owned(),
                port: *port,
                interface: None,
            };
            let addresses: Vec<_> = ports.iter().map(address).collect();
            let announced = self.broker.announce(&addresses, Transport::Plain);
            announced.unwrap()
        }

        /// The types and addresses of the next announcements.
        fn receive<const COUNT: usize>(&self) -> [String; COUNT] {
            [(); COUNT].map(|()| {
                let mut bytes = [0; 256];
                let length = self.service.recv(&mut bytes).unwrap();
                let text = String::from_utf8_lossy(&bytes[..length]).into_owned();
                let fields: Vec<_> = text.split('\t').collect();
                format!("{} {}", fields[2], fields[3])
            })
        }
    }

    #[test]
    fn has_another_id_each_time_that_it_comes_back() {
        let mut scene = Scene::new();
        scene.announce(&[1]);
        let first = scene.broker.id();
        scene.announce(&[1, 2]);
        scene.announce(&[2]);
        assert_eq!(scene.broker.id(), first);
        assert_eq!(scene.broker.addresses(), ["h:2"]);

        scene.announce(&[]);
        scene.announce(&[2]);
        assert_ne!(scene.broker.id(), first);
    }

    #[test]
    fn an_address_is_not_announced_while_services_ignore_it() {
        let mut scene = Scene::new();
        scene.announce(&[1, 2]);
        scene.announce(&[1]);
        assert!(!scene.announce(&[1, 2]));
        assert_eq!(scene.broker.addresses(), ["h:1"]);

        std::thread::sleep(IGNORED);
        assert!(scene.announce(&[1, 2]));
    }

    #[test]
    fn a_drained_broker_sends_down_until_it_is_announced_again() {
        let mut scene = Scene::new();
        scene.announce(&[1]);
        assert_eq!(scene.receive(), ["up h:1"]);
        scene.broker.leave();
        assert_eq!(scene.receive(), ["down h:1"]);
        assert!(scene.broker.addresses().is_empty());

        let id = scene.broker.id();
        assert!(scene.announce(&[1]));
        assert_ne!(scene.broker.id(), id);
        let received: [String; 4] = scene.receive();
        assert_eq!(received.iter().filter(|it| *it == "up h:1").count(), 1);
    }

    #[test]
    fn is_gone_once_every_down_is_sent() {
        let mut scene = Scene::new();
        scene.announce(&[1, 2]);
        scene.receive::<2>();
        scene.broker.stop(None);
        while !scene.broker.is_gone() {
            scene.news.recv().unwrap();
            assert!(scene.broker.lines().is_empty());
        }
        let received: [String; 6] = scene.receive();
        assert!(
            received.iter().all(|it| it.starts_with("down")),
            "{received:?}"
        );
        assert_eq!(scene.broker.stats().sent, 8);
    }
}
