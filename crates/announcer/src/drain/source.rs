//! The *source*: the broker being drained.

use std::time::{Duration, Instant};

use imqueue_common::{DRAINED_KEY, LEAVING_KEY};
use imqueue_heartbeat::drain::{INDEX_KEY, LOCK_KEY, STAGED_PREFIX, recover_args};
use imqueue_redis::keys::ClientName;
use imqueue_redis::{ClientError, Connection, ConnectionInfo, RedisErrorKind, with_timeout};
use redis::{Cmd, FromRedisValue, InfoDict, ToRedisArgs, cmd};
use thiserror::Error;
use tracing::warn;
use uuid::Uuid;

use super::keys::{KeyType, reasons_key};
use super::plan::{Key, LEASE_OVERHEAD, Move, Origin, batch_cost, reason_cost};
use crate::log;

pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a killed drain's lock lasts before recovery can start. We can't renew the lock while
/// waiting on a target, so this must exceed the target timeouts.
const LOCK_TTL: Duration = Duration::from_secs(20);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub(super) enum SourceError {
    #[error("another drain is running, or was killed less than {LOCK_TTL:?} ago")]
    Locked,
    #[error("it restarted during the drain, so messages may be lost")]
    Restarted,
    #[error("it evicted keys during the drain, so messages may be lost")]
    Evicted,
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl SourceError {
    /// Whether a drain that hasn't started yet should retry. Waiting won't fix a wrong password, a
    /// missing ACL permission or a closed port.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Locked | Self::Client(ClientError::Timeout(_) | ClientError::Closed) => true,
            Self::Client(error) => matches!(
                error.kind(),
                RedisErrorKind::Busy | RedisErrorKind::Loading | RedisErrorKind::MaxClients
            ),
            Self::Restarted | Self::Evicted => false,
        }
    }
}

type Result<T> = std::result::Result<T, SourceError>;

/// The state that a drain publishes for the source's announcer and for other drains.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    /// The drain is looking for targets.
    Planning,
    /// The announcer should send `down`.
    Leaving,
}

impl Phase {
    /// The value to store in [`LEAVING_KEY`]. It includes the run ID so that a stale key loaded
    /// from disk can't keep a restarted Redis out of the fleet.
    pub(super) fn value(self, run_id: &str) -> String {
        match self {
            Self::Planning => format!("{run_id}?"),
            Self::Leaving => run_id.to_owned(),
        }
    }
}

/// The oldest messages in a staged key, oldest first, or the messages from several leases.
pub(super) struct Batch {
    pub(super) key_type: KeyType,
    pub(super) messages: Vec<Vec<u8>>,
    /// Due times in Unix milliseconds. Only set for delayed messages.
    pub(super) scores: Vec<String>,
    /// The key's length, including this batch.
    pub(super) total: u64,
    /// Each message's key on the target. Only set for leases.
    pub(super) destinations: Vec<String>,
    /// Each message's hash, and its reason if it has one. Only set for dead letters.
    pub(super) reasons: Vec<(String, Option<Vec<u8>>)>,
}

impl Batch {
    pub(super) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn cost(&self) -> u64 {
        batch_cost(
            self.key_type,
            self.len(),
            self.messages
                .iter()
                .map(|message| message.len() as u64)
                .sum(),
        ) + LEASE_OVERHEAD * self.destinations.len() as u64
            + self.reasons_cost()
    }

    pub(super) fn reasons_cost(&self) -> u64 {
        let reasons = self.reasons.iter().flat_map(|(_, reason)| reason);
        reasons.map(|reason| reason_cost(reason.len() as u64)).sum()
    }
}

pub(super) struct TakenLeases {
    /// Number of leases examined. Those released or renewed since the scan aren't in the batch.
    pub(super) count: usize,
    /// The staged key for each message in the batch.
    pub(super) staged: Vec<String>,
    pub(super) batch: Batch,
}

