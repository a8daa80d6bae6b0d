//! Finds the reply to a renewal's AUTH among a connection's other replies.
//!
//! Replies are matched with commands by counting. Since 7.2, though, Redis doesn't answer a rejected
//! AUTH while it has other output for the connection (redis/redis#15640), which would shift every
//! later reply by one. We therefore follow the AUTH with a HELLO, which marks where its reply ends.
//! Unlike PING, HELLO can't be forbidden by an ACL, and works while Redis is busy or can't save.

use crate::client::credentials::Token;
use crate::client::resp::Reply;

/// Stands in for the reply that Redis dropped. It only ever drops rejections.
const DROPPED_REJECTION: &str = "WRONGPASS is implied, since AUTH got no reply";

/// An AUTH and the HELLO that follows it, until that's answered.
pub(super) struct PendingAuth {
    /// The AUTH's command index.
    pub(super) index: u64,
    pub(super) token: Token,
    first_reply: Option<Reply>,
}

/// How a renewal ended.
pub(super) struct AuthOutcome {
    /// The reply to the AUTH.
    pub(super) reply: Reply,
    /// Whether we're sure that the next reply belongs to the command after the HELLO.
    pub(super) is_in_step: bool,
}

impl PendingAuth {
    pub(super) fn new(index: u64, token: Token) -> Self {
        Self {
            index,
            token,
            first_reply: None,
        }
    }

    /// Takes the next reply. Returns `None` if the HELLO's is still to come.
    pub(super) fn on_reply(&mut self, reply: Reply) -> Option<AuthOutcome> {
        match self.first_reply.take() {
            None if is_hello_reply(&reply) => Some(AuthOutcome {
                reply: Reply::Error(DROPPED_REJECTION.into()),
                is_in_step: true,
            }),
            None => {
                self.first_reply = Some(reply);
                None
            }
            // Any other reply may belong to the next command, if Redis dropped the AUTH's reply or
            // a proxy dropped the HELLO's.
            Some(first) => Some(AuthOutcome {
                is_in_step: is_hello_reply(&reply),
                reply: first,
            }),
        }
    }
}

/// Whether this reply can only be HELLO's: either the server's properties, or an error that quotes
/// the command, for example because `rename-command` has removed it.
fn is_hello_reply(reply: &Reply) -> bool {
    let mut properties = reply.items().iter().step_by(2);
    let mut quoted = reply.error().unwrap_or_default().split(['\'', '`']);
    properties.any(|name| name.as_str() == Some("proto"))
        || quoted.any(|word| word.eq_ignore_ascii_case("HELLO"))
}
