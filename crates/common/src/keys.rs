//! The Redis keys through which a drain tells announcers and transports that a broker is leaving.

/// Takes a broker out of the fleet. The announcer sends `down` as long as this key holds the
/// server's `run_id`.
pub const LEAVING_KEY: &str = "imqueue-broker:leaving";

/// Set by a successful drain for as long as the broker stays `down`. It tells rpc clients that
/// their calls were moved and won't be lost when this Redis stops.
pub const DRAINED_KEY: &str = "imqueue-broker:drained";