pub(super) struct Source {
    info: ConnectionInfo,
    /// `None` if the last request was canceled or broke the connection. The next one reconnects.
    connection: Option<Connection>,
    pub(super) run_id: String,
    token: String,
    /// The last phase we published, and when. `None` if we don't hold the lock.
    published: Option<(Phase, Instant)>,
    /// The sequence number in the most recent staged key.
    sequence: u64,
    /// Redis settings that we changed, with their original values.
    overrides: Vec<(&'static str, String)>,
    /// Whether an earlier drain had already taken this Redis out of the fleet.
    pub(super) was_leaving: bool,
    /// The processes or addresses that [`Self::clients`] has seen sending a message.
    pub(super) senders: Vec<String>,
    /// `INFO` from the start of the drain, used to detect restarts and evictions.
    baseline: InfoDict,
}

impl Source {
    pub(super) async fn open(info: ConnectionInfo) -> Result<Self> {
        let mut source = Self {
            info,
            connection: None,
            run_id: String::new(),
            token: Uuid::new_v4().to_string(),
            published: None,
            sequence: 1000 * imqueue_common::unix_millis(),
            overrides: Vec::new(),
            senders: Vec::new(),
            was_leaving: false,
            baseline: InfoDict::new(""),
        };
        source.baseline = source.query(&cmd("INFO")).await?;
        let phase: Option<String> = source.query(cmd("GET").arg(LEAVING_KEY)).await?;
        source.was_leaving = phase == Some(Phase::Leaving.value(&source.run_id));
        for database in source.baseline.keys().filter(|field| {
            matches!(
                field.strip_prefix("db").map(str::parse::<u32>),
                Some(Ok(1..))
            )
        }) {
            warn!("the keys in {database} are not checked or moved: @imqueue uses only db0");
        }
        if source.evicts_queues() && source.baseline.get::<u64>("evicted_keys") > Some(0) {
            warn!(
                "Redis evicted keys before this drain, possibly including queues: set \
                 maxmemory-policy noeviction"
            );
        }
        Ok(source)
    }

    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T> {
        self.query_within(RESPONSE_TIMEOUT, command).await
    }

    async fn query_within<T: FromRedisValue>(
        &mut self,
        limit: Duration,
        command: &Cmd,
    ) -> Result<T> {
        let request = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let reply = connection.query(command).await;
            if matches!(reply, Ok(_) | Err(ClientError::Reply { .. })) {
                self.connection = Some(connection);
            }
            Ok(reply?)
        };
        with_timeout(limit, request).await
    }

    async fn connect(&mut self) -> Result<Connection> {
        let mut connection = Connection::open(&self.info).await?;
        let server: InfoDict = connection.query(cmd("INFO").arg("server")).await?;
        self.run_id = server.get("run_id").ok_or(ClientError::Protocol)?;
        connection.max_reply_bytes = usize::MAX;
        Ok(connection)
    }

    /// Runs a step from source.lua, renewing the lock first if it's due.
    pub(super) async fn step<T: FromRedisValue>(&mut self, args: impl ToRedisArgs) -> Result<T> {
        self.long_step(Duration::ZERO, args).await
    }

    /// Runs a step that may keep Redis busy for `duration`.
    pub(super) async fn long_step<T: FromRedisValue>(
        &mut self,
        duration: Duration,
        args: impl ToRedisArgs,
    ) -> Result<T> {
        if let Some((phase, at)) = self.published
            && at.elapsed() > RENEW_INTERVAL
        {
            self.lock(phase).await?;
        }
        self.query_within(duration + RESPONSE_TIMEOUT, &script(args))
            .await
    }

    /// Takes or renews the lock, and publishes the phase.
    pub(super) async fn lock(&mut self, phase: Phase) -> Result<()> {
        // Our own buffers could be enough to make Redis evict a whole queue, or the lock. Without
        // the lock, recovery would requeue messages that we're moving.
        if self.published.is_none()
            && self.policy() != "noeviction"
            && let Err(error) = self.configure("maxmemory-policy", "noeviction").await
        {
            log::warn_once(&format!("cannot disable eviction: {error}"));
        }
        let command = script((
            "lock",
            &self.token,
            LOCK_TTL.as_millis() as u64,
            phase.value(&self.run_id),
        ));
        let has_lock: bool = match self.query(&command).await {
            Err(SourceError::Client(error))
                if matches!(
                    error.kind(),
                    RedisErrorKind::CannotSave | RedisErrorKind::NoReplicas
                ) =>
            {
                self.allow_writes().await.or(Err(error))?;
                self.query(&command).await?
            }
            reply => reply?,
        };
        if !has_lock {
            return Err(SourceError::Locked);
        }
        self.published = Some((phase, Instant::now()));
        Ok(())
    }

