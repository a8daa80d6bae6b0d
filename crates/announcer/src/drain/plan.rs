//! Drain planning: which keys are queues, how large each batch is, where it goes, and when the
//! drain is done. Nothing here does I/O or reads a clock.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::Duration;

use imqueue_redis::keys::{ClientName, Lease, printable};

use super::keys::{KeyType, Layout};

/// How long Redis must go without new messages to count as empty. At the default interval, that's
/// long enough for a service that missed every `down` to notice that heartbeats have stopped.
pub(super) const QUIET_PERIOD: Duration = Duration::from_secs(6);

pub(super) const MAX_BATCH_LEN: u64 = 2000;
/// Lease batches are smaller because each lease takes four commands to write, and its consumer
/// can't find it while it's in transit.
pub(super) const MAX_LEASE_BATCH_LEN: u64 = 250;
const MAX_BATCH_BYTES: u64 = 1024 * 1024;

/// Redis's memory overhead for a delayed message, in bytes: its sorted set node and its timer key.
const SORTED_SET_OVERHEAD: u64 = 120;
const TIMER_BYTES: u64 = 140;

/// Redis's memory overhead for a lease, in bytes: its key, list and index entry.
pub(super) const LEASE_OVERHEAD: u64 = 700;

/// Redis's memory usage for a dead letter's reason: its rounded-up length, its field and its entry.
pub(super) fn reason_cost(bytes: u64) -> u64 {
    bytes + bytes / 4 + 100
}

/// A list or a sorted set.
#[derive(Clone, Debug)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) key_type: KeyType,
    pub(super) len: u64,
    /// Memory usage, or zero if the scan didn't measure it.
    pub(super) bytes: u64,
    /// Whether the first and last elements are messages. Only some of a queue's leases are sampled.
    pub(super) has_messages: bool,
}

/// A key whose messages need to move.
#[derive(Debug)]
pub(super) struct Move {
    pub(super) key: Key,
    /// The key to write to on the target.
    pub(super) destination: String,
    pub(super) origin: Origin,
}

impl Move {
    /// Whether this is a lease that hasn't been staged yet. Leases are staged one batch at a time,
    /// just before they move, so that even with 100,000 of them, each is only missing for a moment.
    pub(super) fn is_lease(&self) -> bool {
        matches!(
            self.origin,
            Origin::AbandonedLease { .. } | Origin::RunningLease
        ) && self.key.len == 1
    }

    /// The key that this move is scheduled under. Leases share their queue's turn.
    pub(super) fn turn(&self) -> &str {
        Lease::parse(&self.destination).map_or(&self.destination, |lease| lease.queue)
    }
}

/// Where a move's messages come from. Moves are sorted in this order so that the oldest go first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Origin {
    Staged,
    AbandonedLease {
        expiry: u64,
    },
    /// The lease is recreated on the target, where its consumer will find it.
    RunningLease,
    Queue,
}

/// Which leases to move even though their consumers are still connected.
///
/// A stock service's message is requeued, so its handler may run twice. Our transport's leases stay
/// leases on the target, so every variant except `None` moves all of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reclaim {
    None,
    /// Leases that expired before this time, in Unix milliseconds. Core would requeue these too.
    ExpiredAt(u64),
    All,
}

/// What to do with each key.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) moves: Vec<Move>,
    /// Leases held by running jobs, which the drain waits for.
    pub(super) running: Vec<Key>,
    /// Other applications' keys, which are left alone.
    pub(super) foreign: Vec<Key>,
}

