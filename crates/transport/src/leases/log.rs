//! Log records for leases. See docs/troubleshooting.md for what each code means.

use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::dead_letter_key;

use crate::api::log_code::LogCode;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum LogRecord {
    /// Another consumer exited without requeuing its messages.
    Reclaimed,
    TimedOut {
        after: Duration,
        is_retried: bool,
    },
    TooManyFailures,
    Undecodable,
    Lost,
    /// The transport is shutting down and couldn't return these leases.
    LeftBehind,
    /// All concurrency slots have been busy for a while. The count is slots rather than messages.
    AllSlotsBusy,
}

impl LogRecord {
    /// Returns how many messages are affected, given the record's count.
    pub(crate) fn messages(self, count: usize) -> u64 {
        if self == Self::AllSlotsBusy {
            0
        } else {
            count as u64
        }
    }

    /// Returns the log line's level, code and text.
    pub(crate) fn describe(self, queue: &str, count: usize) -> (Level, LogCode, String) {
        let some = |noun: &str| match count {
            1 => format!("1 {noun} for {queue}"),
            _ => format!("{count} {noun}s for {queue}"),
        };
        let dead_letters = dead_letter_key(queue);
        match self {
            Self::Reclaimed => {
                let text = format!(
                    "a consumer disappeared, so {} will run again",
                    some("message")
                );
                (Level::Warn, LogCode::LeasesRecovered, text)
            }
            Self::TimedOut { after, is_retried } => {
                let consequence = match is_retried {
                    true => "Each timeout counts as a failure, and the message is retried",
                    false => "Without \"atLeastOnce\", the message is not retried",
                };
                let text = format!(
                    "{} ran longer than \"handlerTimeout\" ({} ms). {consequence}",
                    some("handler"),
                    after.as_millis()
                );
                (Level::Warn, LogCode::HandlerTimeout, text)
            }
            Self::TooManyFailures => {
                let text = format!(
                    "moved {} to {dead_letters} after the last attempt failed",
                    some("message")
                );
                (Level::Error, LogCode::DeadLetter, text)
            }
            Self::Undecodable => {
                let text = format!(
                    "moved {} that cannot be decoded to {dead_letters}",
                    some("packet")
                );
                (Level::Error, LogCode::DeadLetter, text)
            }
            Self::Lost => {
                let text = format!(
                    "lost {}: the broker is gone or has restarted, or another consumer has taken \
                     over. Affected messages may run twice, or be lost if their handlers fail or \
                     this process crashes",
                    some("lease")
                );
                (Level::Warn, LogCode::LeaseLost, text)
            }
            Self::LeftBehind => {
                let text = format!(
                    "could not return {} before shutdown. Another consumer will requeue any that \
                     the broker still has",
                    some("lease")
                );
                (Level::Warn, LogCode::LeasesNotReturned, text)
            }
            Self::AllSlotsBusy => {
                let text = format!(
                    "{queue} is at its concurrency limit of {count}, and no handler has finished \
                     for a minute. The handlers may be stuck, or waiting for calls to their own \
                     service"
                );
                (Level::Warn, LogCode::SlotsBusy, text)
            }
        }
    }
}
