//! Explains why a listener has no brokers, for the log and for `ready()`.

use imqueue_membership::{AuthError, IgnoreReason, Outcome};

use super::subscriber::ListenerStats;

pub(super) const NOT_LISTENING: &str = "The UDP port is not open. See the bindFailed error.";

/// Returns the most likely reason why none of a listener's datagrams has added a broker.
pub(super) fn of_no_brokers(stats: &ListenerStats) -> &'static str {
    let ListenerStats {
        datagrams, fleet, ..
    } = *stats;
    let has_ignored = |reason: IgnoreReason| fleet.ignored[reason as usize] > 0;
    if datagrams == 0 {
        "Are the brokers announced? A firewall may be blocking UDP, including on the loopback \
         interface, and most cloud networks block broadcasts."
    } else if fleet.rejected.iter().sum::<u64>() == datagrams {
        "Some other program is sending to this port. See stats().discovery.rejected."
    } else if let Some(cause) = stats.distrust {
        cause
    } else if has_ignored(IgnoreReason::Loopback) {
        "Other hosts are announcing loopback addresses. See the remoteLoopback warning."
    } else if has_ignored(IgnoreReason::Late) {
        "The only brokers that were heard are draining or stopping."
    } else if has_ignored(IgnoreReason::Name) || has_ignored(IgnoreReason::FleetFull) {
        "The name or maxBrokers option excludes these brokers. See stats().discovery.ignored."
    } else {
        "All announcements came from outside the network set by the address option."
    }
}

/// Explains a heartbeat that was ignored because an outsider could have sent it.
pub(super) fn of_distrust(outcome: Outcome, error: Option<AuthError>) -> Option<&'static str> {
    match (outcome, error) {
        // A healthy broker's `up` can also arrive after its `down`.
        (_, Some(AuthError::Replay)) => None,
        (
            Outcome::Unauthenticated | Outcome::Ignored(IgnoreReason::Untrusted),
            Some(AuthError::ClockSkew { .. }),
        ) => Some(
            "Heartbeats were ignored because their sender's clock is too far from this host's. \
             Synchronize the clocks, and see the clockSkew warning.",
        ),
        (Outcome::Unauthenticated | Outcome::Ignored(IgnoreReason::Untrusted), Some(_)) => Some(
            "Heartbeats were ignored because they have no valid signature. Check that the brokers \
             sign with a key from your key file, and see stats().discovery.unauthenticated.",
        ),
        (Outcome::Ignored(IgnoreReason::Untrusted), None) => Some(
            "Heartbeats were ignored because their sender or broker has a public address or name, \
             and they are unsigned or this process has no key. Set IMQ_FLEET_KEY_FILE on both \
             sides, and see the untrustedHeartbeat warning.",
        ),
        _ => None,
    }
}
