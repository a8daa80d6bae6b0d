//! Cleans up what other processes have left on a broker: abandoned leases (`leases.rs`), the
//! reasons of removed dead letters (`reasons.rs`) and, with `cleanup`, orphaned queue keys
//! (`cleanup.rs`).
//!
//! A sweep scans every key and may list every connection, so a large fleet can't afford one per
//! process. Processes with the same settings share an expiring lock, and only its holder sweeps.
//! The lock just saves work: every step is safe to run in several processes concurrently.

mod cleanup;
mod leases;
mod reasons;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::{ClientName, printable, sweeper_key};
use redis::{Cmd, ToRedisArgs};
use tokio::time::{Instant, sleep, sleep_until};

use self::leases::{LEASE_GRACE, OwnerChecks};
use self::reasons::ReasonChecks;
use crate::ReceiverKind;
use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;

/// How often to check for a new reader while there's nothing to sweep. This doesn't touch Redis.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Limits each scan to this many 1,000-key pages, to keep it cheap on a large database.
const MAX_PAGES: usize = 10;

/// The maximum number of keys to keep from one page, to bound memory. Redis returns about 1,000.
const MAX_PAGE_KEYS: usize = 5000;
const MAX_KEY_BYTES: usize = 1024;

/// The maximum number of keys per EXISTS or DEL, so that neither blocks Redis.
const MAX_COMMAND_KEYS: usize = 1000;

/// Runs until this broker's Redis is lost.
pub(crate) async fn run(context: &Rc<Context>, broker: &Broker) {
    let mut sweep = Sweep {
        context,
        broker,
        cursors: HashMap::new(),
        orphans: BTreeMap::new(),
        ownerless: BTreeSet::new(),
        reasons: ReasonChecks::default(),
        lock: None,
    };
    while broker.connected(context).await {
        let Some(settings) = SweepSettings::of_readers(context) else {
            sleep(IDLE_INTERVAL).await;
            continue;
        };
        let started_at = Instant::now();
        if sweep.run_if_elected(&settings).await.is_none() {
            // Let another process take over.
            sweep.lock = None;
            // An owner may come and go while we aren't looking.
            sweep.orphans.clear();
            sweep.ownerless.clear();
        }
        sleep_until(started_at + settings.interval).await;
    }
}

/// The combined sweep settings of this process's readers.
#[derive(Hash)]
struct SweepSettings {
    lock_prefix: String,
    lease_prefixes: BTreeMap<String, OwnerChecks>,
    cleanup_patterns: BTreeSet<String>,
    interval: Duration,
}

impl SweepSettings {
    /// Returns `None` if no reader uses leases or `cleanup`.
    fn of_readers(context: &Context) -> Option<Self> {
        let receivers = context.receivers();
        let readers = receivers
            .iter()
            .filter_map(|receiver| match &receiver.kind {
                ReceiverKind::Reader(options) => Some(options),
                ReceiverKind::Subscriber(_) => None,
            });
        let leasing = readers
            .clone()
            .filter(|options| options.lease_ttl.is_some());
        let cleaning = readers
            .clone()
            .filter(|options| options.cleanup_filter.is_some());
        let prefixes = leasing
            .clone()
            .chain(cleaning.clone())
            .map(|options| &options.prefix);
        let patterns = cleaning.filter_map(|options| {
            Some(format!(
                "{}:{}",
                escape(&options.prefix),
                options.cleanup_filter.as_ref()?
            ))
        });
        let mut lease_prefixes = BTreeMap::<_, OwnerChecks>::new();
        for options in leasing {
            let checks = lease_prefixes.entry(options.prefix.clone()).or_default();
            checks.lists_clients |= options.lists_clients;
            checks.checks_alive_keys |= options.checks_alive_keys;
        }
        Some(Self {
            lock_prefix: prefixes.min()?.clone(),
            lease_prefixes,
            cleanup_patterns: patterns.collect(),
            interval: readers.map(|options| options.sweep_interval).min()?,
        })
    }
}

/// Sweeps one broker. Methods return `None` if a command fails or gets no reply.
struct Sweep<'a> {
    context: &'a Rc<Context>,
    broker: &'a Broker,
    /// The SCAN cursor where the next sweep resumes, by pattern.
    cursors: HashMap<String, String>,
    /// When each key was first seen without an owner.
    orphans: BTreeMap<String, Instant>,
    /// The leases whose owners were absent for the first time in the last sweep.
    ownerless: BTreeSet<String>,
    reasons: ReasonChecks,
    /// The key and expiry time of the lock, if we hold it.
    lock: Option<(String, Instant)>,
}

