//! How a message's sender learns what became of it.

/// Whether a message's outcome is reported with [`Confirmed`](crate::Notification::Confirmed) or
/// [`Failed`](crate::Notification::Failed).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tracking {
    /// The sender doesn't need the outcome, or already has it.
    #[default]
    Off,
    /// The sender only acts on a failure, so a confirmation waits for the next notification or
    /// tick. Waking the event loop for every rpc call would be wasteful.
    Lazy,
    /// A caller is waiting for the confirmation, so it wakes the event loop.
    Eager,
}

impl Tracking {
    pub(crate) fn is_on(self) -> bool {
        self != Self::Off
    }
}

/// What the sender's `send()` is waiting for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SendState {
    /// Nothing. It has settled, or didn't wait for the transport at all.
    #[default]
    Settled,
    /// The message's first write.
    AwaitsWrite,
    /// Room in the outbox or a confirmation, since the OS has taken all of the message's bytes.
    Written,
}

impl SendState {
    pub(crate) fn is_waiting(self) -> bool {
        self != Self::Settled
    }

    /// Returns the state once the message has left the process.
    pub(crate) fn written(self) -> Self {
        match self {
            Self::Settled => Self::Settled,
            Self::AwaitsWrite | Self::Written => Self::Written,
        }
    }

    /// Returns the state for a new copy of the message.
    pub(super) fn unwritten(self) -> Self {
        match self {
            Self::Settled => Self::Settled,
            Self::AwaitsWrite | Self::Written => Self::AwaitsWrite,
        }
    }
}

/// What happens when no broker takes a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OnFailure {
    /// It fails, but its `send()` only rejects if it's tracked. Otherwise, that resolves, as it
    /// would with core.
    #[default]
    Report,
    /// It fails, and its `send()` rejects.
    Reject,
    /// It waits for a broker, because there's nobody to tell. Never used with `atLeastOnce`.
    Wait,
}
