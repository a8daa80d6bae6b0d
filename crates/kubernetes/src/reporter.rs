//! Decides what to log: at most one line a minute for each cause.

use std::collections::HashMap;
use std::mem;
use std::time::Duration;

use imqueue_common::Level;
use tokio::time::Instant;

use crate::event::PodsEvent;
use crate::failure::{Failure, FailureKind, excerpt};
use crate::store::Store;

#[derive(Debug, Default)]
pub(crate) struct Reporter {
    /// When each kind of failure was last logged, if that was in the past minute.
    logged: HashMap<FailureKind, Instant>,
    outage: Option<Outage>,
    /// When the API started rejecting every request as forbidden.
    forbidden_since: Option<Instant>,
    /// Whether we've ever found a pod.
    has_found_pods: bool,
    /// Whether we've logged the fallback to polling.
    polls: bool,
}

/// A period during which the API is failing or reports no pods.
#[derive(Debug)]
struct Outage {
    since: Instant,
    is_logged: bool,
    /// `false` if the only problem was that there were no pods.
    api_failed: bool,
}

/// Minimum interval between log lines for the same cause.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How long a 403 has to persist before we log it. An API server briefly rejects valid requests
/// just after it starts.
pub(crate) const FORBIDDEN_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Maximum number of characters to log from a reason, which can contain arbitrary text from the
/// API.
const MAX_REASON: usize = 500;

impl Reporter {
    /// Records an API failure or an empty result. Returns the line to log, if any.
    pub(crate) fn failed(
        &mut self,
        now: Instant,
        failure: &Failure,
        store: &Store,
    ) -> Option<PodsEvent> {
        let outage = self.outage.get_or_insert(Outage {
            since: now,
            is_logged: false,
            api_failed: false,
        });
        self.forbidden_since = match failure {
            Failure::Forbidden { .. } => self.forbidden_since.or(Some(now)),
            _ => None,
        };
        if self.has_found_pods
            && self
                .forbidden_since
                .is_some_and(|since| now < since + FORBIDDEN_GRACE_PERIOD)
        {
            return None;
        }
        self.logged
            .retain(|_, logged_at| now < *logged_at + LOG_INTERVAL);
        if self.logged.contains_key(&failure.kind()) {
            return None;
        }
        self.logged.insert(failure.kind(), now);
        let has_no_pods = matches!(failure, Failure::Empty(_));
        outage.is_logged = true;
        outage.api_failed |= !has_no_pods;
        let reason = excerpt(&failure.to_string(), MAX_REASON);
        let reason = reason.trim_end_matches('.');
        let duration = match whole_seconds(now - outage.since) {
            0 => String::new(),
            seconds => format!(" (for {seconds} s)"),
        };
        let rest = match store.reported() {
            0 if has_no_pods => String::new(),
            0 => ". There is no pod to announce to".into(),
            count if has_no_pods => {
                format!(". Still announcing to the last known addresses: {count}")
            }
            count => format!(
                ". Still announcing to the last known addresses: {count}, confirmed {} s ago",
                age(now, store)
            ),
        };
        Some(log_record(
            failure.level(),
            format!("{reason}{duration}{rest}"),
        ))
    }

    /// Records that the API returned pods. Returns a line to log on the first success, and on
    /// recovery from a logged outage.
    pub(crate) fn succeeded(
        &mut self,
        now: Instant,
        scope: &str,
        pods: usize,
    ) -> Option<PodsEvent> {
        let outage = self.outage.take().filter(|outage| outage.is_logged);
        self.forbidden_since = None;
        let is_first = !mem::replace(&mut self.has_found_pods, true);
        let pods = match pods {
            1 => "1 pod".to_owned(),
            count => format!("{count} pods"),
        };
        let text = match outage {
            None if !is_first => return None,
            Some(outage) if !is_first && outage.api_failed => {
                let seconds = whole_seconds(now - outage.since);
                format!("Kubernetes API recovered after {seconds} s: {pods} in {scope}")
            }
            _ => format!("found {pods} in {scope}"),
        };
        Some(log_record(Level::Info, text))
    }

    /// Records that the service account can list pods but not watch them. Returns a warning when
    /// polling starts.
    pub(crate) fn polls(&mut self, rejection: &Failure, refresh: Duration) -> Option<PodsEvent> {
        if self.polls {
            return None;
        }
        self.polls = true;
        let reason = excerpt(&rejection.to_string(), MAX_REASON);
        let text = format!(
            "{reason}. Until then, pods are listed every {refresh:?}, so a new pod can wait that long \
             for its first announcement"
        );
        Some(log_record(Level::Warn, text))
    }

    /// Records that watching is allowed. Returns a line to log if we warned about polling earlier.
    pub(crate) fn watches(&mut self, scope: &str) -> Option<PodsEvent> {
        if !self.polls {
            return None;
        }
        self.polls = false;
        let text = format!("the pods in {scope} can now be watched");
        Some(log_record(Level::Info, text))
    }