impl Sweep<'_> {
    async fn run_if_elected(&mut self, settings: &SweepSettings) -> Option<()> {
        self.take_lock(settings).await?;
        self.find_suspect_leases(&settings.lease_prefixes).await?;
        self.clean_up(&settings.cleanup_patterns).await?;
        self.delete_orphaned_reasons(settings.lease_prefixes.keys())
            .await
    }

    /// Acquires or renews the lock. Returns `None` if another process holds it. If Redis rejects
    /// the command, every process sweeps.
    async fn take_lock(&mut self, settings: &SweepSettings) -> Option<()> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(settings);
        let key = sweeper_key(&settings.lock_prefix, hash);
        let ttl = settings.interval + 2 * LEASE_GRACE;
        let now = Instant::now();
        let lock = self.lock.take();
        let is_ours = lock.is_some_and(|(held, expires_at)| held == key && now < expires_at);
        let set = command(
            "SET",
            (
                &key,
                "",
                "PX",
                ttl.as_millis() as u64,
                (!is_ours).then_some("NX"),
            ),
        );
        let reply = self
            .broker
            .execute_even_if_full(self.context, &key, &set)
            .await;
        (reply.ok()? != Reply::Nil).then(|| self.lock = Some((key, now + ttl)))
    }

    /// Scans up to [`MAX_PAGES`] more pages, and returns the matching keys.
    async fn scan(&mut self, pattern: &str) -> Option<Vec<String>> {
        let mut keys = Vec::new();
        let mut cursor = self
            .cursors
            .remove(pattern)
            .unwrap_or_else(|| "0".to_owned());
        for _ in 0..MAX_PAGES {
            let reply = self
                .execute(command("SCAN", (&cursor, "MATCH", pattern, "COUNT", 1000)))
                .await?;
            let [next, page] = reply.items() else {
                return None;
            };
            keys.extend(
                page.items()
                    .iter()
                    .filter_map(Reply::as_str)
                    .filter(|key| key.len() <= MAX_KEY_BYTES)
                    .take(MAX_PAGE_KEYS)
                    .map(String::from),
            );
            next.as_str()?.clone_into(&mut cursor);
            if cursor == "0" {
                return Some(keys);
            }
        }
        self.cursors.insert(pattern.to_owned(), cursor);
        Some(keys)
    }

    /// Lists a broker's named connections. Also returns `None` if ours isn't among them, since the
    /// ACL may forbid names altogether, which would make live owners look dead.
    async fn clients(&self, broker: &Broker) -> Option<Vec<ClientName>> {
        let list = self.execute_on(broker, command("CLIENT", "LIST")).await?;
        // A higher limit would be risky, since one process may be sweeping every broker.
        if let Reply::TooLarge(_) = list {
            let problem = "too many connections to list, so \"cleanup\" deletes nothing, and \
                           leases held by dead stock services are returned late";
            self.context
                .log
                .about(broker, Level::Warn, LogCode::SweepRejected, problem.into());
        }
        let clients = ClientName::parse_list(&String::from_utf8_lossy(list.bytes()?));
        clients
            .iter()
            .any(|client| client.owner == printable(&self.context.settings.owner))
            .then_some(clients)
    }

    /// Runs a key-counting command in chunks, and returns the total.
    async fn sum_over_keys(&self, name: &str, keys: &[impl ToRedisArgs]) -> Option<i64> {
        let mut sum = 0;
        for part in keys.chunks(MAX_COMMAND_KEYS) {
            sum += self.execute(command(name, part)).await?.integer()?;
        }
        Some(sum)
    }

    async fn execute(&self, command: Cmd) -> Option<Reply> {
        self.execute_on(self.broker, command).await
    }

    async fn execute_on(&self, broker: &Broker, command: Cmd) -> Option<Reply> {
        let reply = broker.execute_one(self.context, &command).await.ok()?;
        if reply.is_forbidden() {
            let consequence = "\"cleanup\" deletes nothing, and leases held by dead stock services are \
                 returned late or never";
            self.context.log.forbidden(
                broker,
                "SCAN, CLIENT LIST or another sweep command",
                consequence,
            );
            return None;
        }
        if let Some(error) = reply.error() {
            let problem =
                format!("Redis rejected a command needed for \"cleanup\" or leases: {error}");
            self.context
                .log
                .about(broker, Level::Warn, LogCode::SweepRejected, problem);
            return None;
        }
        Some(reply)
    }
}

/// Escapes a string so that it matches literally in a SCAN pattern.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if r"*?[]\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
