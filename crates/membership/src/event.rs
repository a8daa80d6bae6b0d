//! The changes that a fleet reports.

use std::sync::Arc;

use crate::server::Server;

/// A change of the fleet that the queues of a service need to know.
///
/// The events of one endpoint come in this order: [`Added`](Self::Added), any number of [`Updated`](Self::Updated),
/// [`Removed`](Self::Removed).
#[derive(Clone, Debug)]
pub enum Event {
    /// There is a new broker to connect to.
    Added(Arc<Server>),
    /// A broker has left the fleet. The reason says whether the broker may still be used.
    Removed(Arc<Server>, RemovalReason),
    /// A broker has restarted: another id announces the same endpoint.
    Updated {
        /// The broker that owns the endpoint now.
        server: Arc<Server>,
        /// The broker that owned the endpoint before.
        previous: Arc<Server>,
    },
}

/// Why a broker was removed.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum RemovalReason {
    /// The broker's heartbeats have stopped, and the key that signed them was revoked. Do not use the broker.
    Unauthenticated,
    /// The broker's heartbeats have stopped. The broker itself may be healthy.
    Lapsed,
    /// The broker has announced `down`, but may still answer.
    Leaving,
    /// A broker of another fleet, whose name is not accepted, now announces the same endpoint. Do not use the
    /// endpoint.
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
