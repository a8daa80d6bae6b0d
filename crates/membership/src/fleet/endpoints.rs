//! The endpoint table. An *endpoint* is a `host:port`, and its *owner* is the broker that announces
//! it. Endpoints can be looked up by address, by owner ID, or by the bytes of their last heartbeat.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slab::Slab;

use crate::server::Server;
use crate::trust::{Claim, Origin};
use crate::wire::HostPort;

/// Added to every timeout so that a heartbeat arriving exactly on time still counts.
const SLACK: Duration = Duration::from_millis(1);

/// The size limit, in bytes, for heartbeats cached for the fast path. Longer ones are rare, so we
/// just parse them every time.
const MAX_HEARTBEAT: usize = 256;

/// How long a broker can stay in the fleet after its key is revoked.
const REVOCATION_GRACE_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Endpoints {
    alive_check: Option<Duration>,
    /// The maps below hold indexes into this slab.
    endpoints: Slab<Endpoint>,
    by_address: HashMap<HostPort, usize>,
    by_heartbeat: HashMap<Arc<[u8]>, usize>,
    /// The endpoints owned by each broker ID.
    by_owner: HashMap<Arc<str>, Vec<usize>>,
}

/// An `up` from an endpoint's owner.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat<'a> {
    pub(super) at: Instant,
    pub(super) interval: Duration,
    /// When the signature expires, if the `up` is signed.
    pub(super) expires_at: Option<Instant>,
    pub(super) claim: Claim,
    /// The raw datagram, or `None` to make the next one skip the fast path even if it's identical.
    pub(super) bytes: Option<&'a [u8]>,
}

#[derive(Debug)]
struct Endpoint {
    owner: Arc<Server>,
    /// The interval from the owner's last `up`.
    interval: Duration,
    /// When the last `up`'s signature expires, if it had a valid one.
    expires_at: Option<Instant>,
    /// What the last `up` demanded of its origin, as its repeats do.
    claim: Claim,
    /// The owner's last `up`, byte for byte.
    heartbeat: Option<Arc<[u8]>>,
    /// When the owner times out unless it sends another heartbeat. `None` means never.
    deadline: Option<Instant>,
}

