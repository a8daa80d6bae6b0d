//! A *target*: a broker that the drain moves messages to.

use std::collections::HashMap;
use std::slice;
use std::time::{Duration, Instant};

use imqueue_common::LEAVING_KEY;
use imqueue_redis::keys::{DELAYED_SUFFIX, Lease, presence_key, register_leases, timer_key};
use imqueue_redis::{ClientError, Connection, ConnectionInfo, with_timeout};
use redis::{InfoDict, Pipeline, pipe};
use thiserror::Error;

use super::keys::{KeyType, reasons_key};
use super::plan::{Capacity, timers};
use super::source::{Batch, Phase, RESPONSE_TIMEOUT};
use crate::log;

/// Timeout for connecting to or checking a target. Writes get more time, because giving up on one
/// can create duplicates.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps presence lookup replies well below the connection's size limit.
const KEYS_PER_LOOKUP: usize = 1000;

#[derive(Debug, Error)]
pub(super) enum TargetError {
    #[error("it is the source of this drain")]
    Source,
    #[error("it is an existing target under another address")]
    Duplicate,
    #[error("it is a replica")]
    Replica,
    #[error("it is being drained")]
    Leaving,
    #[error(transparent)]
    Client(#[from] ClientError),
}

pub(super) struct Target {
    connection: Connection,
    source_run_id: String,
    pub(super) run_id: String,
    /// Memory usage at the last check, plus the estimated cost of our writes since then.
    pub(super) capacity: Capacity,
    /// Whether each queue had a presence key at the last lookup. No entry means unknown.
    pub(super) has_reader: HashMap<String, bool>,
    pub(super) opened_at: Instant,
}

impl Target {
    pub(super) async fn open(
        info: ConnectionInfo,
        source_run_id: String,
    ) -> Result<Self, TargetError> {
        let connection = with_timeout(CHECK_TIMEOUT, Connection::open(&info)).await?;
        let mut target = Self {
            connection,
            source_run_id,
            run_id: String::new(),
            capacity: Capacity::default(),
            has_reader: HashMap::new(),
            opened_at: Instant::now(),
        };
        target.check().await?;
        Ok(target)
    }

    /// Refreshes the target's memory usage, and fails if it shouldn't receive messages. If it
    /// starts draining after this check, the `WATCH` aborts the next [`write`](Self::write).
    pub(super) async fn check(&mut self) -> Result<(), TargetError> {
        let mut commands = pipe();
        commands
            .cmd("UNWATCH")
            .ignore()
            .cmd("WATCH")
            .arg(LEAVING_KEY)
            .ignore();
        // After the first check, we only need `INFO memory`. The run ID can't change on an open
        // connection, and a target that became a replica would reject the write.
        commands
            .get(LEAVING_KEY)
            .cmd("INFO")
            .arg((!self.run_id.is_empty()).then_some("memory"));
        let (phase, info): (Option<String>, InfoDict) =
            with_timeout(CHECK_TIMEOUT, self.connection.pipeline(&commands)).await?;

        let text = |name| info.get::<String>(name).unwrap_or_default();
        let size = |name| info.get::<u64>(name).filter(|bytes| *bytes > 0);
        let run_id = info.get("run_id").unwrap_or_else(|| self.run_id.clone());
        let is = |expected: Phase| phase == Some(expected.value(&run_id));
        if run_id == self.source_run_id {
            return Err(TargetError::Source);
        }
        if matches!(&*text("role"), "slave" | "replica") {
            return Err(TargetError::Replica);
        }
        // If all brokers drain at the same time, the one with the highest run ID stays and takes
        // the messages.
        if is(Phase::Leaving) || (is(Phase::Planning) && run_id < self.source_run_id) {
            return Err(TargetError::Leaving);
        }
        self.run_id = run_id;
        self.capacity.used = size("used_memory").ok_or(ClientError::Protocol)?;
        self.capacity.limit = size("maxmemory")
            .or(size("total_system_memory"))
            .unwrap_or(1 << 40);
        self.capacity.evicts = text("maxmemory_policy") != "noeviction";
        self.capacity.spares_queues = text("maxmemory_policy").starts_with("volatile");
        Ok(())
    }

