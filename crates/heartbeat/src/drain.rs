//! The keys that a drain writes to its source, and recovery from a killed drain. The two that
//! transports also read are in `imqueue_common`.

use std::time::Duration;

/// Ensures that only one drain runs at a time. It expires if that drain is killed.
pub const LOCK_KEY: &str = "imqueue-broker:drain";

/// A drain *stages* a queue by renaming it to `PREFIX` + `SEQUENCE:ORIGINAL_NAME`, so that services
/// can't read or delete it during the move.
pub const STAGED_PREFIX: &str = "imqueue-broker:drain:";

/// The set of staged keys, which saves recovery from waiting for a full scan.
pub const INDEX_KEY: &str = "imqueue-broker:staged";

/// How often the sidecar and modules run the [recovery script](recover_args).
pub const RECOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the `EVAL` arguments for the recovery script, which requeues all staged messages unless
/// a drain holds the lock.
///
/// The script returns two strings: the `cursor` for the next run, and the number of messages it
/// requeued. Pass `"0"` as the first cursor.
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

/// Returns a log message for the recovery script's `count`, or `None` if it requeued nothing.
pub fn recovery_report(count: &str) -> Option<String> {
    (count != "0").then(|| format!("a drain was killed: {count} messages are back in their queues"))
}
