//! Feeds datagrams to a fleet, and passes the resulting changes and log records to its listeners.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imqueue_common::{Level, unix_millis};
use imqueue_membership::{
    AuthError, Datagram, DatagramKind, Event, Fleet, IgnoreReason, KeyId, Keys, Outcome,
    Signatures, Throttle, join_host_port,
};

use crate::interfaces::{Interfaces, Network};
use crate::key_file::KeyFile;
use crate::log::sender;
use crate::{LogCode, LogRecord};

use super::causes;
use super::diagnostics::Diagnostics;
use super::options::ListenerOptions;
use super::original::Original;
use super::subscriber::{ListenerStats, PortStatus, Subscriber};

/// Maintains one fleet on behalf of all listeners with the same options.
#[derive(Debug)]
pub(super) struct Tracker {
    options: ListenerOptions,
    fleet: Fleet,
    /// Events that haven't reached the listeners yet. `report` delivers them once reading is done.
    events: Vec<Event>,
    diagnostics: Diagnostics,
    /// The network selected by the `address` option, or `None` for all networks.
    network: Option<Network>,
    subscribers: Vec<Arc<Subscriber>>,
    /// The source of the last malformed datagram.
    rejected_from: Option<SocketAddr>,
    /// See [`ListenerStats::distrust`].
    distrust: Option<&'static str>,
    key_file: Option<KeyFile>,
    /// Throttles warnings that any sender can trigger, before we spend time formatting them.
    throttle: Throttle<&'static str>,
}

/// We warn about longer intervals, because a crash could go unnoticed for that long.
const LONG_INTERVAL: Duration = Duration::from_secs(10 * 60);

impl Tracker {
    pub(super) fn new(options: ListenerOptions) -> Self {
        let address = options.address;
        let is_any_network = address.is_broadcast() || address.is_unspecified();
        Self {
            fleet: Fleet::new(options.fleet.clone()),
            key_file: options.key_file.as_deref().map(KeyFile::new),
            options,
            events: Vec::new(),
            diagnostics: Diagnostics::default(),
            network: (!is_any_network).then(|| Network::new(address)),
            subscribers: Vec::new(),
            rejected_from: None,
            distrust: None,
            throttle: Throttle::new(),
        }
    }

    pub(super) fn options(&self) -> &ListenerOptions {
        &self.options
    }

    pub(super) fn has_brokers(&self) -> bool {
        !self.fleet.is_empty()
    }

    pub(super) fn subscribers(&self) -> &[Arc<Subscriber>] {
        &self.subscribers
    }

    /// Adds a listener and catches it up on the known brokers and current log records. `port` is
    /// the latest record about the port.
    pub(super) fn subscribe(
        &mut self,
        now: Instant,
        subscriber: &Arc<Subscriber>,
        status: &PortStatus,
        port: Option<&LogRecord>,
    ) {
        // Flush pending events to the existing listeners first, since the new one gets a full
        // snapshot.
        self.report(now, status, None);
        self.subscribers.push(Arc::clone(subscriber));
        *subscriber.status() = self.status(status);
        subscriber.inbox.post(|pending| {
            let known = self.fleet.servers().cloned().map(Event::Added);
            known.for_each(|event| pending.changes.record(&event));
            let network = self.network.as_ref().and_then(Network::missing);
            let records = port
                .into_iter()
                .chain(self.diagnostics.last_record())
                .cloned();
            let added = records
                .chain(network)
                .filter(|record| pending.log_records.push(now, record.clone()))
                .count();
            added > 0 || !pending.changes.is_empty()
        });
    }

    /// Removes a listener and returns whether any remain.
    pub(super) fn unsubscribe(&mut self, subscriber: &Arc<Subscriber>) -> bool {
        self.subscribers
            .retain(|other| !Arc::ptr_eq(other, subscriber));
        !self.subscribers.is_empty()
    }

