//! Lines for the log.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::key_file::KeyFileError;
use crate::loopback::is_relayed;

/// How much a notice matters.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Level {
    /// All is well.
    Info,
    /// It works, but not as it should.
    Warn,
    /// Something does not work until somebody acts.
    Error,
}

impl Level {
    /// The name of a logger's method: `info`, `warn` or `error`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Info => "info",
            Self::Warn => "warn",
        }
    }
}

/// A line for the log, from a [`Listener`](crate::Listener) or an [`Announcer`](crate::Announcer).
/// After a problem, they continue by themselves.
///
/// The text says what happened, to which value, and what to do.
#[derive(Clone, Debug)]
pub struct Notice {
    level: Level,
    code: &'static str,
    text: Arc<str>,
    is_throttled: bool,
}

impl Notice {
    /// A notice that the user always gets.
    pub(crate) fn new(level: Level, code: &'static str, text: impl Into<Arc<str>>) -> Self {
        Self {
            level,
            code,
            text: text.into(),
            is_throttled: false,
        }
    }

    /// A notice that the user gets at most once a minute, since its cause can repeat.
    pub(crate) fn throttled(level: Level, code: &'static str, text: impl Into<Arc<str>>) -> Self {
        Self {
            is_throttled: true,
            ..Self::new(level, code, text)
        }
    }

    /// A task panicked: there is a bug in this program.
    pub(crate) fn panicked(message: &str) -> Self {
        let text = format!(
            "the UDP thread had an internal error, and continues. Please report this: {message}"
        );
        Self::throttled(Level::Error, "panicked", text)
    }

    /// Something is wrong with a key file.
    pub(crate) fn key_file(error: &KeyFileError) -> Self {
        let rest =
            "Valid keys in the file are used. If there are none, the previous keys stay in use";
        Self::throttled(Level::Warn, "keyFile", format!("{error}. {rest}"))
    }

    /// How much it matters.
    pub const fn level(&self) -> Level {
        self.level
    }

    /// A stable word for the kind of notice.
    pub const fn code(&self) -> &'static str {
        self.code
    }

    pub(crate) const fn is_throttled(&self) -> bool {
        self.is_throttled
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The sender of a datagram, for the log.
pub(crate) fn sender(source: SocketAddr) -> String {
    match is_relayed(source) {
        true => "another process of this host".to_owned(),
        false => source.to_string(),
    }
}