    /// Disables the settings that are currently making Redis reject all writes.
    async fn allow_writes(&mut self) -> Result<()> {
        let info: InfoDict = self.query(&cmd("INFO")).await?;
        let has_failed = |status| info.get::<String>(status).as_deref() == Some("err");
        if has_failed("rdb_last_bgsave_status") {
            self.configure("stop-writes-on-bgsave-error", "no").await?;
        }
        if has_failed("aof_last_write_status") {
            self.configure("appendonly", "no").await?;
        }
        self.configure("min-replicas-to-write", "0").await
    }

    async fn configure(&mut self, setting: &'static str, value: &str) -> Result<()> {
        let (_, old): (String, String) = self.query(cmd("CONFIG").arg(("GET", setting))).await?;
        if old != value {
            () = self
                .query(cmd("CONFIG").arg(("SET", setting, value)))
                .await?;
            warn!("{setting} is {value} instead of {old} until the drain finishes");
            self.overrides.push((setting, old));
        }
        Ok(())
    }

    fn policy(&self) -> String {
        self.baseline.get("maxmemory_policy").unwrap_or_default()
    }

    fn evicts_queues(&self) -> bool {
        self.policy().starts_with("allkeys")
    }

    /// Fails if a restart or eviction, rather than the drain, may have emptied Redis.
    pub(super) async fn verify_no_loss(&mut self) -> Result<()> {
        let info: InfoDict = self.query(&cmd("INFO")).await?;
        let has_changed = |field| info.get::<String>(field) != self.baseline.get(field);
        if has_changed("run_id") {
            return Err(SourceError::Restarted);
        }
        if self.evicts_queues() && has_changed("evicted_keys") {
            return Err(SourceError::Evicted);
        }
        Ok(())
    }

    /// Releases the lock, requeues staged messages and restores Redis's settings. The broker stays
    /// `down` for `keep_leaving`, and if `is_drained`, the success flag for rpc clients lasts just
    /// as long.
    pub(super) async fn release(&mut self, keep_leaving: Duration, is_drained: bool) -> Result<()> {
        if self.published.take().is_some() {
            () = self
                .query(&script((
                    "unlock",
                    &self.token,
                    keep_leaving.as_millis() as u64,
                    is_drained,
                )))
                .await?;
            () = self.query(cmd("EVAL").arg(&recover_args("0"))).await?;
        }
        while let Some((setting, value)) = self.overrides.pop() {
            () = self
                .query(cmd("CONFIG").arg(("SET", setting, value)))
                .await?;
        }
        Ok(())
    }

    /// Lists the services' connections, or returns `None` if `CLIENT LIST` is forbidden.
    ///
    /// While the broker is leaving, this also unblocks readers that have a command waiting. On
    /// `down`, core 2.x's manager sends QUIT behind a blocking read, which would otherwise pop one
    /// more message and lose it.
    pub(super) async fn clients(&mut self) -> Result<Option<Vec<ClientName>>> {
        let list: Vec<u8> = match self.query(cmd("CLIENT").arg("LIST")).await {
            Err(SourceError::Client(error)) if error.kind().is_forbidden() => {
                log::warn_once(&format!("cannot see which workers are running: {error}"));
                return Ok(None);
            }
            reply => reply?,
        };
        let mut clients = Vec::new();
        for line in String::from_utf8_lossy(&list).lines() {
            let field = |name| {
                line.split(' ')
                    .find_map(|pair| pair.strip_prefix(name))
                    .unwrap_or_default()
            };
            let name = ClientName::parse(field("name="));
            if matches!(field("cmd="), "lpush" | "rpush") && matches!(field("idle="), "0" | "1") {
                let sender = name.as_ref().map_or(field("addr="), |name| &name.owner);
                self.senders.push(sender.to_owned());
            }
            let Some(name) = name else {
                continue;
            };
            if matches!(self.published, Some((Phase::Leaving, _)))
                && field("flags=").contains('b')
                && field("qbuf=") != "0"
            {
                self.query::<()>(cmd("CLIENT").arg(("UNBLOCK", field("id="))))
                    .await
                    .ok();
            }
            clients.push(name);
        }
        Ok(Some(clients))
    }

