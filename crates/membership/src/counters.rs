//! Fleet statistics.

use crate::error::ParseError;
use crate::keys::AuthError;
use crate::outcome::{IgnoreReason, Outcome};
use crate::wire::DatagramKind;

/// Totals since the fleet was created.
///
/// Every datagram is counted in exactly one of `ups`, `downs` and `rejected`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct FleetCounters {
    /// Well-formed `up` datagrams, including ignored ones.
    pub ups: u64,
    /// Well-formed `down` datagrams, including ignored ones.
    pub downs: u64,
    /// Malformed datagrams, indexed by `ParseError as usize`.
    pub rejected: [u64; ParseError::COUNT],
    /// Ignored datagrams, indexed by `IgnoreReason as usize`.
    pub ignored: [u64; IgnoreReason::COUNT],
    /// Datagrams that failed authentication, indexed by [`AuthError::index`]. They can still
    /// be accepted under [`Signatures::Warn`](crate::Signatures::Warn).
    pub unauthenticated: [u64; AuthError::COUNT],
    /// Brokers added.
    pub added: u64,
    /// Brokers removed for any reason.
    pub removed: u64,
    /// Brokers that restarted with a new ID.
    pub updated: u64,
    /// The subset of `removed` that [timed out](crate::RemovalReason::Lapsed).
    pub lapsed: u64,
}

impl FleetCounters {
    pub(crate) fn count_kind(&mut self, kind: DatagramKind) {
        match kind {
            DatagramKind::Down => self.downs += 1,
            DatagramKind::Up => self.ups += 1,
        }
    }

    pub(crate) fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Changed
            | Outcome::Unauthenticated
            | Outcome::Refreshed
            | Outcome::Repeated => {}
            Outcome::Ignored(reason) => self.ignored[reason as usize] += 1,
            Outcome::Rejected(error) => self.rejected[error as usize] += 1,
        }
    }
}