impl Endpoints {
    pub(super) fn new(alive_check: Option<Duration>) -> Self {
        Self {
            alive_check,
            endpoints: Slab::new(),
            by_address: HashMap::new(),
            by_heartbeat: HashMap::new(),
            by_owner: HashMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.endpoints.len()
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Arc<Server>> {
        self.endpoints.iter().map(|(_, endpoint)| &endpoint.owner)
    }

    pub(super) fn owner(&self, address: &HostPort) -> Option<&Arc<Server>> {
        let index = *self.by_address.get(address)?;
        Some(&self.endpoints[index].owner)
    }

    /// Returns whether `id` already owns an endpoint. If it does, the broker may have moved, so
    /// this also caps that endpoint's deadline at `interval` + `alive_check` from now.
    pub(super) fn is_used_elsewhere(&mut self, id: &str, interval: Duration, now: Instant) -> bool {
        let Some(indexes) = self.by_owner.get(id) else {
            return false;
        };
        let soon = deadline(now, interval, self.alive_check, None);
        for &index in indexes {
            let deadline = &mut self.endpoints[index].deadline;
            *deadline = deadline.iter().copied().chain(soon).min();
        }
        true
    }

    /// The fast path. If `bytes` is identical to an owner's last `up` and counts from `origin`,
    /// renews its deadline and returns `true`. Nearly all datagrams are repeats like this, and never
    /// need to be parsed.
    pub(super) fn renew_if_repeat(&mut self, now: Instant, bytes: &[u8], origin: &Origin) -> bool {
        if bytes.len() > MAX_HEARTBEAT {
            return false;
        }
        let Some(&index) = self.by_heartbeat.get(bytes) else {
            return false;
        };
        let endpoint = &mut self.endpoints[index];
        if endpoint
            .expires_at
            .is_some_and(|expires_at| now > expires_at)
            || endpoint.claim.objection(origin).is_some()
        {
            return false;
        }
        endpoint.owner.record_repeat(now, origin.source);
        let (interval, expires_at) = (endpoint.interval, endpoint.expires_at);
        endpoint.deadline = deadline(now, interval, self.alive_check, expires_at);
        true
    }

    /// Clears the fast-path cache so that every broker's next heartbeat is verified against the new
    /// keys. Brokers with a revoked key get at most a minute to switch, even if their interval is
    /// longer.
    pub(super) fn handle_key_change(&mut self, now: Instant, is_trusted: impl Fn(&Server) -> bool) {
        self.by_heartbeat.clear();
        for (_, endpoint) in &mut self.endpoints {
            if !is_trusted(&endpoint.owner) {
                endpoint.interval = endpoint.interval.min(REVOCATION_GRACE_PERIOD);
                let deadline = endpoint
                    .deadline
                    .into_iter()
                    .chain([now + REVOCATION_GRACE_PERIOD]);
                endpoint.deadline = deadline.min();
            }
        }
    }

    /// Assigns an endpoint to the broker that just announced it, replacing any previous entry.
    pub(super) fn insert(&mut self, owner: Arc<Server>, up: Heartbeat<'_>) {
        self.remove(&owner);
        let deadline = deadline(up.at, up.interval, self.alive_check, up.expires_at);
        let bytes = up.bytes.filter(|bytes| bytes.len() <= MAX_HEARTBEAT);
        let heartbeat: Option<Arc<[u8]>> = bytes.map(Into::into);

        let index = self.endpoints.vacant_key();
        self.by_address.insert(owner.address(), index);
        self.by_heartbeat
            .extend(heartbeat.clone().map(|up| (up, index)));
        self.by_owner
            .entry(Arc::clone(&owner.id))
            .or_default()
            .push(index);
        self.endpoints.insert(Endpoint {
            owner,
            interval: up.interval,
            expires_at: up.expires_at,
            claim: up.claim,
            heartbeat,
            deadline,
        });
    }

    /// Removes the endpoint at `server`'s address, if there is one.
    pub(super) fn remove(&mut self, server: &Server) {
        let Some(index) = self.by_address.remove(&server.address()) else {
            return;
        };
        let endpoint = self.endpoints.remove(index);
        if let Some(heartbeat) = &endpoint.heartbeat {
            self.by_heartbeat.remove(heartbeat);
        }
        if let Some(owned) = self.by_owner.get_mut(&endpoint.owner.id) {
            owned.retain(|other| *other != index);
            if owned.is_empty() {
                self.by_owner.remove(&endpoint.owner.id);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = self.endpoints.iter();
        deadlines
            .filter_map(|(_, endpoint)| endpoint.deadline)
            .min()
    }

    /// Returns the owners whose deadlines have passed, earliest first.
    pub(super) fn overdue(&self, as_of: Instant) -> Vec<Arc<Server>> {
        let endpoints = self.endpoints.iter().map(|(_, endpoint)| endpoint);
        let mut overdue: Vec<_> = endpoints
            .filter(|endpoint| endpoint.deadline.is_some_and(|deadline| deadline <= as_of))
            .collect();
        overdue.sort_by_key(|endpoint| endpoint.deadline);
        overdue
            .iter()
            .map(|endpoint| Arc::clone(&endpoint.owner))
            .collect()
    }

    /// Extends each deadline to at least one interval from `now`.
    pub(super) fn grant_grace(&mut self, now: Instant) {
        for (_, endpoint) in &mut self.endpoints {
            let grace = deadline(now, endpoint.interval, Some(Duration::ZERO), None);
            endpoint.deadline = endpoint
                .deadline
                .and_then(|deadline| Some(deadline.max(grace?)));
        }
    }
}

/// Computes a broker's deadline from the arrival of its last `up`, capped at the signature's
/// expiry. Returns `None` if it never times out.
fn deadline(
    last_heard: Instant,
    interval: Duration,
    alive_check: Option<Duration>,
    expires_at: Option<Instant>,
) -> Option<Instant> {
    let timeout = interval.checked_add(alive_check?)?.checked_add(SLACK)?;
    let times_out_at = last_heard.checked_add(timeout);
    times_out_at.into_iter().chain(expires_at).min()
}