    /// Passes a datagram to the fleet, or returns `None` if it came from another network.
    pub(super) fn handle_datagram(&mut self, datagram: &Original<'_>) -> Option<Outcome> {
        let Original {
            now,
            arrival,
            bytes,
            origin,
        } = *datagram;
        if self
            .network
            .as_ref()
            .is_some_and(|network| !network.accepts(&arrival))
        {
            return None;
        }
        let known = self.events.len();
        let outcome = self
            .fleet
            .handle_datagram(now, bytes, origin, &mut self.events);
        for index in known..self.events.len() {
            let event = &self.events[index];
            if let Some(record) = self
                .diagnostics
                .handle_event(now, event, Some(arrival.source))
            {
                self.log(now, &record);
            }
        }
        match outcome {
            Outcome::Ignored(IgnoreReason::FleetFull) => {
                let limit = self.options.fleet.max_brokers;
                self.warn(now, LogCode::FleetFull, || {
                    format!(
                        "ignoring new brokers: maxBrokers is {limit}. If they are yours, raise it"
                    )
                });
            }
            Outcome::Ignored(IgnoreReason::Untrusted) => {
                self.warn(now, LogCode::UntrustedHeartbeat, || {
                    format!(
                        "an announcement for {}, was ignored: without a valid signature, it must \
                         be a local broadcast, or both its sender and its broker must be private. \
                         If this is your broker, sign the heartbeats with IMQ_FLEET_KEY_FILE, or \
                         trust everyone by setting signatures to 'off' (IMQ_FLEET_SIGNATURES=off)",
                        describe(datagram)
                    )
                });
            }
            Outcome::Ignored(IgnoreReason::Loopback) => {
                self.warn(now, LogCode::RemoteLoopback, || {
                    format!(
                        "an announcement for {}, was ignored: that address only reaches the \
                         broker on its own host. If this is your broker, announce an address that \
                         this host can reach",
                        describe(datagram)
                    )
                });
            }
            Outcome::Changed | Outcome::Refreshed => self.warn_about_long_interval(datagram),
            Outcome::Rejected(error) => {
                let source = arrival.source;
                self.rejected_from = Some(source);
                self.warn(now, LogCode::InvalidHeartbeat, || {
                    let rest = "stats().discovery.rejected counts such datagrams";
                    format!("{source} sent something that is not an announcement: {error}. {rest}")
                });
            }
            Outcome::Repeated | Outcome::Ignored(_) | Outcome::Unauthenticated => {}
        }
        self.distrust = match outcome {
            Outcome::Changed | Outcome::Refreshed | Outcome::Repeated => None,
            _ => causes::of_distrust(outcome, self.fleet.auth_error()).or(self.distrust),
        };
        if let Some(auth_error) = self.fleet.auth_error() {
            self.warn_about_auth_error(datagram, auth_error, outcome);
        }
        Some(outcome)
    }

    /// Warns about an announcement that failed authentication.
    fn warn_about_auth_error(
        &mut self,
        datagram: &Original<'_>,
        error: AuthError,
        outcome: Outcome,
    ) {
        let verb = match outcome {
            Outcome::Unauthenticated | Outcome::Ignored(_) => "was ignored",
            _ => "was accepted, but would be ignored with signatures set to 'require'",
        };
        let known = match (error, &self.key_file) {
            (AuthError::UnknownKey(_), Some(file)) => file.keys().clone(),
            _ => Keys::default(),
        };
        self.warn(datagram.now, LogCode::Unauthenticated(error), || {
            let text = format!(
                "an announcement for {}, {verb}: {error}",
                describe(datagram)
            );
            match known.ids().next() {
                Some(_) => format!("{text}. Known keys: {known}"),
                None => text,
            }
        });
    }

    /// Warns about an interval above [`LONG_INTERVAL`]. This applies to known brokers too, since an
    /// attacker could forge a long interval to keep a dead one in the fleet.
    fn warn_about_long_interval(&mut self, datagram: &Original<'_>) {
        if let Ok(up) = Datagram::parse(datagram.bytes)
            && up.kind == DatagramKind::Up
            && up.interval > LONG_INTERVAL
        {
            self.warn(datagram.now, LogCode::LongInterval, || {
                format!(
                    "{}, is announced only every {:?}. If it crashes, services may take that \
                     long to notice",
                    describe(datagram),
                    up.interval,
                )
            });
        }
    }

    /// Logs a warning at most once a minute per code, since any sender can trigger these
    /// repeatedly.
    fn warn(&mut self, now: Instant, code: LogCode, text: impl FnOnce() -> String) {
        if self.throttle.admit(now, code.as_str()).is_some() {
            self.log(now, &LogRecord::new(Level::Warn, code, text()));
        }
    }