    /// Builds the warning for when heartbeats stop because the addresses are older than `max_age`.
    pub(crate) fn expired(now: Instant, store: &Store) -> PodsEvent {
        let text = format!(
            "stopped announcing to all pods: the Kubernetes API has not confirmed any for {} s",
            age(now, store)
        );
        log_record(Level::Warn, text)
    }
}

/// Seconds since the API last confirmed the pods.
fn age(now: Instant, store: &Store) -> u64 {
    whole_seconds(
        store
            .confirmed()
            .map_or(Duration::ZERO, |confirmed| now - confirmed),
    )
}

fn whole_seconds(duration: Duration) -> u64 {
    duration.as_secs_f64().round() as u64
}

pub(crate) const fn log_record(level: Level, message: String) -> PodsEvent {
    PodsEvent::LogRecord { level, message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Verb;
    use crate::pod::Pod;

    const SECOND: Duration = Duration::from_secs(1);

    fn unreachable() -> Failure {
        Failure::Unreachable("refused".into())
    }

    fn status(code: u16) -> Failure {
        Failure::status(code, "so it is".into())
    }

    fn store(now: Instant) -> Store {
        let mut store = Store::new(None);
        store.replace(vec![Pod {
            name: "a".into(),
            addresses: vec!["10.0.0.1".parse().unwrap()],
        }]);
        store.confirm(now);
        store.report(now, true);
        store
    }

    fn text(event: Option<PodsEvent>) -> String {
        match event {
            Some(PodsEvent::LogRecord { message, .. }) => message,
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn logs_a_repeated_failure_once_a_minute() {
        let now = Instant::now();
        let (mut reporter, store) = (Reporter::default(), store(now));
        let line = text(reporter.failed(now + SECOND * 3, &unreachable(), &store));
        assert!(
            line.starts_with("the Kubernetes API cannot be reached: refused. "),
            "{line}"
        );
        assert!(line.ends_with(": 1, confirmed 3 s ago"), "{line}");

        for after in 4..63 {
            assert_eq!(
                reporter.failed(now + SECOND * after, &unreachable(), &store),
                None
            );
        }
        let line = text(reporter.failed(now + SECOND * 63, &unreachable(), &store));
        assert!(line.contains("refused (for 60 s). "), "{line}");
    }

    #[test]
    fn truncates_a_long_api_error_to_one_line() {
        let now = Instant::now();
        let failure = Failure::status(500, "no\nway\n".repeat(1000));
        let line = text(Reporter::default().failed(now, &failure, &Store::new(None)));
        assert!(
            line.starts_with("the Kubernetes API returned 500: no way no way"),
            "{line}"
        );
        assert!(
            !line.contains('\n') && line.len() < MAX_REASON + 100,
            "{line}"
        );
    }

    #[test]
    fn rate_limits_each_cause_separately() {
        let now = Instant::now();
        let (mut reporter, store) = (Reporter::default(), Store::new(None));
        for failure in [unreachable(), status(500), status(503), status(410)] {
            let line = text(reporter.failed(now, &failure, &store));
            assert!(line.ends_with(". There is no pod to announce to"), "{line}");
            assert_eq!(reporter.failed(now, &failure, &store), None);
        }
    }

    #[test]
    fn logs_recovery_only_if_the_failure_was_logged() {
        let now = Instant::now();
        let (mut reporter, store) = (Reporter::default(), store(now));
        let first = text(reporter.succeeded(now, "namespace prod", 2));
        assert_eq!(first, "found 2 pods in namespace prod");
        assert_eq!(reporter.succeeded(now, "namespace prod", 3), None);

        assert!(reporter.failed(now, &unreachable(), &store).is_some());
        let again = text(reporter.succeeded(now + SECOND * 9, "namespace prod", 3));
        assert_eq!(
            again,
            "Kubernetes API recovered after 9 s: 3 pods in namespace prod"
        );
        // This failure is rate-limited, so its recovery isn't logged either.
        assert_eq!(
            reporter.failed(now + SECOND * 10, &unreachable(), &store),
            None
        );
        assert_eq!(
            reporter.succeeded(now + SECOND * 11, "namespace prod", 3),
            None
        );
    }

    #[test]
    fn logs_once_when_polling_starts_and_stops() {
        let rejection = Failure::Forbidden {
            verb: Verb::Watch,
            namespace: "prod".into(),
            message: "no".into(),
        };
        let mut reporter = Reporter::default();
        assert_eq!(reporter.watches("namespace prod"), None);
        let line = text(reporter.polls(&rejection, SECOND * 5));
        let start = "the service account may not watch pods in namespace prod";
        assert!(line.starts_with(start), "{line}");
        assert!(line.contains("listed every 5s"), "{line}");
        assert_eq!(reporter.polls(&rejection, SECOND * 5), None);
        assert!(reporter.watches("namespace prod").is_some());
        assert_eq!(reporter.watches("namespace prod"), None);
    }
}
