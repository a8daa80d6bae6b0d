//! The results of handling a datagram.

use crate::error::ParseError;

/// What [`Fleet::handle_datagram`](crate::Fleet::handle_datagram) did with a datagram.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Outcome {
    /// The fleet changed, as described by the emitted events.
    Changed,
    /// A known broker sent an `up` that had to be parsed, usually because it differed from the last
    /// one.
    Refreshed,
    /// A known broker repeated its last `up` byte for byte. This is by far the most common outcome.
    Repeated,
    /// The datagram was well formed, but didn't change the fleet.
    Ignored(IgnoreReason),
    /// The datagram was well formed, but failed authentication.
    Unauthenticated,
    /// The datagram isn't a valid announcement.
    Rejected(ParseError),
}

/// Why a well-formed datagram was ignored.
///
/// Cast it to `usize` to index into [`ALL`](Self::ALL) or
/// [`FleetCounters::ignored`](crate::FleetCounters::ignored).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum IgnoreReason {
    /// A new broker sent `up`, but the fleet has reached `max_brokers`.
    FleetFull,
    /// A `down` came from a broker that doesn't own the endpoint, or an `up` arrived just after its
    /// broker's `down`.
    Late,
    /// Another host announced a loopback address, which would mean a different Redis here.
    Loopback,
    /// The listener doesn't accept this fleet name.
    Name,
    /// A broker announced a new endpoint while it still owns another one.
    OtherAddress,
    /// The announcement has no valid signature, and an outsider could have sent it.
    Untrusted,
}

impl IgnoreReason {
    /// All variants, in counter order.
    pub const ALL: [Self; 6] = [
        Self::FleetFull,
        Self::Late,
        Self::Loopback,
        Self::Name,
        Self::OtherAddress,
        Self::Untrusted,
    ];

    /// The number of variants.
    pub const COUNT: usize = Self::ALL.len();

    /// Returns the reason's stable name, for use in statistics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::FleetFull => "fleetFull",
            Self::Late => "late",
            Self::Loopback => "loopback",
            Self::Name => "name",
            Self::OtherAddress => "otherAddress",
            Self::Untrusted => "untrusted",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_reason_discriminants_match_their_indexes() {
        for (index, reason) in IgnoreReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index, "{reason:?}");
        }
    }
}
