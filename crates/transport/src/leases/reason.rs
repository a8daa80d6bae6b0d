//! Why a message became a dead letter. See "Dead letters" in docs/protocol.md.

use std::sync::Arc;

use imqueue_redis::keys::Lease;
use serde::Serialize;
use serde_json::Value;

/// What a handler or the decoder threw, as the JSON object that a reason holds in `error`.
pub type ErrorJson = Arc<str>;

/// How a message's latest attempt failed.
#[derive(Clone, Debug, Default, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "camelCase")]
pub(crate) enum Cause {
    /// The default, since a process that crashes can't report anything.
    #[default]
    Crash,
    Error(ErrorJson),
    Timeout,
    BadPacket(ErrorJson),
    ReplyFailed,
}

impl Cause {
    /// Returns the reason for the message in this lease. `dead_letter.lua` adds its `attempts`.
    pub(super) fn reason(&self, lease_key: &str, unix_ms: u64) -> String {
        #[derive(Serialize)]
        struct Reason<'a> {
            cause: &'static str,
            #[serde(skip_serializing_if = "Option::is_none")]
            error: Option<Value>,
            time: u64,
            #[serde(skip_serializing_if = "Option::is_none")]
            process: Option<&'a str>,
        }
        let reason = Reason {
            cause: self.into(),
            error: match self {
                Self::Error(json) | Self::BadPacket(json) => json.parse().ok(),
                _ => None,
            },
            time: unix_ms,
            process: Lease::parse(lease_key).and_then(|lease| lease.owner),
        };
        serde_json::to_string(&reason).expect("every key is a string")
    }
}