    /// Looks up the presence keys for `queues`. They're only a hint, so an error reply just leaves
    /// them unknown.
    pub(super) async fn look_up_readers(&mut self, queues: &[&str]) -> Result<(), TargetError> {
        self.has_reader.clear();
        for queues in queues.chunks(KEYS_PER_LOOKUP) {
            let mut commands = pipe();
            for queue in queues {
                commands.exists(presence_key(queue));
            }
            let found: Vec<bool> =
                match with_timeout(CHECK_TIMEOUT, self.connection.pipeline(&commands)).await {
                    Err(ClientError::Reply { .. }) => continue,
                    result => result?,
                };
            let names = queues.iter().map(|queue| (*queue).to_owned());
            self.has_reader.extend(names.zip(found));
        }
        Ok(())
    }

    /// Appends the messages in one transaction, the way core's `send` would. Returns `false` if the
    /// transaction was aborted because [`LEAVING_KEY`] changed since the last check.
    pub(super) async fn write(&mut self, key: &str, batch: &Batch) -> Result<bool, TargetError> {
        let mut commands = pipe();
        match batch.key_type {
            KeyType::List if batch.destinations.is_empty() => {
                push(&mut commands, key, &batch.messages)
            }
            KeyType::List => {
                for (destination, message) in batch.destinations.iter().zip(&batch.messages) {
                    push(&mut commands, destination, slice::from_ref(message));
                }
            }
            KeyType::SortedSet => {
                let members: Vec<_> = batch.scores.iter().zip(&batch.messages).collect();
                commands.cmd("ZADD").arg(key).arg(members);
                let queue = key.strip_suffix(DELAYED_SUFFIX).unwrap_or(key);
                let now = imqueue_common::unix_millis();
                for due in timers(
                    batch.scores.iter().filter_map(|score| score.parse().ok()),
                    now,
                ) {
                    commands
                        .cmd("SET")
                        .arg((timer_key(queue, due), "", "PX", due - now));
                }
            }
        }
        let reply: Option<()> = with_timeout(
            RESPONSE_TIMEOUT,
            self.connection.pipeline(commands.atomic()),
        )
        .await?;
        self.capacity.used += batch.cost();
        Ok(reply.is_some())
    }

    /// Replaces the reasons of the dead letters that were just written. This isn't part of their
    /// transaction, so that a target that rejects the reasons still takes the messages.
    pub(super) async fn write_reasons(
        &mut self,
        key: &str,
        batch: &Batch,
    ) -> Result<(), TargetError> {
        let Some(key) = reasons_key(key).filter(|_| !batch.reasons.is_empty()) else {
            return Ok(());
        };
        let mut commands = pipe();
        for (hash, reason) in &batch.reasons {
            let name = if reason.is_some() { "HSET" } else { "HDEL" };
            commands.cmd(name).arg((&key, hash, reason)).ignore();
        }
        match with_timeout(CHECK_TIMEOUT, self.connection.pipeline(&commands)).await {
            Err(error @ ClientError::Reply { .. }) => {
                log::warn_once(&format!(
                    "cannot move the reasons for dead letters: {error}"
                ));
                Ok(())
            }
            result => Ok(result?),
        }
    }
}

/// Adds commands to append messages to a queue, or to recreate the lease if `key` is one.
fn push(commands: &mut Pipeline, key: &str, messages: &[Vec<u8>]) {
    if let Some(lease) = Lease::parse(key)
        && let Some((consumer, number)) = lease.consumer_and_number()
    {
        for command in register_leases(lease.queue, consumer, &[(number, key)]) {
            commands.add_command(command);
        }
        // A lease must hold exactly one message, even if this write is retried.
        commands.cmd("DEL").arg(key);
    }
    commands.cmd("LPUSH").arg(key).arg(messages);
}
