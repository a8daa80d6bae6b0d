//! Tracks the other brokers, including their health and how many messages each has received.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::ExponentialBackoff;
use futures_util::future::join_all;
use imqueue_common::Level;
use imqueue_membership::{Change, Scheme, Signatures};
use imqueue_redis::{ConnectionAddr, ConnectionInfo, RedisErrorKind, backoff};
use imqueue_udp::{Listener, ListenerOptions, StartError};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::keys::queue_of;
use super::list::ListEntry;
use super::plan::{Capacity, Fill, choose};
use super::source::Batch;
use super::target::{Target, TargetError};
use crate::log;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// How long it can take consumers to find a new broker.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How long to wait before confirming that a queue is unread. A presence key takes much less than
/// this to appear or expire on all brokers.
const CONFIRM_DELAY: Duration = Duration::from_millis(500);

/// Bounds the drain's socket and memory use in very large fleets.
const MAX_CONNECTIONS: usize = 128;

#[derive(Clone)]
pub(crate) enum Discovery {
    List(Vec<ListEntry>),
    Heartbeats(ListenerOptions),
}

/// The result of trying to write a batch.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum WriteOutcome {
    Written,
    /// The chosen broker didn't accept the batch, but another one might.
    Retry,
    /// No broker can take the batch.
    NoRoom,
}

pub(super) struct Peer {
    pub(super) info: ConnectionInfo,
    pub(super) moved: u64,
    /// Whether the broker restarted after we moved messages to it, which may have lost them.
    pub(super) has_restarted: bool,
    run_id: String,
    /// Why the broker isn't connected.
    pub(super) error: Option<TargetError>,
    target: Option<Target>,
    is_announced: bool,
    /// With `--signatures warn`, unsigned brokers are untrusted and only used if there are no
    /// signed ones.
    is_trusted: bool,
    failures: u32,
    /// Keys that this broker rejected because of their type or its ACL.
    rejected_keys: HashSet<String>,
    /// When to try connecting next, or `None` while connected or connecting.
    connect_at: Option<Instant>,
    delays: ExponentialBackoff,
}

impl Peer {
    fn fail(&mut self, error: TargetError) {
        if matches!(error, TargetError::Client(_)) {
            log::warn_once(&format!("skipping {}: {error}", self.info.addr));
        }
        self.connect_at = self.delays.next().map(|delay| Instant::now() + delay);
        (self.target, self.error) = (None, Some(error));
    }
}

pub(super) struct Peers {
    /// Every broker discovered so far. Entries are never removed, so indexes stay valid.
    pub(super) all: Vec<Peer>,
    source: ConnectionInfo,
    /// Usually a single listener. `--signatures warn` puts a second one in front, which requires
    /// signatures. Either way, the first reports trusted brokers and the last uses the user's
    /// settings.
    listeners: Vec<Listener>,
    /// When we should have received a heartbeat from every broker.
    discovery_done_at: Instant,
    connecting: JoinSet<(usize, Result<Target, TargetError>)>,
    /// The next DNS lookup for `--to`. Empty when discovery uses heartbeats.
    lookup: JoinSet<Vec<ListEntry>>,
}

impl Peers {
    pub(super) async fn new(
        source: ConnectionInfo,
        discovery: Discovery,
        interval: Duration,
    ) -> Result<Self, StartError> {
        let mut peers = Self {
            all: Vec::new(),
            source,
            listeners: Vec::new(),
            discovery_done_at: Instant::now(),
            connecting: JoinSet::new(),
            lookup: JoinSet::new(),
        };
        match discovery {
            Discovery::List(list) => peers.use_list(resolve(list).await),
            Discovery::Heartbeats(options) => {
                if options.fleet.signatures == Signatures::Warn {
                    let mut strict = options.clone();
                    strict.fleet.signatures = Signatures::Require;
                    peers
                        .listeners
                        .push(Listener::start(strict, Arc::new(|| {}))?);
                }
                peers
                    .listeners
                    .push(Listener::start(options, Arc::new(|| {}))?);
                peers.discovery_done_at += interval + Duration::from_millis(200);
            }
        }
        Ok(peers)
    }

    fn entry(&mut self, addr: ConnectionAddr, announces_tls: bool) -> &mut Peer {
        let index = self
            .all
            .iter()
            .position(|peer| peer.info.addr == addr)
            .unwrap_or(self.all.len());
        if index == self.all.len() {
            self.all.push(Peer {
                info: self.source.for_peer(addr, announces_tls),
                moved: 0,
                has_restarted: false,
                run_id: String::new(),
                error: None,
                target: None,
                is_announced: true,
                is_trusted: false,
                failures: 0,
                rejected_keys: HashSet::new(),
                connect_at: Some(Instant::now()),
                delays: backoff(RETRY_DELAY),
            });
        }
        &mut self.all[index]
    }

