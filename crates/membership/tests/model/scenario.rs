//! Runs random steps against a fleet and a simple list-based model, which must agree after each
//! step. Also used by `fuzz/`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use imqueue_membership::{
    Change, Changes, Event, Fleet, FleetConfig, IgnoreReason, Outcome, RemovalReason, Server,
    TOMBSTONE_TTL,
};

const SECOND: Duration = Duration::from_secs(1);

/// Runs one scenario. The first byte selects the options, and each pair of bytes after it is a
/// step.
pub(crate) fn run(bytes: &[u8]) {
    let Some((options, steps)) = bytes.split_first() else {
        return;
    };
    let config = FleetConfig {
        alive_check: [
            Some(5 * SECOND),
            Some(SECOND / 5),
            Some(Duration::ZERO),
            None,
        ][usize::from(options % 4)],
        max_brokers: usize::from(options / 4 % 8),
        names: if *options < 128 {
            vec![]
        } else {
            vec!["ours".into()]
        },
        ..FleetConfig::default()
    };
    let mut fleet = Fleet::new(config.clone());
    let mut model = Model::new(config);
    let mut subscriber = Subscriber::default();
    let mut now = Instant::now();

    for step in steps.as_chunks::<2>().0 {
        // Give every datagram a unique arrival time.
        now += Duration::from_nanos(1);
        let (action, argument) = (step[0] % 8, usize::from(step[1]));
        let mut events = Vec::new();
        let mut expected = Vec::new();
        match action {
            0..=4 => {
                let input = Input {
                    is_down: action == 4,
                    is_ours: step[0] < 224,
                    id: argument % 4,
                    address: argument / 4 % 8,
                    interval: [1, 0, 3, 100_000][usize::from(step[0] / 8 % 4)],
                };
                let line = input.line();
                let source = SocketAddr::from(([127, 0, 0, 1], 1));
                let outcome = fleet.handle_datagram(now, line.as_bytes(), source, &mut events);
                let outcome = match outcome {
                    // The model has no fast path for repeats.
                    Outcome::Repeated => Outcome::Refreshed,
                    other => other,
                };
                assert_eq!(outcome, model.receive(now, &input, &mut expected), "{line}");
            }
            5 => now += Duration::from_millis(argument as u64 * 40),
            6 if argument % 2 == 0 => {
                fleet.grant_grace(now);
                model.grant_grace(now);
            }
            6 => subscriber.take(&fleet),
            _ => {
                // Pass an earlier time, like a listener that still has unread datagrams.
                let as_of = now - Duration::from_millis(argument as u64 / 8);
                fleet.handle_timeout(as_of, &mut events);
                model.remove_overdue(as_of, &mut expected);
            }
        }
        // Brokers with the same deadline may be removed in any order.
        let mut actual: Vec<_> = events.iter().map(format_event).collect();
        if action == 7 {
            actual.sort();
            expected.sort();
        }
        assert_eq!(actual, expected);
        assert_eq!(fleet.len(), model.brokers.len());
        assert_eq!(
            fleet.poll_timeout(),
            model
                .brokers
                .iter()
                .filter_map(|broker| broker.deadline)
                .min()
        );
        events
            .iter()
            .for_each(|event| subscriber.changes.record(event));
    }
    subscriber.take(&fleet);
}

struct Input {
    is_down: bool,
    is_ours: bool,
    id: usize,
    address: usize,
    interval: u64,
}

impl Input {
    fn line(&self) -> String {
        let name = if self.is_ours { "ours" } else { "theirs" };
        let kind = if self.is_down { "down" } else { "up" };
        let Self {
            id,
            address,
            interval,
            ..
        } = self;
        format!("{name}\t{id}\t{kind}\thost:{}\t{interval}", address + 1)
    }
}

struct Model {
    config: FleetConfig,
    brokers: Vec<Entry>,
    /// The ID, address and time of each `down` that removed a broker.
    tombstones: Vec<(usize, usize, Instant)>,
}

struct Entry {
    id: usize,
    address: usize,
    interval: Duration,
    deadline: Option<Instant>,
    last_heard: Instant,
}

impl Model {
    fn new(config: FleetConfig) -> Self {
        Self {
            config,
            brokers: vec![],
            tombstones: vec![],
        }
    }

