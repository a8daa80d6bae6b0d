//! How much work the lease table asks of Redis at a time.
//!
//! A consumer can hold 100,000 leases or more if its handlers hang or its `concurrency` is high.
//! Commands, replies and rounds must stay bounded regardless, because a command blocks all other
//! Redis clients and a round delays our own heartbeat.

/// Size limits for lease commands. They're configurable so that the simulation can hit them with
/// just a few leases.
#[derive(Clone, Copy, Debug)]
pub struct LeaseLimits {
    /// The maximum number of keys per index page, at least 2. The default takes Redis about 0.5 ms.
    pub page_keys: usize,
    /// The maximum number of keys per script. A retry runs up to seven commands for each one.
    pub step_keys: usize,
    /// A script stops once it has moved this many bytes, because Lua copies every message.
    pub step_bytes: usize,
    /// The maximum number of keys per round. It applies separately to our own leases and to
    /// takeovers and audits, so that neither can starve the other.
    pub round_keys: usize,
    /// A reader may ask for `1 / backlog_divisor` of a backlog (`tasks/reader/backlog.rs`).
    pub backlog_divisor: usize,
    /// The fewest slots worth a pipelined pop of their own.
    pub slots_per_pop: usize,
}

impl Default for LeaseLimits {
    fn default() -> Self {
        Self {
            page_keys: 1000,
            step_keys: 100,
            step_bytes: 250_000,
            round_keys: 2000,
            backlog_divisor: 8,
            slots_per_pop: 16,
        }
    }
}
