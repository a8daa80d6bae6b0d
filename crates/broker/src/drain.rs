//! What a drain writes into the Redis that it empties, and the recovery after a drain that was killed.

use std::time::Duration;

/// While the value of this key is the `run_id` of its Redis, `down` is announced.
pub const LEAVING_KEY: &str = "imqueue-broker:leaving";

/// A successful drain sets this key, for as long as `down` goes on. An rpc client that sees the key knows that
/// the end of this Redis loses none of its calls.
pub const DRAINED_KEY: &str = "imqueue-broker:drained";

/// The lock of the running drain. It expires if that drain is killed.
pub const LOCK_KEY: &str = "imqueue-broker:drain";

/// A drain *stages* a queue: it renames the key to this prefix, a growing number, `:` and the old name.
pub const STAGED_PREFIX: &str = "imqueue-broker:drain:";

/// The set of all staged keys, so that recovery does not have to wait for a whole scan.
pub const INDEX_KEY: &str = "imqueue-broker:staged";

/// How often the sidecar and the modules run [`recover_args`].
pub const RECOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// The arguments of the `EVAL` that puts all staged messages back, unless a drain holds the lock.
///
/// Its reply is two strings: the `cursor` for the next call (the first is `"0"`), and the number of
/// messages that it has put back.
pub fn recover_args(cursor: &str) -> [&str; 6] {
    [
        include_str!("recover.lua"),
        "2",
        LOCK_KEY,
        INDEX_KEY,
        STAGED_PREFIX,
        cursor,
    ]
}

/// The log line for the second string of that reply. `None` if there was nothing to do.
pub fn recovery_report(count: &str) -> Option<String> {
    (count != "0").then(|| format!("a drain was killed: {count} messages are back in their queues"))
}
