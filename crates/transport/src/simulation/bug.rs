//! The bugs that `planted.rs` can plant in a run.

use std::time::Duration;

use super::ms;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Bug {
    /// A client gives up on a broker after this long instead of 12 s.
    ResendsAfter(Duration),
    /// Senders treat every scheduled message as due soon, so they never search for one.
    NeverSearches,
    /// Senders don't poll for messages that are scheduled for later, so they never notice a `clear()`.
    MissesDeletions,
    /// Senders never check whether a queue has a reader.
    IgnoresStalls,
    /// A channel leaves its broker as soon as that broker lags.
    MovesLaggingChannels,
    /// The Redis model replaces the first string with the second in every script.
    Script(&'static str, &'static str),
    /// A service never sends its own calls.
    DropsInnerCalls,
    /// Processes drop their outgoing messages for half a second, starting at this time.
    Drops(Duration),
    /// Like `Drops`, but the sender gets an error for each message.
    Rejects(Duration),
    /// Processes send each message twice, with different ids, for half a second starting at this
    /// time.
    SendsTwice(Duration),
    /// The client takes replies, but does not tell its transport.
    KeepsAnsweredCalls,
}

/// The duration of bugs that have a start time.
pub(super) const BUG_TIME: Duration = ms(500);