    /// Processes new heartbeats and completed connection attempts, then starts any attempts that
    /// are due. It never blocks, so a hung broker can't delay the others.
    pub(super) fn refresh(&mut self, source_run_id: &str) {
        self.read_heartbeats();
        if let Some(Ok(list)) = self.lookup.try_join_next() {
            self.use_list(list);
        }
        while let Some(Ok((index, result))) = self.connecting.try_join_next() {
            let result = result.and_then(|target| {
                let mut others = self.capacities();
                match others.any(|(other, _)| self.all[other].run_id == target.run_id) {
                    true => Err(TargetError::Duplicate),
                    false => Ok(target),
                }
            });
            let peer = &mut self.all[index];
            match result {
                Ok(target) => {
                    peer.has_restarted |= peer.moved > 0 && peer.run_id != target.run_id;
                    peer.run_id.clone_from(&target.run_id);
                    (peer.target, peer.error) = (Some(target), None);
                }
                Err(error) => peer.fail(error),
            }
        }
        let (now, is_eligible) = (Instant::now(), self.eligibility());
        let open = self
            .all
            .iter()
            .filter(|peer| peer.connect_at.is_none())
            .count();
        let due = self.all.iter_mut().enumerate().filter(|(_, peer)| {
            is_eligible(peer) && peer.connect_at.is_some_and(|connect_at| connect_at <= now)
        });
        for (index, peer) in due.take(MAX_CONNECTIONS - open) {
            peer.connect_at = None;
            let target = Target::open(peer.info.clone(), source_run_id.to_owned());
            self.connecting.spawn(async move { (index, target.await) });
        }
    }

    /// Makes the listed addresses the only targets, and schedules the next lookup.
    fn use_list(&mut self, list: Vec<ListEntry>) {
        self.all
            .iter_mut()
            .for_each(|peer| peer.is_announced = false);
        for entry in &list {
            for addr in &entry.found {
                let peer = self.entry(addr.clone(), false);
                (peer.is_announced, peer.is_trusted) = (true, true);
                entry.configure(&mut peer.info);
            }
        }
        self.lookup.spawn(async {
            sleep(LOOKUP_INTERVAL).await;
            resolve(list).await
        });
    }

    fn read_heartbeats(&mut self) {
        for number in 0..self.listeners.len() {
            let batch = self.listeners[number].take();
            if number + 1 == self.listeners.len() {
                let problems = batch
                    .log_records
                    .iter()
                    .filter(|record| record.level() > Level::Info);
                problems.for_each(|record| log::write(record.level(), &record.to_string()));
            }
            for change in batch.changes {
                let (server, is_announced) = match change {
                    Change::Removed(server, _) => (server, false),
                    Change::Added(server)
                    | Change::Renewed(server)
                    | Change::Updated { server, .. } => (server, true),
                };
                let addr = ConnectionAddr::Tcp(server.host.to_string(), server.port);
                let peer = self.entry(addr, server.scheme == Some(Scheme::Tls));
                // An unsigned `down` must not remove a signed broker.
                if number == 0 || !peer.is_trusted {
                    (peer.is_announced, peer.is_trusted) =
                        (is_announced, is_announced && number == 0);
                }
            }
        }
    }

    /// Returns a filter for the brokers that may receive our password and messages.
    fn eligibility(&self) -> impl Fn(&Peer) -> bool + use<> {
        let has_trusted = self.all.iter().any(|peer| {
            peer.is_trusted && matches!(peer.error, None | Some(TargetError::Client(_)))
        });
        let allows_untrusted = !has_trusted && self.discovery_done_at <= Instant::now();
        move |peer| peer.is_announced && (peer.is_trusted || allows_untrusted)
    }

    /// Whether discovery is over and every connection attempt has succeeded or failed.
    pub(super) fn is_complete(&self) -> bool {
        self.discovery_done_at <= Instant::now()
            && self.all.iter().all(|peer| {
                peer.connect_at.is_some() || peer.target.is_some() || peer.error.is_some()
            })
    }

    pub(super) fn is_source_announced(&self) -> bool {
        self.all
            .iter()
            .any(|peer| peer.is_announced && matches!(peer.error, Some(TargetError::Source)))
    }

    /// Yields the index and capacity of each writable broker.
    pub(super) fn capacities(&self) -> impl Iterator<Item = (usize, Capacity)> {
        let is_eligible = self.eligibility();
        self.all
            .iter()
            .enumerate()
            .filter_map(move |(index, peer)| {
                let capacity = Capacity {
                    failures: peer.failures,
                    ..peer.target.as_ref()?.capacity
                };
                is_eligible(peer).then_some((index, capacity))
            })
    }

    pub(super) fn rejects(&self, key: &str) -> bool {
        self.all.iter().any(|peer| peer.rejected_keys.contains(key))
    }

    pub(super) fn batch_limits(&self, fill: Fill) -> (u64, u64) {
        let largest = self
            .capacities()
            .map(|(_, capacity)| capacity.batch_limits(fill))
            .max();
        largest.unwrap_or((1, 0))
    }

