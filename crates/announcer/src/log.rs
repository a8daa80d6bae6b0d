//! Rate-limited logging to standard error, and the progress bar.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use imqueue_common::Level;
use imqueue_membership::Throttle;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tracing::{error, info, warn};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// The drain's progress bar, hidden until [`show_progress`] is called.
pub(crate) static PROGRESS: LazyLock<ProgressBar> = LazyLock::new(ProgressBar::hidden);

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

pub(crate) fn init(format: LogFormat, level: tracing::Level) {
    let lines = tracing_subscriber::fmt::layer()
        .with_target(false)
        .log_internal_errors(false)
        .with_writer(|| AboveProgress);
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    // Only log this crate's output. Otherwise, the Kubernetes client would log every failed
    // request.
    let ours = Targets::new().with_target(env!("CARGO_CRATE_NAME"), level);
    tracing_subscriber::registry().with(lines).with(ours).init();
}

/// Shows the progress bar if standard error is a terminal.
pub(crate) fn show_progress() {
    let style =
        ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} messages, {elapsed}");
    PROGRESS.set_style(style.expect("the template is valid"));
    PROGRESS.set_draw_target(ProgressDrawTarget::stderr());
}

struct AboveProgress;

impl Write for AboveProgress {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        PROGRESS.suspend(|| io::stderr().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs `message` on a single line. It may come from the network, so control characters are
/// replaced.
pub(crate) fn write(level: Level, message: &str) {
    let message = message.replace(char::is_control, " ");
    match level {
        Level::Info => info!("{message}"),
        Level::Warn => warn!("{message}"),
        Level::Error => error!("{message}"),
    }
}

/// Logs at most one line a minute for each cause.
pub(crate) fn throttled(level: Level, cause: &'static str, message: &str) {
    static THROTTLE: LazyLock<Mutex<Throttle<&str>>> = LazyLock::new(|| Throttle::new().into());
    match THROTTLE
        .lock()
        .ok()
        .and_then(|mut throttle| throttle.admit(Instant::now(), cause))
    {
        None => {}
        Some(0) => write(level, message),
        Some(count) => write(level, &format!("{message} (and {count} more like it)")),
    }
}

/// Logs each distinct warning once. Stops after 1,000 of them to bound memory use.
pub(crate) fn warn_once(message: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED
        .lock()
        .is_ok_and(|mut logged| logged.len() < 1000 && logged.insert(message.to_owned()))
    {
        write(Level::Warn, message);
    }
}

/// Rate-limits state change logs to a burst of ten, then one a minute. The latest change may be
/// delayed, but it's never dropped.
pub(crate) struct StateChangeLog {
    latest: Option<(Level, String)>,
    /// Number of changes since the last log line, including the latest.
    not_logged: u64,
    /// Each log line uses a minute of the budget. This is when the budget will be full again.
    used_until: Instant,
}

/// Large enough to log a failover or a few Redis restarts in full.
const BURST: u32 = 10;
const MINUTE: Duration = Duration::from_secs(60);

impl StateChangeLog {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            latest: None,
            not_logged: 0,
            used_until: now,
        }
    }

    pub(crate) fn add(&mut self, level: Level, message: String) {
        let latest = Some((level, message));
        if self.latest != latest {
            self.latest = latest;
            self.not_logged += 1;
        }
    }

    /// Returns the latest change if it hasn't been logged yet and the rate limit allows it.
    pub(crate) fn due(&mut self, now: Instant) -> Option<(Level, String)> {
        let has_room = self.used_until <= now + MINUTE * (BURST - 1);
        let (level, message) = self.latest.as_ref()?;
        if self.not_logged == 0 || !has_room {
            return None;
        }
        self.used_until = self.used_until.max(now) + MINUTE;
        let message = match std::mem::take(&mut self.not_logged) - 1 {
            0 => message.clone(),
            1 => format!("{message} (1 earlier change was not logged)"),
            count => format!("{message} ({count} earlier changes were not logged)"),
        };
        Some((*level, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_one_change_a_minute_after_a_burst() {
        let start = Instant::now();
        let mut changes = StateChangeLog::new(start);
        let mut change = |seconds, message: &str| {
            changes.add(Level::Info, message.to_owned());
            let due = changes.due(start + Duration::from_secs(seconds));
            due.map(|(_, message)| message)
        };
        for _ in 0..5 {
            assert_eq!(change(0, "up").as_deref(), Some("up"));
            assert_eq!(change(0, "down").as_deref(), Some("down"));
            assert_eq!(change(0, "down"), None);
        }
        assert_eq!(change(1, "up"), None);
        assert_eq!(change(59, "down"), None);
        let latest = change(60, "up").unwrap();
        assert!(latest.starts_with("up (2 earlier"), "{latest}");
        assert_eq!(change(61, "down"), None);
        assert_eq!(change(120, "down").as_deref(), Some("down"));
        assert_eq!(change(999, "down"), None);
    }
}
