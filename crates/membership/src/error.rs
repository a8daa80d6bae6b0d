//! Why a datagram cannot be read, and why a broker cannot be announced.

use std::time::Duration;

use thiserror::Error;

/// Why [`Datagram::parse`](crate::Datagram::parse) could not read a datagram: the first
/// field that is wrong, from left to right.
///
/// `error as usize` is the error's index in [`ALL`](Self::ALL) and in the arrays of
/// [`FleetCounters`](crate::FleetCounters).
#[derive(Clone, Copy, Debug, Eq, Error, Hash, PartialEq)]
#[non_exhaustive]
pub enum ParseError {
    /// The fourth field is not a `host:port` that a client could connect to.
    #[error("address is not a host and port to connect to")]
    Address,
    /// There are fewer than four tab-separated fields.
    #[error("fewer than four fields")]
    Fields,
    /// The id is empty, longer than 128 bytes or has a forbidden character.
    #[error("id is empty, too long or has control characters")]
    Id,
    /// The interval of an `up` does not start with a number, or is negative or infinite, or the sender has truncated
    /// the datagram before the interval.
    #[error("interval is not a number of seconds")]
    Interval,
    /// The third field is neither `up` nor `down`.
    #[error("type is neither up nor down")]
    Kind,
    /// The name is empty, longer than 255 bytes or has a forbidden character.
    #[error("name is empty, too long or has control characters")]
    Name,
}

impl ParseError {
    /// Every error, in the order of the counters.
    pub const ALL: [Self; 6] = [
        Self::Address,
        Self::Fields,
        Self::Id,
        Self::Interval,
        Self::Kind,
        Self::Name,
    ];

    /// How many errors there are.
    pub const COUNT: usize = Self::ALL.len();

    /// The name of the wrong field, as a stable key for statistics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Address => "address",
            Self::Fields => "fields",
            Self::Id => "id",
            Self::Interval => "interval",
            Self::Kind => "kind",
            Self::Name => "name",
        }
    }
}

/// Why [`Announcement::new`](crate::Announcement::new) refused a value. Listeners would reject a datagram with this
/// value, or would read a different value.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum AnnouncementError {
    /// The host is neither a name nor an address, or is an address that no client can connect to.
    #[error(
        "the host is not a host name or an address to connect to \
         (no brackets, not 0.0.0.0, a broadcast, multicast or link-local address, at most 253 bytes)"
    )]
    Host,
    /// The id is empty, longer than 128 bytes or has a forbidden character.
    #[error("the id must be 1 to 128 bytes long, with no control characters")]
    Id,
    /// The interval is zero or longer than a day.
    #[error("interval {0:?} must be more than zero and at most one day")]
    Interval(Duration),
    /// The name is empty, longer than 255 bytes or has a forbidden character.
    #[error("the name must be 1 to 255 bytes long, with no control characters")]
    Name,
    /// The port is 0.
    #[error("port must not be 0")]
    Port,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_errors_are_numbered_by_their_place() {
        for (place, error) in ParseError::ALL.into_iter().enumerate() {
            assert_eq!(error as usize, place, "{error:?}");
        }
    }
}