    /// Rechecks every connected broker and updates its memory usage.
    pub(super) async fn check_all(&mut self) {
        let check = async |peer: &mut Peer| {
            if let Some(target) = &mut peer.target
                && let Err(error) = target.check().await
            {
                peer.fail(error);
            }
        };
        join_all(self.all.iter_mut().map(check)).await;
    }

    /// Checks which targets have a reader for each of `queues`.
    pub(super) async fn look_up_readers(&mut self, queues: &BTreeSet<&str>) {
        let queues = Vec::from_iter(queues.iter().copied());
        let look_up = async |peer: &mut Peer| {
            if let Some(target) = &mut peer.target
                && let Err(error) = target.look_up_readers(&queues).await
            {
                peer.fail(error);
            }
        };
        join_all(self.all.iter_mut().map(look_up)).await;
    }

    /// Warns about targets that a queue's consumers aren't reading. The drain routes around those,
    /// so senders might never notice the problem.
    pub(super) async fn warn_about_unread_queues(&mut self, queues: &BTreeSet<String>) {
        let queues = queues.iter().map(String::as_str).collect();
        let suspected = self.find_unread_queues(&queues).await;
        if suspected.is_empty() {
            return;
        }
        sleep(CONFIRM_DELAY).await;
        for (index, queue) in &suspected & &self.find_unread_queues(&queues).await {
            log::warn_once(&format!(
                "{}: nobody reads {queue} on this broker. Check that its consumers can discover and reach it",
                self.all[index].info.addr
            ));
        }
    }

    /// Returns a `(target index, queue)` pair for each queue that's read on other targets but not
    /// that one.
    async fn find_unread_queues<'a>(
        &mut self,
        queues: &BTreeSet<&'a str>,
    ) -> BTreeSet<(usize, &'a str)> {
        self.look_up_readers(queues).await;
        let peers = self.all.iter().enumerate();
        let targets = peers.filter_map(|(index, peer)| Some((index, peer.target.as_ref()?)));
        let mut unread = BTreeSet::new();
        for &queue in queues {
            let has_reader = |target: &Target| target.has_reader.get(queue).copied();
            if targets
                .clone()
                .any(|(_, target)| has_reader(target) == Some(true))
            {
                let missed = targets.clone().filter(|(_, target)| {
                    has_reader(target) == Some(false) && target.opened_at.elapsed() >= SETTLE_TIME
                });
                unread.extend(missed.map(|(index, _)| (index, queue)));
            }
        }
        unread
    }

    /// Returns the index of the best target with room. Senders can't track a moved message or
    /// rescue it if it's stranded, so we prefer brokers where the queue has a reader.
    fn best_target(&self, key: &str, batch: &Batch, fill: Fill) -> Option<usize> {
        let accepts = |(index, _): &(usize, _)| !self.all[*index].rejected_keys.contains(key);
        let has_reader = |(index, _): &(usize, _)| {
            let target = self.all[*index].target.as_ref();
            target.is_some_and(|target| target.has_reader.get(queue_of(key)) == Some(&true))
        };
        let candidates = || self.capacities().filter(accepts);
        choose(candidates().filter(has_reader), batch.cost(), fill)
            .or_else(|| choose(candidates(), batch.cost(), fill))
            .map(|(index, _)| index)
    }

    /// Tries to write a batch to the best broker.
    pub(super) async fn write(&mut self, key: &str, batch: &Batch, fill: Fill) -> WriteOutcome {
        let Some(index) = self.best_target(key, batch, fill) else {
            return WriteOutcome::NoRoom;
        };
        let peer = &mut self.all[index];
        let target = peer.target.as_mut().expect("only targets have a capacity");
        let result = match target.check().await {
            Ok(()) if target.capacity.fits(batch.cost(), fill) => target
                .write(key, batch)
                .await
                .inspect_err(|_| peer.failures += 1),
            checked => checked.map(|()| false),
        };
        match result {
            Ok(true) => {
                if let Err(error) = target.write_reasons(key, batch).await {
                    peer.fail(error);
                }
                peer.moved += batch.len();
                return WriteOutcome::Written;
            }
            Ok(false) => {}
            Err(TargetError::Client(error))
                if matches!(
                    error.kind(),
                    RedisErrorKind::WrongType
                        | RedisErrorKind::KeyDenied
                        | RedisErrorKind::CommandDenied
                ) =>
            {
                log::warn_once(&format!("{} rejected {key}: {error}", peer.info.addr));
                peer.rejected_keys.insert(key.to_owned());
            }
            Err(error) => peer.fail(error),
        }
        WriteOutcome::Retry
    }
}

async fn resolve(list: Vec<ListEntry>) -> Vec<ListEntry> {
    join_all(list.into_iter().map(ListEntry::resolve)).await
}
