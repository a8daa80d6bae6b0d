//! The state of the program, for probes and metrics.

use imqueue_kubernetes::PodsStatus;
use imqueue_udp_net::AnnouncerStats;

#[derive(Clone, Debug)]
pub(crate) struct Status {
    /// `broadcast`, `kubernetes` or `unicast`.
    pub(crate) command: &'static str,
    /// The state of the Redis, one of `Verdict::CODES`.
    pub(crate) redis: &'static str,
    /// The announced addresses.
    pub(crate) announced: Vec<String>,
    /// Why services get no announcements. `None` if they do, or if there is no service.
    pub(crate) not_ready_reason: Option<String>,
    pub(crate) sent: AnnouncerStats,
    /// The state of the pods. `None` unless the command is `kubernetes`.
    pub(crate) pods: Option<PodsStatus>,
}
