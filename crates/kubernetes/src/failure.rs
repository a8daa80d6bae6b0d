//! Kubernetes API failures, which are logged and retried.

use std::error::Error as StdError;
use std::fmt;
use std::mem::{self, Discriminant};
use std::time::Duration;

use imqueue_common::Level;
use kube::core::Status;
use thiserror::Error;

/// Why we can't track pods right now.
#[derive(Clone, Debug, Error)]
pub(crate) enum Failure {
    /// We aren't running in a cluster, or can't read the service account.
    #[error("the service account cannot be read: {0}")]
    Account(String),
    /// The connection failed to open, failed TLS verification or broke.
    #[error("the Kubernetes API cannot be reached: {0}")]
    Unreachable(String),
    #[error("the Kubernetes API did not answer within {0:?}")]
    TimedOut(Duration),
    /// A watch stayed open past its timeout.
    #[error("the connection to the Kubernetes API has stalled")]
    Stalled,
    #[error("the Kubernetes API rejected the service account token: {0}")]
    Unauthorized(String),
    #[error(
        "the service account may not {verb} pods in namespace {namespace}: grant it the {verb} \
         verb on pods with a Role and a RoleBinding ({message})"
    )]
    Forbidden {
        verb: Verb,
        namespace: String,
        message: String,
    },
    /// The API no longer has our resource version or the rest of our list (410 Gone).
    #[error("the Kubernetes API expired a list before it was fully read: {0}")]
    Expired(String),
    #[error("the Kubernetes API returned {code}: {message}")]
    Status {
        code: u16,
        message: String,
        /// How long the API asked us to wait.
        retry_after: Option<Duration>,
    },
    #[error("the Kubernetes API sent an unexpected response: {0}")]
    Protocol(String),
    /// The API works, but no pod has an address. The namespace or selector may be wrong.
    #[error("there is no pod with an address in {0}")]
    Empty(String),
}

/// A Kubernetes RBAC verb.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Verb {
    List,
    Watch,
}

/// Groups failures for rate limiting. Each kind is logged at most once a minute.
pub(crate) type FailureKind = (Discriminant<Failure>, u16);

/// Caps the retry delay that the API can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// Maximum number of characters to log from an API error.
const MAX_MESSAGE: usize = 300;

impl Failure {
    pub(crate) fn from_kube(error: kube::Error, verb: Verb, namespace: &str) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(*status, verb, namespace),
            kube::Error::SerdeError(error) => Self::Protocol(error.to_string()),
            kube::Error::FromUtf8(error) => Self::Protocol(error.to_string()),
            // kube's wrapper message adds nothing, so keep only the cause.
            kube::Error::Service(cause) => Self::Unreachable(chain(&*cause)),
            other => Self::Unreachable(chain(&other)),
        }
    }

    /// Converts an API error response.
    pub(crate) fn from_status(status: Status, verb: Verb, namespace: &str) -> Self {
        let message = excerpt(&status.message, MAX_MESSAGE);
        match status.code {
            401 => Self::Unauthorized(message),
            403 => Self::Forbidden {
                verb,
                namespace: namespace.to_owned(),
                message,
            },
            code => {
                let seconds = status
                    .details
                    .map_or(0, |details| details.retry_after_seconds);
                Self::status(code, message).with_retry_after(seconds)
            }
        }
    }

    /// Adds a delay that the API asked for, in a response's header or body. The longest one counts.
    pub(crate) fn with_retry_after(mut self, seconds: u32) -> Self {
        if let Self::Status { retry_after, .. } = &mut self
            && seconds > 0
        {
            let delay = Duration::from_secs(seconds.into()).min(MAX_RETRY_AFTER);
            *retry_after = Some(delay).max(*retry_after);
        }
        self
    }

    /// Wraps an error from loading the service account.
    pub(crate) fn account(error: &(dyn StdError + 'static)) -> Self {
        Self::Account(chain(error))
    }

    /// Converts an API error other than 401 or 403.
    pub(crate) fn status(code: u16, message: String) -> Self {
        match code {
            410 => Self::Expired(message),
            _ => Self::Status {
                code,
                message,
                retry_after: None,
            },
        }
    }

    pub(crate) fn kind(&self) -> FailureKind {
        let code = match self {
            Self::Status { code, .. } => *code,
            _ => 0,
        };
        (mem::discriminant(self), code)
    }

    pub(crate) const fn level(&self) -> Level {
        match self {
            Self::Account(_) | Self::Unauthorized(_) | Self::Forbidden { .. } => Level::Error,
            _ => Level::Warn,
        }
    }

    /// How long the API asked us to wait.
    pub(crate) const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Whether the next watch can resume from the same resource version.
    pub(crate) const fn keeps_version(&self) -> bool {
        match self {
            Self::Account(_)
            | Self::Unreachable(_)
            | Self::TimedOut(_)
            | Self::Stalled
            | Self::Unauthorized(_)
            | Self::Status { code: 429, .. } => true,
            Self::Forbidden { .. }
            | Self::Expired(_)
            | Self::Status { .. }
            | Self::Protocol(_)
            | Self::Empty(_) => false,
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::List => "list",
            Self::Watch => "watch",
        })
    }
}

/// Joins an error's message with those of its causes, skipping repeats.
fn chain(error: &(dyn StdError + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let further = error.to_string();
        if !text.contains(&further) {
            text = format!("{text}: {further}");
        }
        cause = error.source();
    }
    text
}

/// Collapses `text` onto one line and truncates it to `max_chars`.
pub(crate) fn excerpt(text: &str, max_chars: usize) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    words.join(" ").chars().take(max_chars).collect()
}