    /// Reports pending changes, then removes the brokers that have timed out. Returns whether the
    /// fleet changed. Every datagram that arrived before `read_until` must already be handled.
    pub(super) fn finish_reading(
        &mut self,
        now: Instant,
        read_until: Instant,
        status: &PortStatus,
    ) -> bool {
        let mut has_changed = !self.events.is_empty();
        // Report new brokers before removing old ones.
        let record = self.check(now, status);
        self.report(now, status, record);
        self.fleet.handle_timeout(read_until, &mut self.events);
        if !self.events.is_empty() {
            for event in &self.events {
                self.diagnostics.handle_event(now, event, None);
            }
            let record = self.check(now, status);
            self.report(now, status, record);
            has_changed = true;
        }
        has_changed
    }

    /// Delivers the pending events, and optionally a log record, to every listener.
    pub(super) fn report(&mut self, now: Instant, status: &PortStatus, record: Option<LogRecord>) {
        let status = self.status(status);
        for subscriber in &self.subscribers {
            // Update the counters before waking the listener so that it sees the new values.
            *subscriber.status() = status;
            subscriber.inbox.post(|pending| {
                for event in &self.events {
                    pending.changes.record(event);
                }
                let record = record.clone();
                let is_added = record.is_some_and(|record| pending.log_records.push(now, record));
                is_added || !pending.changes.is_empty()
            });
        }
        self.events.clear();
    }

    /// Gives every broker one more interval to send a heartbeat.
    pub(super) fn grant_grace(&mut self, now: Instant) {
        self.fleet.grant_grace(now);
    }

    /// Syncs the fleet's wall clock, and updates its keys if the key file changed.
    pub(super) fn refresh_keys(&mut self, now: Instant) {
        let Some(file) = &mut self.key_file else {
            return;
        };
        self.fleet.set_unix_millis(now, unix_millis());
        let mut problem = None;
        let old: Vec<_> = file.keys().ids().collect();
        let has_changed = file.refresh(|error| problem = Some(error));
        let keys = file.keys().clone();
        if let Some(error) = problem {
            self.log(now, &LogRecord::key_file(&error));
        }
        if has_changed {
            let text = format!("fleet keys: {keys}");
            let is_gone = |id: &KeyId| keys.ids().all(|other| other != *id);
            // `keyRemoved` also makes queues drop silent brokers, which may have been using the
            // revoked key.
            let is_removal =
                self.options.fleet.signatures == Signatures::Require && old.iter().any(is_gone);
            let record = match is_removal {
                false => LogRecord::new(Level::Info, LogCode::KeysLoaded, text),
                true => {
                    let rest =
                        "Brokers that sign with any other key will be dropped within a minute";
                    LogRecord::new(Level::Info, LogCode::KeyRemoved, format!("{text}. {rest}"))
                }
            };
            self.log(now, &record);
            self.fleet.set_keys(now, keys);
        }
    }

