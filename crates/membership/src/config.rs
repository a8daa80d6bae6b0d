//! Fleet options.

use std::time::Duration;

/// Controls which brokers a [`Fleet`](crate::Fleet) accepts and when they time out. Listeners with
/// the same configuration can share a fleet.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct FleetConfig {
    /// How late a heartbeat can be before its broker is removed. Defaults to 5 seconds. Lower
    /// values detect crashes sooner, but can mistake packet loss for a crash. Core calls this
    /// `aliveTimeoutCorrection`.
    ///
    /// If `None`, brokers never time out (rule 11 in `docs/protocol.md`).
    pub alive_check: Option<Duration>,
    /// The maximum fleet size, which limits how much memory forged announcements can use. Defaults
    /// to 1024.
    pub max_brokers: usize,
    /// The fleet names to accept, or empty (the default) to accept any name. Keep it sorted and
    /// deduplicated so that equivalent configurations compare equal.
    pub names: Vec<Box<str>>,
    /// Whether announcements must be signed.
    pub signatures: Signatures,
}

/// How a fleet handles announcements that fail authentication.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Signatures {
    /// There are no keys, so only trust the local segment and private networks (rule 13).
    NoKeys,
    /// Trust everyone.
    Off,
    /// Count the failure, and then treat the announcement as if there were no keys.
    Warn,
    /// Count the failure and ignore the announcement.
    Require,
}

impl Signatures {
    /// Parses `off`, `warn` or `require`.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "off" => Some(Self::Off),
            "warn" => Some(Self::Warn),
            "require" => Some(Self::Require),
            _ => None,
        }
    }
}

impl Default for FleetConfig {
    fn default() -> Self {
        Self {
            alive_check: Some(Duration::from_secs(5)),
            max_brokers: 1024,
            names: Vec::new(),
            signatures: Signatures::NoKeys,
        }
    }
}

impl FleetConfig {
    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|accepted| **accepted == *name)
    }
}
