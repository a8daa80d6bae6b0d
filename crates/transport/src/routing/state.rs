//! The connection state of a broker, and the one function that computes the next state.
//!
//! Two things feed the state: what the *source* of brokers reports (heartbeats, a fixed list or the DNS), and what
//! happens to the writer connection. How well a connected broker replies is a separate question, for `health.rs`.

/// What the source of brokers reports about one broker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Presence {
    /// The broker belongs to the fleet.
    Up,
    /// The broker's heartbeats have stopped. New processes cannot find the broker, so it is the last resort for
    /// writes.
    Silent,
    /// The broker is no longer listed in DNS. It is a last resort for writes, and is read until its
    /// queues are empty.
    Unlisted,
    /// The broker has announced that it is leaving the fleet. It is still read for as long as it
    /// responds.
    Down,
    /// The broker must not be used any more, even if its Redis works.
    Banned,
}

impl Presence {
    /// Whether all processes are told that the broker is gone. Missing heartbeats don't count,
    /// since they may only affect this process.
    pub(crate) fn has_left_fleet(self) -> bool {
        !matches!(self, Self::Up | Self::Silent)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ConnectionState {
    /// The broker has no writer. Its readers may still work.
    Connecting(Presence),
    Connected(Presence),
    /// The broker's Redis has ended. Another Redis could take the address, so the broker waits for the next `Up`
    /// (`worker/sources.rs`).
    Lost,
    /// The router has forgotten the broker.
    Gone,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum StateInput {
    Source(Presence),
    Connected,
    Disconnected,
    /// The broker's port is closed, another Redis replies there, or both the heartbeats and the replies have stopped.
    Dead,
}

impl ConnectionState {
    pub(crate) fn next(self, input: StateInput) -> Self {
        use ConnectionState::{Connected, Connecting, Gone, Lost};
        use Presence::{Banned, Up};

        match (self, input) {
            (Gone, _) | (_, StateInput::Source(Banned)) => Gone,
            (Lost, StateInput::Source(Up)) => Connecting(Up),
            (Lost, StateInput::Source(_)) => Gone,
            (Lost, _) | (Connecting(Up) | Connected(Up), StateInput::Dead) => Lost,
            (_, StateInput::Dead) => Gone,
            (Connecting(_), StateInput::Source(presence)) => Connecting(presence),
            (Connected(_), StateInput::Source(presence)) => Connected(presence),
            (Connecting(presence) | Connected(presence), StateInput::Connected) => {
                Connected(presence)
            }
            (Connecting(presence) | Connected(presence), StateInput::Disconnected) => {
                Connecting(presence)
            }
        }
    }

    pub(crate) fn is_connected(self) -> bool {
        matches!(self, Self::Connected(_))
    }

    pub(crate) fn has_left_fleet(self) -> bool {
        self.presence().is_some_and(Presence::has_left_fleet)
    }

    /// What the source last reported. `None` if the broker is lost or gone.
    pub(crate) fn presence(self) -> Option<Presence> {
        match self {
            Self::Connecting(presence) | Self::Connected(presence) => Some(presence),
            Self::Lost | Self::Gone => None,
        }
    }
}
