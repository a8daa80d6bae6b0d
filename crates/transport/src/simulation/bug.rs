//! The bugs that `planted.rs` can plant in a run.

use std::time::Duration;

use super::ms;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Bug {
    /// Clients resend their calls after a broker has been silent for this duration, not 12 s.
    ResendsAfter(Duration),
    /// Senders treat every scheduled message as due soon, so they never search for one.
    NeverSearches,
    /// Senders don't poll for messages that aren't due yet, so they never notice a `clear()`.
    MissesDeletions,
    /// Senders never check whether a queue has a reader.
    IgnoresStalls,
    /// Subscribers handle each batch of events backward.
    ReversesEvents,
    /// The Redis model replaces the first string with the second in every script.
    Script(&'static str, &'static str),
    /// Services drop the calls that their handlers make.
    DropsInnerCalls,
    /// Processes drop outgoing messages for [`BUG_TIME`], starting at the given time.
    Drops(Duration),
    /// Like `Drops`, but the sender gets an error for each message.
    Rejects(Duration),
    /// Like `Drops`, but each message is sent twice, with different IDs.
    SendsTwice(Duration),
    /// Callers receive replies without notifying their transport, so calls stay in the outbox.
    KeepsAnsweredCalls,
    /// Services report a failed handler as finished.
    AcknowledgesFailures,
    /// `send()` resolves without waiting, even if the outbox has no room for the job.
    ResolvesEarly,
    /// Processes reserve room for a job, and never give it back.
    LeaksRoom,
}

/// The duration of bugs that have a start time.
pub(super) const BUG_TIME: Duration = ms(500);
