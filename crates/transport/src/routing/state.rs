//! The state of a broker, and the one function that changes it.

/// What a source of brokers, such as their heartbeats, says about one of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Presence {
    /// It belongs to the fleet.
    Up,
    /// Its heartbeats have stopped. New processes cannot know it, so it is the last resort for writes.
    Silent,
    /// The DNS no longer has it. It is the last resort too, and is read until it is empty.
    Unlisted,
    /// It leaves the fleet. It is read while it replies.
    Down,
    /// It must not be used any more, even if it works.
    Banned,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// It has no writer. Its readers may still work.
    Connecting(Presence),
    Connected(Presence),
    /// Its Redis has ended. Another Redis could take the address, so the broker waits for the next `Up` (`worker/sources.rs`).
    Lost,
    /// It is forgotten.
    Gone,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Input {
    Source(Presence),
    Connected,
    Disconnected,
    /// Its port is closed, another Redis replies there, or both its heartbeats and its replies have stopped.
    Dead,
}

impl State {
    pub(crate) fn next(self, input: Input) -> Self {
        use Presence::{Banned, Up};
        use State::{Connected, Connecting, Gone, Lost};

        match (self, input) {
            (Gone, _) | (_, Input::Source(Banned)) => Gone,
            (Lost, Input::Source(Up)) => Connecting(Up),
            (Lost, Input::Source(_)) => Gone,
            (Lost, _) | (Connecting(Up) | Connected(Up), Input::Dead) => Lost,
            (_, Input::Dead) => Gone,
            (Connecting(_), Input::Source(presence)) => Connecting(presence),
            (Connected(_), Input::Source(presence)) => Connected(presence),
            (Connecting(presence) | Connected(presence), Input::Connected) => Connected(presence),
            (Connecting(presence) | Connected(presence), Input::Disconnected) => {
                Connecting(presence)
            }
        }
    }

    pub(crate) fn is_connected(self) -> bool {
        matches!(self, Self::Connected(_))
    }

    /// `None` if it is lost or gone.
    pub(crate) fn presence(self) -> Option<Presence> {
        match self {
            Self::Connecting(presence) | Self::Connected(presence) => Some(presence),
            Self::Lost | Self::Gone => None,
        }
    }
}
