//! Builds an announcer's datagrams, signing them if there is a key file.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use imqueue_membership::{Announcement, DatagramKind, KeyId};

use crate::key_file::{KeyFile, KeyFileError};

/// Announcers that start within this window can share a timestamp.
const STARTUP_WINDOW: Duration = Duration::from_secs(1);

/// How long an `up` reuses its signature. Listeners can skip verification for an exact repeat.
const SIGNATURE_REUSE: Duration = Duration::from_secs(60);

/// Builds one announcer's datagrams.
#[derive(Debug)]
pub(super) struct Signer {
    announcement: Announcement,
    key_file: Option<KeyFile>,
    has_signed_heartbeat: bool,
}

impl Signer {
    /// Creates a signer with no keys loaded yet. Without a `key_file`, datagrams are left unsigned.
    pub(super) fn new(announcement: Announcement, key_file: Option<&Path>) -> Self {
        Self {
            announcement,
            key_file: key_file.map(KeyFile::new),
            has_signed_heartbeat: false,
        }
    }

    pub(super) fn interval(&self) -> Duration {
        self.announcement.interval()
    }

    pub(super) fn has_key_file(&self) -> bool {
        self.key_file.is_some()
    }

    /// Returns the ID of the current signing key.
    pub(super) fn key(&self) -> Option<KeyId> {
        self.key_file.as_ref()?.keys().ids().next()
    }

    /// Reloads the key file, passing any problem to `report`.
    pub(super) fn refresh(&mut self, report: impl FnOnce(KeyFileError)) {
        if let Some(file) = &mut self.key_file {
            file.refresh(report);
        }
    }

    /// Builds the datagram to send. `unix_millis` is the wall-clock time at `now`.
    pub(super) fn datagram(
        &mut self,
        now: Instant,
        unix_millis: u64,
        kind: DatagramKind,
    ) -> Vec<u8> {
        let Some(file) = &self.key_file else {
            return self.announcement.datagram(kind).to_vec();
        };
        let max_age = match (kind, self.has_signed_heartbeat) {
            (DatagramKind::Down, _) => None,
            (DatagramKind::Up, false) => Some(STARTUP_WINDOW),
            (DatagramKind::Up, true) => Some(SIGNATURE_REUSE),
        };
        self.has_signed_heartbeat |= kind == DatagramKind::Up;
        let time = signing_time(now, unix_millis, max_age);
        self.announcement.signed(kind, file.keys(), time)
    }
}

/// Picks a signature's timestamp, given the wall-clock time at `now`. Listeners reject older
/// timestamps as replays, so each new one is later than the last, even if the clock is set back.
///
/// An `up` reuses the previous `up`'s timestamp if it's newer than `max_age`, while a `down` passes
/// `None` to force a new one. The timestamp is shared across the process so that a broker sends
/// identical announcements on all of its networks.
fn signing_time(now: Instant, unix_millis: u64, max_age: Option<Duration>) -> u64 {
    /// If the last timestamp is further ahead than this, the clock was wrong and listeners will
    /// have ignored it. That's the only case where we can safely go backward.
    const MAX_CLOCK_SKEW_MS: u64 = 10 * 60 * 1000;
    /// The last timestamp returned and, if it was for an `up`, when it was created.
    static LAST: Mutex<(u64, Option<Instant>)> = Mutex::new((0, None));

    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let (time, signed_at) = *last;
    let is_recent = |signed_at: Instant, limit| now.saturating_duration_since(signed_at) < limit;
    // Check the wall clock too, because `Instant` may not advance while the host is suspended.
    let is_timestamp_fresh = unix_millis < time + SIGNATURE_REUSE.as_millis() as u64;
    let can_repeat = signed_at
        .zip(max_age)
        .is_some_and(|(signed_at, limit)| is_recent(signed_at, limit));
    if !(can_repeat && is_timestamp_fresh) {
        let next = if time > unix_millis + MAX_CLOCK_SKEW_MS {
            unix_millis
        } else {
            unix_millis.max(time + 1)
        };
        *last = (next, max_age.map(|_| now));
    }
    last.0
}

#[cfg(test)]
mod tests {
    use std::fs;

    use imqueue_common::unix_millis;

    use super::*;

    #[test]
    fn signs_with_the_first_key_in_the_file() {
        let path = std::env::temp_dir().join(format!("imqueue-signer-{}", std::process::id()));
        let second = Duration::from_secs(1);
        let announcement = Announcement::new("imq", "a", "redis", 1, second, None).unwrap();
        let mut signer = Signer::new(announcement, Some(&path));
        let mut sign = |keys: &str| {
            fs::write(&path, keys).unwrap();
            signer.refresh(|error| panic!("{error}"));
            let datagram = signer.datagram(Instant::now(), 1_800_000_000_000, DatagramKind::Down);
            String::from_utf8(datagram).unwrap()
        };
        let (one, other) = ("0123456789abcdef\n", "fedcba9876543210\n");
        let first = sign(one);
        assert!(
            first.starts_with("imq\ta\tdown\tredis:1\t0\t\t9f9f:18000"),
            "{first}"
        );
        assert!(sign(&format!("{one}{other}")).contains("\t9f9f:"));
        assert!(!sign(&format!("{other}{one}")).contains("\t9f9f:"));
        fs::remove_file(&path).unwrap();
    }

    #[test]
    fn timestamps_increase_unless_a_signature_is_reused() {
        const DAY: u64 = 86_400_000;
        let (start, first) = (unix_millis() + DAY, Instant::now());
        let sign = |max_age, seconds, unix_millis| {
            let now = first + Duration::from_secs(seconds);
            signing_time(now, start + unix_millis, max_age) - start
        };
        let (down, up) = (None, Some(SIGNATURE_REUSE));
        assert_eq!([sign(down, 0, 0), sign(down, 0, 0)], [0, 1]);
        assert_eq!(
            [sign(up, 0, 0), sign(up, 1, 1000), sign(up, 59, 59_000)],
            [2; 3]
        );
        assert_eq!(sign(up, 60, 60_000), 60_000);
        // Set the clock back, then jump ahead as if the host had been suspended.
        assert_eq!(
            [sign(up, 119, 10_000), sign(up, 120, 11_000)],
            [60_000, 60_001]
        );
        assert_eq!(sign(up, 121, 200_000), 200_000);
        // A new announcer gets a fresh timestamp, unless another one just started.
        let new = Some(Duration::from_secs(1));
        assert_eq!(
            [sign(new, 130, 209_000), sign(new, 130, 209_001)],
            [209_000; 2]
        );
        assert_eq!(
            [sign(down, 130, 209_001), sign(up, 130, 209_001)],
            [209_001, 209_002]
        );
        // Timestamps only go backward if the clock was far ahead.
        assert_eq!(signing_time(first, start - DAY, down), start - DAY);
    }
}
