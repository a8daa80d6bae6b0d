//! The health rule: what is sent for a Redis in each state. The sidecar and the modules both use it.

use std::fmt;
use std::time::Duration;

use imqueue_udp_net::Level;

/// A Redis that does not reply for this time hangs. A `SAVE` or a slow command usually ends sooner.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a Redis. A text is the cause, for the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HealthStatus {
    /// It serves clients. It may be full: senders find that out by themselves.
    Ready,
    /// A drain moves its messages to other brokers.
    Leaving,
    /// Its process or its port is gone, or is about to go.
    Stopped(String),
    /// It copies another Redis, and refuses writes.
    Replica,
    /// It has not replied yet.
    Starting,
    /// It loads its data.
    Loading,
    /// It has not replied for this time.
    Hanging(Duration),
    /// DNS, TLS or the network fails. Services may still reach it.
    Unreachable(String),
    /// It replies with an error, such as `NOAUTH` or `MISCONF`.
    Refused(String),
}

/// What services are sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Heartbeat {
    Up,
    /// Nothing. Services notice that five seconds after the first missing heartbeat.
    Paused,
    /// A last `down`.
    Down,
    /// A `down` at each interval: a service that missed one would go on sending messages.
    RepeatedDown,
}

impl HealthStatus {
    /// All values of [`code`](Self::code).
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

    /// `down` means that Redis leaves, and never that it is busy: on a `down`, the manager of core 2.x
    /// deletes the queue of its service there (`ClusteredRedisQueue.removeServer`).
    pub(crate) const fn heartbeat(&self) -> Heartbeat {
        match self {
            Self::Ready => Heartbeat::Up,
            Self::Leaving => Heartbeat::RepeatedDown,
            Self::Stopped(_) | Self::Replica => Heartbeat::Down,
            Self::Starting
            | Self::Loading
            | Self::Hanging(_)
            | Self::Unreachable(_)
            | Self::Refused(_) => Heartbeat::Paused,
        }
    }

    /// Its stable name in metrics.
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

    /// The level at which a change to this state is logged.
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
            Self::Replica => f.write_str("it is a replica, which refuses writes"),
            Self::Starting => f.write_str("waiting for it to start"),
            Self::Loading => f.write_str("it is loading its data"),
            Self::Hanging(time) => write!(f, "it has not replied for {time:?}"),
            Self::Unreachable(cause) => write!(f, "it cannot be reached: {cause}"),
        }
    }
}
