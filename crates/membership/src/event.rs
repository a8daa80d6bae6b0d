//! The changes that a fleet reports.

use std::sync::Arc;

use crate::server::Server;

/// A change that the clusters must know.
///
/// For each endpoint they come in this order: [`Added`](Self::Added), any number of
/// [`Updated`](Self::Updated), [`Removed`](Self::Removed).
#[derive(Clone, Debug)]
pub enum Event {
    /// There is a new broker: connect to it.
    Added(Arc<Server>),
    /// A broker is gone, or may be.
    Removed(Arc<Server>, RemovalReason),
    /// A broker restarted at its endpoint.
    Updated {
        /// The broker from now on.
        server: Arc<Server>,
        /// The broker before, at the same endpoint.
        previous: Arc<Server>,
    },
}

/// Why a broker was removed.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum RemovalReason {
    /// Its announcements stopped, and the key that signed them was removed: do not use it.
    Unauthenticated,
    /// Its announcements stopped. It may be healthy.
    Lapsed,
    /// It announced `down`. It may still answer.
    Leaving,
    /// A broker with a name that is not accepted announces the same endpoint: do not use it.
    Replaced,
}

impl RemovalReason {
    /// A stable word: `unauthenticated`, `lapsed`, `leaving` or `replaced`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unauthenticated => "unauthenticated",
            Self::Lapsed => "lapsed",
            Self::Leaving => "leaving",
            Self::Replaced => "replaced",
        }
    }
}
