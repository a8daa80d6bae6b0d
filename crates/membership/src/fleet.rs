//! The fleet rules, which decide who owns each endpoint and for how long. Rule numbers match
//! `docs/protocol.md`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::{FleetConfig, Signatures};
use crate::counters::FleetCounters;
use crate::event::{Event, RemovalReason};
use crate::keys::{AuthError, Keys, Signature};
use crate::outcome::{IgnoreReason, Outcome};
use crate::server::{LastUp, Server};
use crate::trust::{Claim, Origin};
use crate::wire::{self, Datagram, DatagramKind};

use self::endpoints::{Endpoints, Heartbeat};
use self::replay_guard::ReplayGuard;

mod endpoints;
mod replay_guard;

/// How long after a broker's `down` its `up`s are ignored as out of order (rule 8).
pub const TOMBSTONE_TTL: Duration = Duration::from_secs(1);

/// The maximum number of recent `down`s to remember (rule 8).
const MAX_TOMBSTONES: usize = 64;

/// How long a broker must be silent before a full fleet can evict it (rule 10).
const EVICTABLE_AFTER: Duration = Duration::from_secs(10);

/// Tracks announced brokers according to the rules in `docs/protocol.md`.
///
/// Pass each datagram to [`handle_datagram`](Self::handle_datagram), and call
/// [`handle_timeout`](Self::handle_timeout) at the time returned by
/// [`poll_timeout`](Self::poll_timeout). Both handlers append any changes to `events`. All times
/// must come from the same clock.
///
/// The API follows `quinn-proto`'s sans-I/O pattern, and deadlines match core's
/// `UDPWorker.serverAliveWait`.
#[derive(Debug)]
pub struct Fleet {
    config: FleetConfig,
    endpoints: Endpoints,
    /// Brokers that recently sent `down`, newest first.
    tombstones: VecDeque<(Instant, Arc<Server>)>,
    /// The earliest time a broker could become evictable (rule 10). Cached so that a full fleet
    /// isn't scanned on every datagram.
    full_until: Option<Instant>,
    keys: Keys,
    replay_guard: ReplayGuard,
    /// Why the last datagram failed authentication, if it did.
    auth_error: Option<AuthError>,
    counters: FleetCounters,
}

impl Fleet {
    /// Creates an empty fleet.
    pub fn new(config: FleetConfig) -> Self {
        Self {
            endpoints: Endpoints::new(config.alive_check),
            config,
            tombstones: VecDeque::new(),
            full_until: None,
            keys: Keys::default(),
            replay_guard: ReplayGuard::default(),
            auth_error: None,
            counters: FleetCounters::default(),
        }
    }

    /// Replaces the keys used to verify signatures. A broker whose key was revoked must switch to a
    /// valid one within a minute, or by its deadline if that comes first.
    pub fn set_keys(&mut self, now: Instant, keys: Keys) {
        self.keys = keys;
        self.replay_guard.retain(|key| self.keys.contains(key));
        let is_trusted = |server: &Server| is_trusted(server, &self.keys);
        self.endpoints.handle_key_change(now, is_trusted);
    }

    /// Sets the wall-clock time that corresponds to `now`. Signature timestamps are checked against
    /// it, so call this regularly when signatures are enabled.
    pub fn set_unix_millis(&mut self, now: Instant, unix_millis: u64) {
        self.replay_guard.set_unix_millis(now, unix_millis);
    }

