//! Log records and their codes.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use imqueue_common::Level;
use imqueue_membership::AuthError;
use strum::{IntoStaticStr, VariantNames};

use crate::key_file::KeyFileError;
use crate::loopback::is_relayed;

/// What a [`LogRecord`] reports.
#[derive(Clone, Copy, Debug, Eq, IntoStaticStr, PartialEq, VariantNames)]
#[strum(serialize_all = "camelCase")]
#[non_exhaustive]
pub enum LogCode {
    /// An announcement couldn't be sent.
    AnnounceFailed,
    /// Announcements are being sent again after a failure.
    AnnounceResumed,
    /// The first announcement was sent.
    AnnounceStarted,
    /// The announcer stopped.
    AnnounceStopped,
    /// The port couldn't be bound.
    BindFailed,
    /// A broker keeps leaving and rejoining.
    Flapping,
    /// The last broker left.
    FleetEmpty,
    /// The first broker was found.
    FleetFound,
    /// A new broker was ignored because the fleet is full.
    FleetFull,
    /// The network selected by the `address` option has appeared.
    InterfaceFound,
    /// No interface is on the network selected by the `address` option.
    InterfaceMissing,
    /// A datagram couldn't be parsed.
    InvalidHeartbeat,
    /// The key file is unreadable or contains an invalid line.
    KeyFileInvalid,
    /// A key was revoked.
    KeyRemoved,
    /// Keys were loaded.
    KeysLoaded,
    /// The port was bound.
    Listening,
    /// A heartbeat interval is so long that a crash would go unnoticed.
    LongInterval,
    /// An endpoint's fleet name changed.
    NameChanged,
    /// No broker was found in time.
    NoBrokersFound,
    /// A task panicked and was restarted.
    Panic,
    /// The socket couldn't be registered with the event loop, so it's being polled instead.
    PollingFallback,
    /// The socket failed and will be reopened.
    ReceiveFailed,
    /// A unicast couldn't be relayed to other processes.
    RelayFailed,
    /// Another host announced a loopback address.
    RemoteLoopback,
    /// An announcement failed authentication.
    Unauthenticated(AuthError),
    /// An unsigned announcement was ignored because an outsider could have sent it.
    UntrustedHeartbeat,
}

impl LogCode {
    /// Returns the stable name exposed to JavaScript. It's also the throttling key, since senders
    /// can't vary it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unauthenticated(error) => AuthError::CODES[error.index()],
            _ => self.into(),
        }
    }

    /// Iterates over every name that [`as_str`](Self::as_str) can return.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let plain = Self::VARIANTS
            .iter()
            .filter(|name| **name != "unauthenticated");
        plain.copied().chain(AuthError::CODES)
    }
}

/// A log record from a [`Listener`](crate::Listener) or an [`Announcer`](crate::Announcer). Both
/// keep running after a problem, so callers only need to log it.
///
/// The message explains what happened and, where possible, what to do about it.
#[derive(Clone, Debug)]
pub struct LogRecord {
    level: Level,
    code: LogCode,
    text: Arc<str>,
    is_throttled: bool,
}

impl LogRecord {
    /// Creates an unthrottled record.
    pub(crate) fn new(level: Level, code: LogCode, text: impl Into<Arc<str>>) -> Self {
        Self {
            level,
            code,
            text: text.into(),
            is_throttled: false,
        }
    }

    /// Creates a record that's logged at most once a minute, for problems that can recur.
    pub(crate) fn throttled(level: Level, code: LogCode, text: impl Into<Arc<str>>) -> Self {
        Self {
            is_throttled: true,
            ..Self::new(level, code, text)
        }
    }

    /// Creates the record for a panic, which always indicates a bug.
    pub(crate) fn panicked(message: &str) -> Self {
        let text = format!(
            "the UDP thread hit an internal error but is still running. Please report this: \
             {message}"
        );
        Self::throttled(Level::Error, LogCode::Panic, text)
    }

    pub(crate) fn key_file(error: &KeyFileError) -> Self {
        let rest =
            "Valid keys in the file are used. If there are none, the previous keys stay in use";
        Self::throttled(
            Level::Warn,
            LogCode::KeyFileInvalid,
            format!("{error}. {rest}"),
        )
    }

    /// Returns the record's severity.
    pub const fn level(&self) -> Level {
        self.level
    }

    /// Returns the code that identifies what happened.
    pub const fn code(&self) -> LogCode {
        self.code
    }

    pub(crate) const fn is_throttled(&self) -> bool {
        self.is_throttled
    }
}

impl fmt::Display for LogRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Describes a datagram's sender for a log message.
pub(crate) fn sender(source: SocketAddr) -> String {
    match is_relayed(source) {
        true => "another process on this host".to_owned(),
        false => source.to_string(),
    }
}