    fn receive(&mut self, now: Instant, input: &Input, events: &mut Vec<String>) -> Outcome {
        let ignored = Outcome::Ignored;
        let known = self
            .brokers
            .iter()
            .position(|broker| broker.address == input.address);
        let is_owner = known.is_some_and(|index| self.brokers[index].id == input.id);
        let has_left = |(id, address, left_at): &(usize, usize, Instant)| {
            (*id, *address) == (input.id, input.address) && now - *left_at < TOMBSTONE_TTL
        };
        if !self.config.names.is_empty() && !input.is_ours {
            let Some(index) = known.filter(|_| !input.is_down) else {
                return ignored(IgnoreReason::Name);
            };
            self.remove(index, RemovalReason::Replaced, events);
            return Outcome::Changed;
        }
        if input.is_down {
            let Some(index) = known.filter(|_| is_owner) else {
                return ignored(IgnoreReason::Late);
            };
            self.remove(index, RemovalReason::Leaving, events);
            self.tombstones.push((input.id, input.address, now));
            return Outcome::Changed;
        }
        if !is_owner && self.tombstones.iter().any(has_left) {
            return ignored(IgnoreReason::Late);
        }
        let interval = Duration::from_secs(input.interval.min(86_400));
        let timeout = self
            .config
            .alive_check
            .map(|alive_check| alive_check + interval + SECOND / 1000);
        let deadline = timeout.map(|timeout| now + timeout);
        if let Some(index) = known {
            let broker = &mut self.brokers[index];
            let before = std::mem::replace(&mut broker.id, input.id);
            (broker.interval, broker.deadline) = (interval, deadline);
            broker.last_heard = now;
            if is_owner {
                return Outcome::Refreshed;
            }
            events.push(format!("{before}>{}@{}", input.id, input.address + 1));
            return Outcome::Changed;
        }
        let mut is_elsewhere = false;
        for broker in self
            .brokers
            .iter_mut()
            .filter(|broker| broker.id == input.id)
        {
            broker.deadline = broker.deadline.min(deadline);
            is_elsewhere = true;
        }
        if is_elsewhere {
            return ignored(IgnoreReason::OtherAddress);
        }
        if self.brokers.len() >= self.config.max_brokers {
            let last_heard = |index: &usize| self.brokers[*index].last_heard;
            match (0..self.brokers.len()).min_by_key(last_heard) {
                Some(index) if now - self.brokers[index].last_heard >= 10 * SECOND => {
                    self.remove(index, RemovalReason::Lapsed, events);
                }
                _ => return ignored(IgnoreReason::FleetFull),
            }
        }
        self.brokers.push(Entry {
            id: input.id,
            address: input.address,
            interval,
            deadline,
            last_heard: now,
        });
        events.push(format!("+{}@{}", input.id, input.address + 1));
        Outcome::Changed
    }

    fn remove_overdue(&mut self, as_of: Instant, events: &mut Vec<String>) {
        let is_overdue = |broker: &Entry| broker.deadline.is_some_and(|deadline| deadline <= as_of);
        while let Some(index) = self.brokers.iter().position(is_overdue) {
            self.remove(index, RemovalReason::Lapsed, events);
        }
    }

    fn grant_grace(&mut self, now: Instant) {
        for broker in &mut self.brokers {
            let grace = now + broker.interval + SECOND / 1000;
            broker.deadline = broker.deadline.map(|deadline| deadline.max(grace));
        }
    }

    fn remove(&mut self, index: usize, reason: RemovalReason, events: &mut Vec<String>) {
        let Entry { id, address, .. } = self.brokers.remove(index);
        events.push(format!("-{id}@{} {}", address + 1, reason.as_str()));
    }
}

fn format_event(event: &Event) -> String {
    match event {
        Event::Added(server) => format!("+{}@{}", server.id, server.port),
        Event::Removed(server, reason) => {
            format!("-{}@{} {}", server.id, server.port, reason.as_str())
        }
        Event::Updated { server, previous } => {
            format!("{}>{}@{}", previous.id, server.id, server.port)
        }
    }
}

/// A subscriber that reads changes occasionally, and must agree with the fleet each time it does.
#[derive(Default)]
struct Subscriber {
    changes: Changes,
    /// Broker IDs by port.
    known: BTreeMap<u16, String>,
}

impl Subscriber {
    fn take(&mut self, fleet: &Fleet) {
        for change in self.changes.take() {
            let (before, server, is_present) = match &change {
                Change::Added(server) => (None, server, true),
                Change::Removed(server, _) => (Some(server), server, false),
                Change::Renewed(server) => (Some(server), server, true),
                Change::Updated { server, previous } => (Some(previous), server, true),
            };
            let known = self.known.remove(&server.port);
            assert_eq!(
                known,
                before.map(|server| server.id.to_string()),
                "{change:?}"
            );
            if is_present {
                self.known.insert(server.port, server.id.to_string());
            }
        }
        let id = |server: &Server| (server.port, server.id.to_string());
        assert_eq!(
            self.known,
            fleet.servers().map(|server| id(server)).collect()
        );
    }
}