    /// Returns a value that changes whenever a service sends a message, even if Redis rejects it.
    ///
    /// We only count LPUSH, because consumer heartbeats also use ZADD. Delayed messages are still
    /// detected, either by a scan or by the LPUSH that moves them to their queue.
    pub(super) async fn write_stats(&mut self) -> Result<Option<String>> {
        let stats: InfoDict = self.query(cmd("INFO").arg("commandstats")).await?;
        Ok(stats.get("cmdstat_lpush"))
    }

    /// Renames the keys so that services can't read or delete their messages during the move.
    pub(super) async fn stage(&mut self, moves: &mut [Move]) -> Result<()> {
        for item in moves
            .iter_mut()
            .filter(|item| item.origin != Origin::Staged && !item.is_lease())
        {
            let staged = self.staged_name(item);
            () = self.step(("stage", &item.key.name, &staged)).await?;
            (item.key.name, item.origin) = (staged, Origin::Staged);
        }
        Ok(())
    }

    fn staged_name(&mut self, item: &Move) -> String {
        self.sequence += 1;
        format!("{STAGED_PREFIX}{}:{}", self.sequence, item.destination)
    }

    /// Stages and reads as many leases as fit in `max_bytes`, but always at least one.
    pub(super) async fn take_leases(
        &mut self,
        leases: &[Move],
        max_bytes: u64,
    ) -> Result<TakenLeases> {
        let names = Vec::from_iter(
            leases
                .iter()
                .map(|lease| (&lease.key.name, self.staged_name(lease))),
        );
        let found: Vec<Option<Vec<u8>>> = self.step(("take_leases", max_bytes, &names)).await?;
        let count = found.len();
        let taken = found.into_iter().zip(leases).zip(names).filter_map(
            |((message, lease), (_, staged))| Some((message?, lease.destination.clone(), staged)),
        );
        let (messages, destinations, staged): (Vec<_>, _, _) = taken.collect();
        let batch = Batch {
            key_type: KeyType::List,
            total: messages.len() as u64,
            messages,
            scores: Vec::new(),
            destinations,
            reasons: Vec::new(),
        };
        Ok(TakenLeases {
            count,
            staged,
            batch,
        })
    }

    pub(super) async fn drop_leases(&mut self, staged: &[String]) -> Result<()> {
        self.step(("drop_leases", staged)).await
    }

    /// Reads the next batch, skipping the oldest `skip` messages. `limits` is the maximum message
    /// count and byte size. An oversized message gets a batch to itself.
    pub(super) async fn read(
        &mut self,
        item: &Move,
        skip: u64,
        limits: (u64, u64),
    ) -> Result<Batch> {
        let (key, reasons_key) = (&item.key, reasons_key(&item.destination));
        let (total, messages, scores, reasons) = self
            .step(("read", &key.name, type_name(key), skip, limits, reasons_key))
            .await?;
        Ok(Batch {
            key_type: key.key_type,
            messages,
            scores,
            total,
            destinations: Vec::new(),
            reasons,
        })
    }

    pub(super) async fn delete(&mut self, key: &Key, batch: &Batch) -> Result<()> {
        self.step(("trim", &key.name, type_name(key), batch.total, batch.len()))
            .await
    }
}

fn script(args: impl ToRedisArgs) -> Cmd {
    let mut command = cmd("EVAL");
    command
        .arg((
            include_str!("source.lua"),
            4,
            LOCK_KEY,
            LEAVING_KEY,
            INDEX_KEY,
            DRAINED_KEY,
        ))
        .arg(args);
    command
}

fn type_name(key: &Key) -> &'static str {
    match key.key_type {
        KeyType::List => "list",
        KeyType::SortedSet => "zset",
    }
}
