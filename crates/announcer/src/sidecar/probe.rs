//! The health check. It sends PING and INFO over a persistent connection, so crashes are detected
//! immediately.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use imqueue_common::{LEAVING_KEY, Level};
use imqueue_heartbeat::drain::{RECOVERY_INTERVAL, recover_args, recovery_report};
use imqueue_heartbeat::{HealthStatus, broker_id};
use imqueue_redis::{
    ClientError, Connection, ConnectionInfo, RedisErrorKind, backoff, with_timeout,
};
use redis::{InfoDict, Value, cmd};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;
use uuid::Uuid;

use crate::log;

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How many times to reconnect before concluding that Redis has stopped. An idle timeout or
/// `CLIENT KILL` also closes the connection.
const RECONNECTS: u32 = 2;
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// The sidecar often starts before Redis, so we don't warn about a closed port during this period.
const STARTUP_GRACE: Duration = Duration::from_secs(15);

/// Redis's health and broker ID. The ID is nil until Redis first replies.
pub(super) type ProbeResult = (HealthStatus, Uuid);

pub(super) struct Probe {
    redis: ConnectionInfo,
    /// Whether a replica counts as ready.
    replicas: bool,
    connection: Option<Connection>,
    id: Uuid,
    started_at: Instant,
    rejected_connections: Option<u64>,
    recover_at: Instant,
    recovery_cursor: String,
}

impl Probe {
    pub(super) fn new(redis: ConnectionInfo, replicas: bool) -> Self {
        Self {
            redis,
            replicas,
            connection: None,
            id: Uuid::nil(),
            started_at: Instant::now(),
            rejected_connections: None,
            recover_at: Instant::now(),
            recovery_cursor: "0".to_owned(),
        }
    }

    /// Checks Redis in a loop and publishes each change to `results`.
    pub(super) async fn run(
        mut self,
        period: Duration,
        response_timeout: Duration,
        results: watch::Sender<ProbeResult>,
    ) {
        let mut delays = backoff(RETRY_DELAY);
        loop {
            let status = with_timeout(response_timeout, self.check_with_retries()).await;
            let result = (
                status.unwrap_or_else(|error| self.status_after(&error)),
                self.id,
            );
            if *results.borrow() != result {
                results.send_replace(result);
            }
            if let Some(connection) = &mut self.connection {
                delays = backoff(RETRY_DELAY);
                timeout(period, connection.closed()).await.ok();
            } else {
                sleep(delays.next().unwrap_or(period)).await;
            }
        }
    }

