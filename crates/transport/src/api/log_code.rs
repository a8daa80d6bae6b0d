//! The transport's log codes.

use strum::{IntoStaticStr, VariantNames};

/// Identifies a kind of log record. Users see the name in camel case, as in `[outboxFull]`.
///
/// A new code also needs an entry in `lib/util/codes.js` and a section in docs/troubleshooting.md.
#[derive(Clone, Copy, Debug, Eq, IntoStaticStr, Ord, PartialEq, PartialOrd, VariantNames)]
#[strum(serialize_all = "camelCase")]
#[expect(missing_docs, reason = "docs/troubleshooting.md explains each code")]
pub enum LogCode {
    AllBrokersHung,
    BrokerSkipped,
    BrokerUnlisted,
    CallsResent,
    CleanedUp,
    CommandForbidden,
    ConnectionFailed,
    CredentialsFailed,
    CredentialsRejected,
    DeadLetter,
    DnsChanged,
    HandlerTimeout,
    JobsBlocked,
    JobsRefused,
    KeysEvicted,
    LeaseFailed,
    LeaseLost,
    LeasesNotReturned,
    LeasesRecovered,
    LeasesStalled,
    MessageTooLarge,
    NoSubscriber,
    OutboxFull,
    Panic,
    PollRejected,
    PopUnanswered,
    PublishFailed,
    QueueUnread,
    RepliesBlocked,
    RequeueFailed,
    SlotsBusy,
    SubscriptionInterrupted,
    SweepRejected,
}

impl LogCode {
    /// Returns the name of every code.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::VARIANTS.iter().copied()
    }

    /// Returns the name that users see.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
