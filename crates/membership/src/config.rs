//! The options of a fleet.

use std::time::Duration;

/// Which brokers a [`Fleet`](crate::Fleet) accepts, and how long they may be silent. Listeners with equal
/// configurations can share one fleet.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct FleetConfig {
    /// How much longer than its own interval a broker may be silent, 5 s by default. A smaller value
    /// finds a crashed broker sooner, but takes lost datagrams for a crash. In `@imqueue/core`, this is
    /// the option `aliveTimeoutCorrection`.
    ///
    /// With `None` brokers have no deadlines (docs/protocol.md, rule 11).
    pub alive_check: Option<Duration>,
    /// How many brokers there may be, 1024 by default. It limits how much memory attackers on the network
    /// can fill.
    pub max_servers: usize,
    /// The announcement names to listen to; empty, the default, accepts every name. Keep it sorted
    /// and free of duplicates, so that equal choices compare equal.
    pub names: Vec<Box<str>>,
    /// Whether announcements have to be signed.
    pub signatures: Signatures,
}

/// What a fleet does with announcements whose signature is missing or not accepted.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Signatures {
    /// It checks no signatures.
    #[default]
    Off,
    /// It uses and counts them.
    Warn,
    /// It ignores and counts them.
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
            max_servers: 1024,
            names: Vec::new(),
            signatures: Signatures::Off,
        }
    }
}

impl FleetConfig {
    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|accepted| **accepted == *name)
    }
}
