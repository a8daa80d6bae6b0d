//! Log levels.

/// A log record's severity.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Level {
    /// Normal operation.
    Info,
    /// Still working, but something needs attention.
    Warn,
    /// Something is broken and needs intervention.
    Error,
}

impl Level {
    /// Returns the matching logger method's name: `info`, `warn` or `error`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Info => "info",
            Self::Warn => "warn",
        }
    }
}