impl Plan {
    /// Classifies `keys`. `clients` is `None` if we couldn't list connections. Each prefix must end
    /// with `:`.
    pub(super) fn new(
        keys: Vec<Key>,
        clients: Option<&[ClientName]>,
        prefixes: &[String],
        reclaim: Reclaim,
    ) -> Self {
        let known = clients.unwrap_or_default();
        let connected: HashSet<_> = known.iter().map(|client| &*client.queue).collect();
        let read: HashSet<_> = known
            .iter()
            .filter(|client| client.is_reader)
            .map(|client| &*client.queue)
            .collect();
        let owners: HashSet<_> = known.iter().map(|client| &*client.owner).collect();
        let sampled_leases = keys
            .iter()
            .filter(|key| key.has_messages)
            .filter_map(|key| Lease::parse(&key.name));
        let with_leased_messages: HashSet<_> =
            sampled_leases.map(|lease| lease.queue.to_owned()).collect();

        let mut plan = Self::default();
        for key in keys {
            let is_ours = |queue: &str| {
                key.has_messages
                    || connected.contains(queue)
                    || prefixes.iter().any(|prefix| queue.starts_with(prefix))
            };
            let (destination, origin) = match Layout::parse(&key.name, key.key_type) {
                Some(Layout::Staged(original)) => (original, Origin::Staged),
                Some(Layout::Queue(queue)) if is_ours(queue) => (&*key.name, Origin::Queue),
                Some(Layout::Bookkeeping) => continue,
                Some(Layout::Lease(lease))
                    if is_ours(lease.queue) || with_leased_messages.contains(lease.queue) =>
                {
                    let Lease {
                        queue,
                        owner,
                        expiry,
                        ..
                    } = lease;
                    let has_worker = clients.is_none()
                        || owner.map_or(read.contains(queue), |owner| {
                            owners.contains(&*printable(owner))
                        });
                    let has_heartbeat = lease.consumer_and_number().is_some();
                    let is_reclaimed = match reclaim {
                        Reclaim::None => false,
                        Reclaim::ExpiredAt(now) => has_heartbeat || expiry < now,
                        Reclaim::All => true,
                    };
                    if has_worker && !is_reclaimed {
                        plan.running.push(key);
                        continue;
                    }
                    match has_worker && has_heartbeat {
                        true => (&*key.name, Origin::RunningLease),
                        false => (queue, Origin::AbandonedLease { expiry }),
                    }
                }
                _ => {
                    plan.foreign.push(key);
                    continue;
                }
            };
            plan.moves.push(Move {
                destination: destination.to_owned(),
                key,
                origin,
            });
        }
        plan.moves
            .sort_by(|a, b| (a.origin, &a.key.name).cmp(&(b.origin, &b.key.name)));
        plan
    }

    pub(super) fn messages(&self) -> u64 {
        self.moves.iter().map(|item| item.key.len).sum()
    }

    /// How much memory the messages will need on the targets.
    pub(super) fn bytes(&self) -> u64 {
        self.moves.iter().map(|item| item.key.bytes).sum()
    }

    /// Whether messages have arrived since the queues were staged.
    ///
    /// A blocked consumer pops a message before any scan can see it, so new writes also count as
    /// arrivals. They're ignored if there are foreign keys, since another application could be
    /// making them.
    pub(super) fn has_arrivals(&self, has_new_writes: bool) -> bool {
        self.moves.iter().any(|item| item.origin == Origin::Queue)
            || (has_new_writes && self.foreign.is_empty())
    }

    /// Whether the drain is done. `quiet_for` is how long the source had gone without arrivals when
    /// this plan's scan started.
    pub(super) fn is_done(&self, quiet_for: Duration) -> bool {
        self.is_empty() && quiet_for >= QUIET_PERIOD
    }

    /// Whether a later snapshot shows that this plan's scan missed nothing.
    ///
    /// A snapshot has no samples, so a key that looks foreign there may hold messages, and takes
    /// another scan. That doesn't apply once we know of foreign keys: the drain fails anyway, and
    /// their application may never stop creating more.
    pub(super) fn is_confirmed_by(&self, snapshot: &Self) -> bool {
        snapshot.is_empty() && (snapshot.foreign.is_empty() || !self.foreign.is_empty())
    }

    fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.running.is_empty()
    }
}

/// How full a target may get.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fill {
    /// Up to 85%, which leaves room for services to keep sending.
    LeaveHeadroom,
    /// Up to 97%, for when the messages would otherwise be lost. A target that could evict queues
    /// still stops at 85%, while one that only evicts other keys is filled until it rejects a
    /// write.
    LastResort,
}

/// A target's memory and write history. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    pub(super) used: u64,
    /// The target's `maxmemory`, or its host's memory if that isn't set.
    pub(super) limit: u64,
    pub(super) evicts: bool,
    /// Whether the target only evicts keys with a TTL, as `volatile-lru` does. Queues never have
    /// one.
    pub(super) spares_queues: bool,
    /// Number of failed writes to this target.
    pub(super) failures: u32,
}

impl Capacity {
    pub(super) fn free(&self, fill: Fill) -> u64 {
        let percent = if fill == Fill::LastResort && !self.evicts {
            97
        } else {
            85
        };
        let free = (self.limit / 100 * percent).saturating_sub(self.used);
        // We can't tell how much it can evict. Assume just 1% of its limit, so that other targets
        // go first.
        free.max(u64::from(self.may_evict(fill)) * self.limit / 100)
    }

    fn may_evict(&self, fill: Fill) -> bool {
        self.spares_queues && fill == Fill::LastResort
    }

