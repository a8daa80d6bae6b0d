//! Protects against replays, in which an attacker records a signed announcement and sends the copy later. The guard
//! remembers the last signed announcement of each endpoint, and rejects older announcements.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::keys::{KeyId, Signature};
use crate::outcome::AuthError;
use crate::wire::{Datagram, HostPort, MAX_INTERVAL};

/// How far the clock of a broker may differ from ours. The guard also remembers an expired announcement for this
/// time. After that, the clock check takes over from the replay check.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(10 * 60);

/// The shortest time for which a signed announcement stays valid.
const MIN_LIFETIME: Duration = Duration::from_secs(2 * 60);

/// How long an announcer repeats an `up` before signing a new `up`.
const SIGNATURE_REUSE: Duration = Duration::from_secs(60);

/// The most endpoints that are remembered. Only a sender with a valid key can add an endpoint.
const MAX_ENDPOINTS: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct ReplayGuard {
    last: HashMap<HostPort, LastSigned>,
    /// A moment of the monotonic clock, and the Unix time in ms at that moment.
    unix_millis: Option<(Instant, u64)>,
}

/// The last signed announcement of an endpoint.
#[derive(Debug)]
struct LastSigned {
    key: KeyId,
    /// When the announcement was signed, as Unix time in ms by the sender's clock.
    time: u64,
    expires_at: Instant,
}

impl ReplayGuard {
    pub(super) fn set_unix_millis(&mut self, now: Instant, unix_millis: u64) {
        self.unix_millis = Some((now, unix_millis));
    }

    /// Forgets announcements whose keys were removed.
    pub(super) fn retain(&mut self, has_key: impl Fn(KeyId) -> bool) {
        self.last.retain(|_, last| has_key(last.key));
    }

    /// Rejects an announcement that is a replay, or whose time is far from our clock. Otherwise remembers the
    /// announcement, and returns its expiry. The signature must have been verified.
    ///
    /// A broker may repeat the announcement for a minute, and then be silent for `timeout`. The expiry allows for
    /// both, up to a limit of two days.
    pub(super) fn check(
        &mut self,
        now: Instant,
        datagram: &Datagram<'_>,
        signature: &Signature<'_>,
        timeout: Duration,
    ) -> Result<Instant, AuthError> {
        let address = datagram.address();
        let Signature { key, time, .. } = *signature;
        if let Some(last) = self.last.get(&address)
            && now < last.expires_at + MAX_CLOCK_SKEW
            && time <= last.time
        {
            let is_valid = time == last.time && now <= last.expires_at;
            return is_valid.then_some(last.expires_at).ok_or(AuthError::Replay);
        }
        self.check_clock(now, time)?;
        if self.last.len() >= MAX_ENDPOINTS {
            self.last
                .retain(|_, last| now < last.expires_at + MAX_CLOCK_SKEW);
        }
        let lifetime = MIN_LIFETIME.max(2 * datagram.interval);
        let lifetime = lifetime.max(timeout.saturating_add(SIGNATURE_REUSE));
        let expires_at = now + lifetime.min(2 * MAX_INTERVAL);
        if self.last.len() < MAX_ENDPOINTS || self.last.contains_key(&address) {
            let last = LastSigned {
                key,
                time,
                expires_at,
            };
            self.last.insert(address, last);
        }
        Ok(expires_at)
    }

    fn check_clock(&self, now: Instant, time: u64) -> Result<(), AuthError> {
        let unix_millis = self.unix_millis.map_or(0, |(set_at, unix_millis)| {
            u128::from(unix_millis) + now.saturating_duration_since(set_at).as_millis()
        });
        let ahead = u128::from(time) > unix_millis;
        let off = u128::from(time).abs_diff(unix_millis);
        if off <= MAX_CLOCK_SKEW.as_millis() {
            return Ok(());
        }
        let seconds = u64::try_from(off / 1000).unwrap_or(u64::MAX);
        Err(AuthError::ClockSkew { seconds, ahead })
    }
}