    /// Rechecks which interfaces are on the network selected by the `address` option.
    pub(super) fn refresh_network(&mut self, now: Instant, interfaces: &Interfaces) {
        let network = self.network.as_mut();
        if let Some(record) = network.and_then(|network| network.find_interfaces(interfaces)) {
            self.log(now, &record);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let fleet = self.fleet.poll_timeout();
        let diagnostics = self.diagnostics.poll_timeout(&self.fleet);
        fleet.into_iter().chain(diagnostics).min()
    }

    fn log(&self, now: Instant, record: &LogRecord) {
        for subscriber in &self.subscribers {
            subscriber
                .inbox
                .post(|pending| pending.log_records.push(now, record.clone()));
        }
    }

    fn check(&mut self, now: Instant, status: &PortStatus) -> Option<LogRecord> {
        let port = status.address.map_or(0, |address| address.port());
        let stats = self.status(status).stats;
        self.diagnostics.check(now, &self.fleet, port, &stats)
    }

    fn status(&self, port: &PortStatus) -> PortStatus {
        let stats = ListenerStats {
            fleet: *self.fleet.counters(),
            rejected_from: self.rejected_from,
            distrust: self.distrust,
            ..port.stats
        };
        PortStatus { stats, ..*port }
    }
}

/// Describes a datagram's broker and sender for a log message.
fn describe(datagram: &Original<'_>) -> String {
    let sender = sender(datagram.arrival.source);
    match Datagram::parse(datagram.bytes) {
        Ok(Datagram {
            name, host, port, ..
        }) => format!("{} ({name}), sent by {sender}", join_host_port(&host, port)),
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::{Mutex, Weak};

    use imqueue_common::Waker;
    use imqueue_membership::Change;

    use super::*;
    use crate::arrival::Arrival;
    use crate::inbox::Inbox;

    fn subscriber(waker: Waker) -> Subscriber {
        Subscriber {
            inbox: Inbox::new(waker),
            status: Mutex::default(),
        }
    }

    fn receive(tracker: &mut Tracker, now: Instant, text: &str) -> Option<Outcome> {
        let source = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        tracker.handle_datagram(&Original {
            now,
            arrival: Arrival {
                source,
                destination: None,
                interface: None,
            },
            bytes: text.replace(' ', "\t").as_bytes(),
            origin: source.into(),
        })
    }

    fn codes(subscriber: &Subscriber) -> Vec<&'static str> {
        let records = subscriber.inbox.take(|pending| pending.log_records.take());
        records
            .iter()
            .map(|record| record.code().as_str())
            .collect()
    }

    #[test]
    fn reports_new_brokers_before_removing_old_ones() {
        let seen: Arc<Mutex<Vec<String>>> = Arc::default();
        let subscriber = Arc::new_cyclic(|weak_subscriber: &Weak<Subscriber>| {
            let (weak_subscriber, seen) = (Weak::clone(weak_subscriber), Arc::clone(&seen));
            subscriber(Arc::new(move || {
                let changes = weak_subscriber
                    .upgrade()
                    .unwrap()
                    .inbox
                    .take(|pending| pending.changes.take());
                let hosts = changes.iter().map(|change| match change {
                    Change::Added(server) => format!("+{}", server.host),
                    Change::Removed(server, _) => format!("-{}", server.host),
                    other => panic!("{other:?}"),
                });
                seen.lock().unwrap().extend(hosts);
            }))
        });
        let (mut now, status) = (Instant::now(), PortStatus::default());
        let mut tracker = Tracker::new(ListenerOptions::default());
        tracker.subscribe(now, &subscriber, &status, None);
        for up in ["n a up old:1 1", "n b up new:1 1"] {
            receive(&mut tracker, now, up);
            tracker.finish_reading(now, now, &status);
            // Wait long enough for the first broker to time out.
            now += Duration::from_millis(6_500);
        }
        assert_eq!(*seen.lock().unwrap(), ["+old", "+new", "-old"]);
    }

    #[test]
    fn late_listener_receives_the_whole_fleet() {
        let (now, status) = (Instant::now(), PortStatus::default());
        let mut tracker = Tracker::new(ListenerOptions::default());
        let subscribers = [(); 2].map(|()| Arc::new(subscriber(Arc::new(|| ()))));
        tracker.subscribe(now, &subscribers[0], &status, None);
        receive(&mut tracker, now, "n a up h:1 1");
        // Subscribe while the event is still pending.
        tracker.subscribe(now, &subscribers[1], &status, None);
        tracker.finish_reading(now, now, &status);
        for subscriber in &subscribers {
            let changes = subscriber.inbox.take(|pending| pending.changes.take());
            assert!(matches!(changes[..], [Change::Added(_)]));
            assert_eq!(codes(subscriber), ["fleetFound"]);
        }
        let third = Arc::new(subscriber(Arc::new(|| ())));
        tracker.subscribe(now, &third, &status, None);
        assert_eq!(codes(&third), ["fleetFound"]);
    }

    #[test]
    fn warns_about_long_intervals_from_new_and_known_brokers() {
        let warned = |datagrams: &[&str]| {
            let (now, status) = (Instant::now(), PortStatus::default());
            let mut tracker = Tracker::new(ListenerOptions::default());
            let subscriber = Arc::new(subscriber(Arc::new(|| ())));
            tracker.subscribe(now, &subscriber, &status, None);
            for datagram in datagrams {
                receive(&mut tracker, now, datagram);
            }
            codes(&subscriber).contains(&"longInterval")
        };
        assert!(!warned(&["n a up h:1 600"]));
        assert!(warned(&["n a up h:1 601"]));
        assert!(warned(&["n a up h:1 1", "n a up h:1 86399"]));
        assert!(warned(&["n a up h:1 1", "n b up h:1 86399"]));
    }
}