    /// Parses a datagram that arrived from `origin` at `now`, and applies the fleet rules.
    /// Deadlines aren't checked until [`handle_timeout`](Self::handle_timeout).
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        bytes: &[u8],
        origin: impl Into<Origin>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let (bytes, origin) = (wire::trim_end(bytes), &origin.into());
        self.auth_error = None;
        let outcome = if self.endpoints.renew_if_repeat(now, bytes, origin) {
            self.counters.ups += 1;
            Outcome::Repeated
        } else {
            match Datagram::parse(bytes) {
                Ok(datagram) => self.verify_and_handle(&datagram, now, bytes, origin, events),
                Err(error) => Outcome::Rejected(error),
            }
        };
        self.counters.count(outcome);
        outcome
    }

    /// Returns why the last datagram failed authentication, if it did. Under [`Signatures::Warn`],
    /// it may have been accepted anyway.
    pub fn auth_error(&self) -> Option<AuthError> {
        self.auth_error
    }

    /// Removes brokers whose deadlines have passed, earliest first (rule 5).
    ///
    /// Every datagram that arrived before `as_of` must already be handled, since any of them could
    /// be a heartbeat. If some are still unread, pass a time from before they arrived.
    pub fn handle_timeout(&mut self, as_of: Instant, events: &mut Vec<Event>) {
        for server in self.endpoints.overdue(as_of) {
            let reason = timeout_reason(&server, &self.keys);
            self.remove(server, reason, events);
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next, or `None` if no broker
    /// has a deadline.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.endpoints.next_deadline()
    }

    /// Gives every broker at least one more interval to send a heartbeat. Call this when heartbeats
    /// may have been lost (rule 12).
    pub fn grant_grace(&mut self, now: Instant) {
        self.endpoints.grant_grace(now);
    }

    /// Iterates over the brokers in arbitrary order.
    pub fn servers(&self) -> impl Iterator<Item = &Arc<Server>> {
        self.endpoints.owners()
    }

    /// Returns the number of brokers.
    pub fn len(&self) -> usize {
        self.endpoints.len()
    }

    /// Returns `true` if there are no brokers.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the fleet's cumulative statistics.
    pub fn counters(&self) -> &FleetCounters {
        &self.counters
    }

    fn verify_and_handle(
        &mut self,
        datagram: &Datagram<'_>,
        now: Instant,
        bytes: &[u8],
        origin: &Origin,
        events: &mut Vec<Event>,
    ) -> Outcome {
        self.counters.count_kind(datagram.kind);
        let mut last_up = LastUp {
            at: now,
            source: origin.source,
            key: None,
        };
        let mut heartbeat = Heartbeat {
            at: now,
            interval: datagram.interval,
            expires_at: None,
            claim: Claim::new(&datagram.host),
            bytes: Some(bytes),
        };
        // Rule 14. It comes first, or another host's signature could make that of our own broker at
        // the same address look like a replay.
        if let Some(reason) = heartbeat.claim.objection(origin) {
            return self.ignore(datagram, reason);
        }
        heartbeat.claim.needs_trust = self.config.signatures != Signatures::Off;
        if matches!(
            self.config.signatures,
            Signatures::Warn | Signatures::Require
        ) {
            match self.verify(datagram, now, bytes) {
                Ok((signature, expires_at)) => {
                    heartbeat.claim.needs_trust = false;
                    heartbeat.expires_at = Some(expires_at);
                    if self.config.signatures == Signatures::Require {
                        last_up.key = Some(signature.key);
                    }
                }
                Err(auth_error) => {
                    self.auth_error = Some(auth_error);
                    self.counters.unauthenticated[auth_error.index()] += 1;
                    if self.config.signatures == Signatures::Require {
                        return Outcome::Unauthenticated;
                    }
                    // Keep this heartbeat off the fast path, so that repeats are flagged too.
                    heartbeat.bytes = None;
                }
            }
        }
        // Rule 13.
        match heartbeat.claim.objection(origin) {
            Some(reason) => self.ignore(datagram, reason),
            None => self.handle(datagram, last_up, heartbeat, events),
        }
    }

    /// Blames the fleet name if it's excluded too, since fixing `reason` wouldn't help then.
    fn ignore(&self, datagram: &Datagram<'_>, reason: IgnoreReason) -> Outcome {
        Outcome::Ignored(match self.config.accepts(&datagram.name) {
            true => reason,
            false => IgnoreReason::Name,
        })
    }

    /// Verifies the signature and checks for replays. Returns the signature and its expiry.
    fn verify<'a>(
        &mut self,
        datagram: &Datagram<'_>,
        now: Instant,
        bytes: &'a [u8],
    ) -> Result<(Signature<'a>, Instant), AuthError> {
        let signature = Signature::parse(bytes).ok_or(AuthError::Unsigned)?;
        self.keys.verify(&signature)?;
        let address = datagram.address();
        let owner = self.endpoints.owner(&address);
        if datagram.kind == DatagramKind::Down
            && owner.is_some_and(|owner| *owner.id != *datagram.id)
        {
            // Rule 7 will ignore this `down`. Recording its timestamp could make the owner's next
            // announcement look like a replay.
            return Ok((signature, now));
        }
        let timeout = self.config.alive_check.unwrap_or_default();
        let timeout = timeout.saturating_add(datagram.interval);
        let expires_at = self
            .replay_guard
            .check(now, datagram, &signature, timeout)?;
        Ok((signature, expires_at))
    }

    /// Applies the first fleet rule that matches. The match arms are in order of precedence.
    fn handle(
        &mut self,
        datagram: &Datagram<'_>,
        last_up: LastUp,
        heartbeat: Heartbeat<'_>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let now = heartbeat.at;
        let id = &*datagram.id;
        let address = datagram.address();
        let owner = self.endpoints.owner(&address).cloned();
        let is_accepted = self.config.accepts(&datagram.name);
        let server = match (datagram.kind, owner) {
            // Rule 9.
            (DatagramKind::Up, Some(owner)) if !is_accepted => {
                self.remove(owner, RemovalReason::Replaced, events);
                return Outcome::Changed;
            }
            _ if !is_accepted => return Outcome::Ignored(IgnoreReason::Name),
            // Rule 6.
            (DatagramKind::Down, Some(owner)) if *owner.id == *id => {
                self.tombstones.truncate(MAX_TOMBSTONES - 1);
                self.tombstones.push_front((now, Arc::clone(&owner)));
                self.remove(owner, RemovalReason::Leaving, events);
                return Outcome::Changed;
            }
            // Rule 7.
            (DatagramKind::Down, _) => return Outcome::Ignored(IgnoreReason::Late),
            // Rule 2.
            (DatagramKind::Up, Some(owner)) if *owner.id == *id => {
                owner.renew(last_up);
                self.endpoints.insert(owner, heartbeat);
                return Outcome::Refreshed;
            }
            // Rule 8.
            (DatagramKind::Up, _) if self.has_left(datagram, now) => {
                return Outcome::Ignored(IgnoreReason::Late);
            }
            // Rule 3.
            (DatagramKind::Up, Some(previous)) => {
                let server = Arc::new(Server::new(datagram, last_up));
                self.counters.updated += 1;
                events.push(Event::Updated {
                    server: Arc::clone(&server),
                    previous,
                });
                server
            }
            // Rule 4.
            (DatagramKind::Up, None)
                if self.endpoints.is_used_elsewhere(id, datagram.interval, now) =>
            {
                return Outcome::Ignored(IgnoreReason::OtherAddress);
            }
            // Rule 10.
            (DatagramKind::Up, None) if !self.ensure_capacity(now, events) => {
                return Outcome::Ignored(IgnoreReason::FleetFull);
            }
            // Rule 1.
            (DatagramKind::Up, None) => {
                let server = Arc::new(Server::new(datagram, last_up));
                self.counters.added += 1;
                events.push(Event::Added(Arc::clone(&server)));
                server
            }
        };
        self.endpoints.insert(server, heartbeat);
        Outcome::Changed
    }

    fn remove(&mut self, server: Arc<Server>, reason: RemovalReason, events: &mut Vec<Event>) {
        self.endpoints.remove(&server);
        self.counters.removed += 1;
        self.counters.lapsed += u64::from(reason == RemovalReason::Lapsed);
        events.push(Event::Removed(server, reason));
    }

    /// Whether this broker sent `down` for the same endpoint within [`TOMBSTONE_TTL`].
    fn has_left(&self, up: &Datagram<'_>, now: Instant) -> bool {
        self.tombstones
            .iter()
            .take_while(|(left_at, _)| now.saturating_duration_since(*left_at) < TOMBSTONE_TTL)
            .any(|(_, server)| {
                *server.id == *up.id && *server.host == *up.host && server.port == up.port
            })
    }

    /// Tries to make room for a new broker, and returns whether there is any. A full fleet evicts
    /// the broker it heard from least recently, provided that was at least [`EVICTABLE_AFTER`] ago.
    fn ensure_capacity(&mut self, now: Instant, events: &mut Vec<Event>) -> bool {
        if self.endpoints.len() < self.config.max_brokers {
            return true;
        }
        if self.full_until.is_some_and(|until| now < until) {
            return false;
        }
        let servers = self.endpoints.owners();
        let Some(server) = servers.min_by_key(|server| server.last_heard()).cloned() else {
            return false;
        };
        let evictable_at = server.last_heard() + EVICTABLE_AFTER;
        if now < evictable_at {
            self.full_until = Some(evictable_at);
            return false;
        }
        let reason = timeout_reason(&server, &self.keys);
        self.remove(server, reason, events);
        true
    }
}

/// Picks the removal reason for a silent broker. Queues keep using a lapsed broker as long as it
/// responds, so one with a revoked key needs a different reason.
fn timeout_reason(server: &Server, keys: &Keys) -> RemovalReason {
    match is_trusted(server, keys) {
        true => RemovalReason::Lapsed,
        false => RemovalReason::Unauthenticated,
    }
}

/// Whether the broker's signing key is still valid. Always true unless signatures are required.
fn is_trusted(server: &Server, keys: &Keys) -> bool {
    server.key().is_none_or(|key| keys.contains(key))
}
