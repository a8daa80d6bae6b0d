//! Finds abandoned leases.
//!
//! Our consumers have a heartbeat and an index, which `leases/` monitors. The sweep covers leases
//! that only have an expiry, which come from stock services and reply queues. If one of our own
//! leases has expired, the sweep just adds it back to its consumer's index.
//!
//! Before a lease expires, its owner must be absent in two sweeps in a row, as in core. One isn't
//! enough, since a live worker may be reconnecting.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use futures_util::future::join_all;
use imqueue_redis::keys::{Lease, alive_key, printable};
use tokio::time::sleep;

use super::{Sweep, escape};
use crate::system::unix_millis;

/// How long a suspect lease's owner has to finish or renew it. It may have just stalled along with
/// its broker.
pub(super) const LEASE_GRACE: Duration = Duration::from_secs(2);

/// How we may find out whether an owner is gone. See [`QueueOptions`](crate::QueueOptions).
#[derive(Default, Hash)]
pub(super) struct OwnerChecks {
    pub(super) lists_clients: bool,
    pub(super) checks_alive_keys: bool,
}

/// What a lease's fate depends on.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Evidence<'a> {
    /// It has expired.
    Expiry,
    /// Whether this owner has a connection.
    Connection(&'a str),
    /// Whether any of these keys exists.
    AliveKeys(Vec<String>),
}

impl Sweep<'_> {
    /// Reports leases that have expired, or whose process is gone, to the lease table.
    pub(super) async fn find_suspect_leases(
        &mut self,
        prefixes: &BTreeMap<String, OwnerChecks>,
    ) -> Option<()> {
        let seen_at = unix_millis();
        let were_ownerless = mem::take(&mut self.ownerless);
        // On a large database, this scan may not reach the last one's keys.
        let mut keys = were_ownerless.clone();
        for prefix in prefixes.keys() {
            keys.extend(self.scan(&format!("{}:*:worker:*", escape(prefix))).await?);
        }
        // The keys are sorted, so each consumer's leases are handled in the same rounds.
        let mut suspects = BTreeMap::<_, Vec<_>>::new();
        for key in &keys {
            if let Some(evidence) = self.evidence_for(key, prefixes, seen_at) {
                suspects.entry(evidence).or_default().push(key);
            }
        }
        if suspects.is_empty() {
            return Some(());
        }
        sleep(LEASE_GRACE).await;
        let connected = self.connected_owners(&suspects).await;
        let is_gone = async |evidence: &Evidence<'_>| match evidence {
            Evidence::Expiry => true,
            Evidence::Connection(owner) => connected
                .as_ref()
                .is_some_and(|owners| !owners.contains(&printable(owner))),
            Evidence::AliveKeys(keys) => self.sum_over_keys("EXISTS", keys).await == Some(0),
        };
        let verdicts = join_all(suspects.keys().map(is_gone)).await;
        self.context.leases(|table, _| {
            for ((evidence, keys), is_gone) in suspects.iter().zip(verdicts) {
                for key in keys.iter().filter(|_| is_gone) {
                    if *evidence == Evidence::Expiry || were_ownerless.contains(*key) {
                        table.on_suspect_lease(&self.broker.endpoint, key);
                    } else {
                        self.ownerless.insert(key.to_string());
                    }
                }
            }
        });
        Some(())
    }

    /// Returns `None` if the key isn't a lease, or is one that we have no reason or way to check.
    fn evidence_for<'k>(
        &self,
        key: &'k str,
        prefixes: &BTreeMap<String, OwnerChecks>,
        now: u64,
    ) -> Option<Evidence<'k>> {
        let lease = Lease::parse(key)?;
        if lease.expiry < now {
            return Some(Evidence::Expiry);
        }
        let has_heartbeat = lease.consumer_and_number().is_some();
        let owner = lease
            .owner
            .filter(|owner| !has_heartbeat && *owner != self.context.settings.owner)?;
        // Both prefixes and names can contain colons, so the owner's prefix may be longer than ours.
        let splits = lease.queue.match_indices(':');
        let mut candidates = splits
            .map(|(end, _)| &lease.queue[..end])
            .skip_while(|prefix| !prefixes.contains_key(*prefix))
            .peekable();
        let checks = &prefixes[*candidates.peek()?];
        if checks.checks_alive_keys && lease.has_alive_key() {
            let keys = candidates.map(|prefix| alive_key(prefix, owner));
            return Some(Evidence::AliveKeys(keys.collect()));
        }
        checks.lists_clients.then_some(Evidence::Connection(owner))
    }

    /// Returns `None` if no lease depends on the answer, or Redis won't give one.
    async fn connected_owners(
        &self,
        suspects: &BTreeMap<Evidence<'_>, Vec<&String>>,
    ) -> Option<BTreeSet<String>> {
        let keys = suspects
            .iter()
            .filter(|(evidence, _)| matches!(evidence, Evidence::Connection(_)))
            .flat_map(|(_, keys)| keys.iter().copied());
        // CLIENT LIST is expensive, and most of these leases are gone by now.
        if self.sum_over_keys("EXISTS", &Vec::from_iter(keys)).await? == 0 {
            return None;
        }
        let clients = self.clients(self.broker).await?;
        Some(clients.into_iter().map(|client| client.owner).collect())
    }
}