    /// Whether a batch of this cost fits. During a write, Redis holds three copies: in the input
    /// buffer, the arguments and the key. A target that evicts needs room for all three.
    pub(super) fn fits(&self, cost: u64, fill: Fill) -> bool {
        if self.may_evict(fill) {
            return 3 * cost <= self.limit;
        }
        cost <= self.free(fill) && (!self.evicts || self.used + 3 * cost <= self.limit)
    }

    /// Returns the maximum message count and byte size for the next batch. We only use a fraction
    /// of the free memory, since other drains may be writing to the same target.
    pub(super) fn batch_limits(&self, fill: Fill) -> (u64, u64) {
        let bytes = (self.free(fill) / 8).min(MAX_BATCH_BYTES);
        (
            (bytes / (SORTED_SET_OVERHEAD + TIMER_BYTES)).clamp(1, MAX_BATCH_LEN),
            bytes,
        )
    }
}

/// An upper bound on a batch's memory use on the target. The allocator rounds sizes up by at most
/// 25%.
pub(super) fn batch_cost(key_type: KeyType, len: u64, bytes: u64) -> u64 {
    let overhead = match key_type {
        KeyType::List => 16,
        KeyType::SortedSet => SORTED_SET_OVERHEAD + TIMER_BYTES,
    };
    bytes + bytes / 4 + len * overhead
}

/// Picks a target with room for the batch, preferring the fewest failures and then the most free
/// memory.
pub(super) fn choose<Id>(
    targets: impl Iterator<Item = (Id, Capacity)>,
    cost: u64,
    fill: Fill,
) -> Option<(Id, Capacity)> {
    let fitting = targets.filter(|(_, capacity)| capacity.fits(cost, fill));
    fitting.max_by_key(|(_, capacity)| (Reverse(capacity.failures), capacity.free(fill)))
}

/// Predicts how `bytes` would be split across the targets.
pub(super) fn shares(mut bytes: u64, mut targets: Vec<Capacity>) -> Vec<u64> {
    let mut shares = vec![0; targets.len()];
    while bytes > 0
        && let Some((index, target)) =
            choose(targets.iter().copied().enumerate(), 1, Fill::LeaveHeadroom)
    {
        let batch = target.batch_limits(Fill::LeaveHeadroom).1.clamp(1, bytes);
        targets[index].used += batch;
        shares[index] += batch;
        bytes -= batch;
    }
    shares
}