    async fn check_with_retries(&mut self) -> Result<HealthStatus, ClientError> {
        let mut reconnects = 0;
        loop {
            match self.check().await {
                // A script is blocking Redis. Retry until the timeout, so that `BUSY` is treated
                // like a hang.
                Err(error) if error.kind() == RedisErrorKind::Busy => sleep(RETRY_DELAY).await,
                Err(ClientError::Closed) if reconnects < RECONNECTS && !self.id.is_nil() => {
                    reconnects += 1;
                    sleep(RECONNECT_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Checks Redis once. We only keep the connection if Redis is usable, because after a failover,
    /// the hostname points to a different server.
    async fn check(&mut self) -> Result<HealthStatus, ClientError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.redis).await?,
        };
        () = connection.query(&cmd("PING")).await?;
        let info: Option<InfoDict> = connection.query_if_allowed(&cmd("INFO")).await?;
        let field = |name| info.as_ref()?.get::<String>(name);
        let run_id = field("run_id");
        self.id = broker_id(run_id.as_deref(), self.id);
        self.check_refused_connections(
            field("rejected_connections").and_then(|count| count.parse().ok()),
        );

        let role = match field("role") {
            Some(role) => role,
            None => role(&mut connection).await?,
        };
        let status = match role.as_str() {
            "slave" | "replica" if self.replicas => HealthStatus::Ready,
            "slave" | "replica" => return Ok(HealthStatus::Replica),
            "sentinel" => {
                return Ok(HealthStatus::Refused(
                    "it is a Sentinel: use the address of the Redis server instead".into(),
                ));
            }
            _ => {
                self.recover(&mut connection).await?;
                match is_leaving(&mut connection, run_id).await? {
                    true => HealthStatus::Leaving,
                    false => HealthStatus::Ready,
                }
            }
        };
        self.connection = Some(connection);
        Ok(status)
    }

    fn status_after(&self, error: &ClientError) -> HealthStatus {
        let is_first = self.id.is_nil();
        let stopped = || HealthStatus::Stopped(format!("it cannot be reached: {error}"));
        match error {
            _ if error.kind() == RedisErrorKind::Loading => HealthStatus::Loading,
            ClientError::Reply { .. } => HealthStatus::Refused(format!("it replied: {error}")),
            ClientError::Timeout(_) if is_first && self.redis.uses_tls => {
                HealthStatus::Unreachable(format!("{error} (does this Redis use TLS?)"))
            }
            ClientError::Timeout(time) => HealthStatus::Hanging(*time),
            ClientError::Closed if is_first => {
                HealthStatus::Unreachable(match self.redis.uses_tls {
                    true => format!("{error} (does this Redis require a client certificate?)"),
                    false => format!("{error} (if this Redis uses TLS, set rediss:// or --tls)"),
                })
            }
            ClientError::Closed => stopped(),
            ClientError::Io(cause)
                if matches!(
                    cause.kind(),
                    ErrorKind::ConnectionRefused | ErrorKind::NotFound
                ) =>
            {
                match is_first && self.started_at.elapsed() < STARTUP_GRACE {
                    true => HealthStatus::Starting,
                    false => stopped(),
                }
            }
            ClientError::Io(_) | ClientError::Protocol => {
                HealthStatus::Unreachable(error.to_string())
            }
        }
    }

    /// Requeues any messages that a killed drain left staged.
    async fn recover(&mut self, connection: &mut Connection) -> Result<(), ClientError> {
        if Instant::now() < self.recover_at {
            return Ok(());
        }
        self.recover_at = Instant::now() + RECOVERY_INTERVAL;
        match connection
            .query::<(String, String)>(cmd("EVAL").arg(&recover_args(&self.recovery_cursor)))
            .await
        {
            Ok((cursor, count)) => {
                self.recovery_cursor = cursor;
                recovery_report(&count).inspect(|report| warn!("{report}"));
            }
            Err(error @ ClientError::Reply { .. }) if error.kind() != RedisErrorKind::Busy => {
                log::warn_once(&format!(
                    "if a drain is killed, the sidecar cannot requeue its messages (see --help for the ACL): {error}"
                ))
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn check_refused_connections(&mut self, count: Option<u64>) {
        if self.rejected_connections.is_some() && count > self.rejected_connections {
            // Redis uses one counter for both protected mode and `maxclients`, so mention both.
            let text = "Redis is refusing connections from services: if it has no password, set one. \
                 Otherwise, raise maxclients or add a broker";
            log::throttled(Level::Warn, "maxclients", text);
        }
        self.rejected_connections = count;
    }
}

/// Falls back to `ROLE` when `INFO` doesn't report the role. Returns an empty string if it's still
/// unknown.
async fn role(connection: &mut Connection) -> Result<String, ClientError> {
    let reply: Option<Vec<Value>> = connection.query_if_allowed(&cmd("ROLE")).await?;
    if let Some([Value::BulkString(role), ..]) = reply.as_deref() {
        return Ok(String::from_utf8_lossy(role).into_owned());
    }
    log::warn_once(
        "Redis allows neither ROLE nor INFO, so it is announced even as a replica: grant +info",
    );
    Ok(String::new())
}

async fn is_leaving(
    connection: &mut Connection,
    run_id: Option<String>,
) -> Result<bool, ClientError> {
    let value = connection
        .query_if_allowed::<Vec<u8>>(cmd("GET").arg(LEAVING_KEY))
        .await?;
    if let (Some(value), Some(run_id)) = (value, run_id) {
        return Ok(!value.is_empty() && value == run_id.as_bytes());
    }
    log::warn_once(&format!(
        "a drain cannot take this Redis out of the fleet: grant the sidecar +info +get ~{LEAVING_KEY}"
    ));
    Ok(false)
}
