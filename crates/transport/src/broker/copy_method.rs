//! Finds the cheapest way that a Redis offers to copy a batch (`tasks/reader/batch_copy.rs`).

use std::io;

use imqueue_redis::keys::batch_copy_key;
use redis::Cmd;

use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::scripts::COPY_METHOD;

/// How `pop_more.lua` makes its copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum CopyMethod {
    /// Packs the packets into a string, and returns them. This takes the fewest commands, and only
    /// those in core's ACL.
    Pack,
    /// Moves them to a list, which the reader fetches. That keeps them out of the AOF.
    Move,
    /// The same, but copies and trims a short queue, which keeps them out of Lua too.
    Trim,
}

impl CopyMethod {
    pub(crate) async fn find(
        queue: &str,
        mut ask: impl AsyncFnMut(&Cmd) -> io::Result<Reply>,
    ) -> io::Result<Self> {
        let check = COPY_METHOD.eval(batch_copy_key(queue, 0), &[0; 0]);
        Ok(match ask(&check).await? {
            Reply::Integer(1) => Self::Move,
            // If lists are compressed, a queue's memory usage doesn't limit the size of its packets.
            Reply::Integer(2) => {
                let depth = ask(&command("CONFIG", ("GET", "list-compress-depth"))).await?;
                match depth.items().get(1).and_then(Reply::as_str) {
                    Some("0") => Self::Trim,
                    _ => Self::Move,
                }
            }
            _ => Self::Pack,
        })
    }
}