/// Converts sorted due times to timer expiries, both in Unix milliseconds. Messages due in the same
/// 10 ms window share a timer.
pub(super) fn timers(due_times: impl Iterator<Item = f64>, now: u64) -> Vec<u64> {
    /// Caps timers at the year 5138. A message can be due at `inf`, which Redis rejects as an
    /// expiry.
    const NEVER: u64 = 100_000_000_000_000;
    let mut timers: Vec<_> = due_times
        .map(|due| ((due as u64).clamp(now, NEVER) + 1).next_multiple_of(10))
        .collect();
    timers.dedup();
    timers
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const LEASE: &str = "imq:A:worker:id:pid:7:host:api:1790000000000";
    const OLD_LEASE: &str = "imq:A:worker:id:1790000000000";

    fn plan(name: &str, has_messages: bool, client: Option<&str>, reclaim: Reclaim) -> Plan {
        let key = Key {
            name: name.to_owned(),
            key_type: KeyType::List,
            len: 1,
            bytes: 0,
            has_messages,
        };
        let clients = client.map(|name| Vec::from_iter(ClientName::parse(name)));
        Plan::new(vec![key], clients.as_deref(), &["imq:".to_owned()], reclaim)
    }

    fn at(percent: u64) -> Capacity {
        Capacity {
            used: percent * MB,
            limit: 100 * MB,
            ..Capacity::default()
        }
    }

    #[test]
    fn finds_queues_by_prefix_content_or_connection() {
        let client = Some("shop:Live:reader:pid:1:host:a");
        let is_moved = |name, has_messages| {
            plan(name, has_messages, client, Reclaim::None)
                .foreign
                .is_empty()
        };
        assert!(
            is_moved("imq:A", false) && is_moved("shop:A", true) && is_moved("shop:Live", false)
        );
        assert!(
            !is_moved("shop:recent", false)
                && !is_moved("imqx:A", false)
                && !is_moved("chat", true)
        );
    }

    #[test]
    fn waits_for_leases_whose_worker_may_be_running() {
        let waits = |name, client, reclaim| !plan(name, true, client, reclaim).running.is_empty();
        let (owner, other) = (
            Some("imq:B:writer:pid:7:host:api"),
            Some("imq:A:reader:pid:8:host:api"),
        );
        assert!(waits(LEASE, owner, Reclaim::ExpiredAt(1)) && waits(LEASE, None, Reclaim::None));
        assert!(!waits(LEASE, other, Reclaim::None));
        assert!(
            !waits(LEASE, owner, Reclaim::ExpiredAt(u64::MAX))
                && !waits(LEASE, owner, Reclaim::All)
        );
        assert!(waits(OLD_LEASE, other, Reclaim::None) && !waits(OLD_LEASE, owner, Reclaim::None));
    }

    #[test]
    fn running_leases_are_moved_instead_of_requeued() {
        let lease =
            "imq:A:worker:0b9e7c52-3f41-8d6a-8c1e-00000000002a:pid:7:host:api:1790000000000";
        let destination = |client, reclaim| {
            let moves = plan(lease, true, Some(client), reclaim).moves;
            moves.into_iter().next().map(|item| item.destination)
        };
        let owner = "imq:A:leases:pid:7:host:api";

        assert_eq!(destination(owner, Reclaim::None), None);
        assert_eq!(destination(owner, Reclaim::ExpiredAt(1)).unwrap(), lease);
        assert_eq!(destination(owner, Reclaim::All).unwrap(), lease);
        assert_eq!(
            destination("imq:A:reader:pid:8:host:api", Reclaim::None).unwrap(),
            "imq:A"
        );
    }

    #[test]
    fn snapshot_must_show_nothing_that_the_scan_could_have_missed() {
        let with = |name| plan(name, false, None, Reclaim::None);
        let (empty, shared) = (Plan::default(), with("cache:a"));
        assert!(empty.is_confirmed_by(&empty) && shared.is_confirmed_by(&with("cache:b")));
        assert!(!empty.is_confirmed_by(&with("shop:A")));
        for name in ["imq:A", LEASE] {
            assert!(!empty.is_confirmed_by(&with(name)) && !shared.is_confirmed_by(&with(name)));
        }
    }

    #[test]
    fn finishes_only_when_empty_and_quiet() {
        let with = |name| plan(name, false, None, Reclaim::None);
        assert!(
            Plan::default().is_done(QUIET_PERIOD) && !Plan::default().is_done(QUIET_PERIOD / 2)
        );
        assert!(!with("imq:A").is_done(QUIET_PERIOD) && !with(LEASE).is_done(QUIET_PERIOD));
        assert!(with("imq:A").has_arrivals(false) && Plan::default().has_arrivals(true));
        assert!(!with("log:lines").has_arrivals(true));
    }

    #[test]
    fn balances_free_memory_and_leaves_headroom() {
        let spread = |megabytes, used: [u64; 3]| {
            let shares = shares(megabytes * MB, used.map(at).to_vec());
            Vec::from_iter(
                shares
                    .iter()
                    .map(|share| (share + 5 * MB / 2) / (5 * MB) * 5),
            )
        };
        assert_eq!(spread(60, [55, 55, 55]), [20, 20, 20]);
        assert_eq!(spread(60, [10, 50, 99]), [50, 10, 0]);
        assert_eq!(spread(99, [80, 80, 90]), [5, 5, 0]);
    }

    #[test]
    fn uses_a_failed_target_only_as_a_last_resort() {
        let targets = [
            Capacity {
                failures: 1,
                ..at(0)
            },
            at(80),
        ];
        let chosen = |cost| {
            choose(targets.into_iter().enumerate(), cost, Fill::LeaveHeadroom)
                .map(|(index, _)| index)
        };
        assert_eq!([MB, 10 * MB, 90 * MB].map(chosen), [Some(1), Some(0), None]);
    }

    #[test]
    fn never_makes_a_target_evict_queues() {
        let evicting = |percent| Capacity {
            evicts: true,
            ..at(percent)
        };
        assert!(at(90).fits(MB, Fill::LastResort) && !evicting(90).fits(MB, Fill::LastResort));
        assert!(!evicting(50).fits(20 * MB, Fill::LeaveHeadroom));
    }

    #[test]
    fn largest_allowed_batch_fits_the_target() {
        for target in (0..85).map(at) {
            let (len, bytes) = target.batch_limits(Fill::LeaveHeadroom);
            assert!(bytes <= MAX_BATCH_BYTES);
            assert!(target.fits(
                batch_cost(KeyType::SortedSet, len, bytes),
                Fill::LeaveHeadroom
            ));
        }
    }

    #[test]
    fn timers_never_fire_before_messages_are_due() {
        assert_eq!(
            timers([-1.0, 5.0, 1020.5, 1029.0, 1030.0].into_iter(), 1000),
            [1010, 1030, 1040]
        );
    }
}
