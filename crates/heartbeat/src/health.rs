//! Maps each Redis state to the heartbeat to send. Shared by the sidecar and the modules.

use std::fmt;
use std::time::Duration;

use imqueue_common::Level;

/// How long Redis can go without replying before it counts as hung. That's enough for a typical
/// `SAVE` or slow command.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Redis's health. Variants with a string carry the cause, for logging.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HealthStatus {
    /// Redis is serving clients. This includes being out of memory, which senders detect on their
    /// own.
    Ready,
    /// A drain is moving the messages to other brokers.
    Leaving,
    /// Redis has exited or closed its port, or is about to.
    Stopped(String),
    /// Redis is a replica, so it rejects writes.
    Replica,
    /// Redis hasn't replied yet.
    Starting,
    /// Redis is loading its data.
    Loading,
    /// Redis didn't reply within this timeout.
    Hanging(Duration),
    /// The health check failed because of DNS, TLS or the network. Services may still be able to
    /// connect.
    Unreachable(String),
    /// Redis is replying with an error, such as `NOAUTH` or `MISCONF`.
    Refused(String),
}

/// What the announcer sends to the services.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HeartbeatMode {
    Up,
    /// Send nothing. Services notice five seconds after the first missed heartbeat.
    Paused,
    /// Send a final `down`.
    Down,
    /// Send `down` at every interval, since a service that missed a single one would keep writing.
    RepeatedDown,
}

impl HealthStatus {
    /// Every value that [`code`](Self::code) can return.
    pub const CODES: [&str; 9] = [
        "ready",
        "leaving",
        "stopped",
        "replica",
        "starting",
        "loading",
        "hanging",
        "unreachable",
        "refused",
    ];

    /// Returns what to send in this state. We only send `down` when Redis is really leaving, never
    /// when it's just busy, because core 2.x's manager responds by deleting its service's queue on
    /// that broker (`ClusteredRedisQueue.removeServer`).
    pub(crate) const fn heartbeat(&self) -> HeartbeatMode {
        match self {
            Self::Ready => HeartbeatMode::Up,
            Self::Leaving => HeartbeatMode::RepeatedDown,
            Self::Stopped(_) | Self::Replica => HeartbeatMode::Down,
            Self::Starting
            | Self::Loading
            | Self::Hanging(_)
            | Self::Unreachable(_)
            | Self::Refused(_) => HeartbeatMode::Paused,
        }
    }

    /// This state's label in metrics, which is part of the public API.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Leaving => "leaving",
            Self::Stopped(_) => "stopped",
            Self::Replica => "replica",
            Self::Starting => "starting",
            Self::Loading => "loading",
            Self::Hanging(_) => "hanging",
            Self::Unreachable(_) => "unreachable",
            Self::Refused(_) => "refused",
        }
    }

    /// The log level for entering this state.
    pub const fn level(&self) -> Level {
        match self {
            Self::Ready | Self::Leaving | Self::Replica | Self::Starting | Self::Loading => {
                Level::Info
            }
            Self::Stopped(_) | Self::Hanging(_) | Self::Unreachable(_) => Level::Warn,
            Self::Refused(_) => Level::Error,
        }
    }
}

impl fmt::Display for HealthStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => f.write_str("it is ready"),
            Self::Leaving => f.write_str("it is being drained"),
            Self::Stopped(cause) | Self::Refused(cause) => f.write_str(cause),
            Self::Replica => f.write_str("it is a replica, which rejects writes"),
            Self::Starting => f.write_str("waiting for it to start"),
            Self::Loading => f.write_str("it is loading its data"),
            Self::Hanging(time) => write!(f, "it has not replied for {time:?}"),
            Self::Unreachable(cause) => write!(f, "it cannot be reached: {cause}"),
        }
    }
}
