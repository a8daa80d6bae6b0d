//! Decides what to ask the API next.

use std::convert::Infallible;
use std::future::{self, Future};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use imqueue_common::Level;
use tokio::time::{self, Instant};

use crate::backoff::{Backoff, Policy};
use crate::event::PodsEvent;
use crate::failure::{Failure, excerpt};
use crate::options::PodsOptions;
use crate::pod::{Listing, WatchUpdate};
use crate::reporter::{self, FORBIDDEN_GRACE_PERIOD, Reporter};
use crate::store::Store;

/// The watcher's state between requests.
pub(crate) struct WatchState {
    refresh: Duration,
    /// How long a watch can stay open before we consider it hung.
    pub(crate) watch_timeout: Duration,
    /// The namespace and label selector, for logging.
    pub(crate) scope: String,
    /// Where the next watch starts. If `None`, we need to list the pods first.
    pub(crate) position: Option<Position>,
    /// Set after a watch is forbidden. Holds when to try watching again, and the rejection itself.
    lists_only: Option<(Instant, Failure)>,
    /// When the API started forbidding watches.
    forbidden_since: Option<Instant>,
    /// Backoff for forbidden watches.
    watch_backoff: Backoff,
    /// Backoff for failed requests.
    backoff: Backoff,
    store: Store,
    reporter: Reporter,
    on_event: Box<dyn Fn(PodsEvent) + Send>,
    snapshot: Arc<Mutex<Snapshot>>,
}

/// Where a watch starts.
#[derive(Debug)]
pub(crate) struct Position {
    pub(crate) version: String,
    /// Whether the version came straight from a list, meaning that no watch has since delivered an
    /// event or lasted for [`MIN_HEALTHY_WATCH`].
    pub(crate) fresh: bool,
}

/// The state that other threads read through [`Pods::status`](crate::Pods::status).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) pods: usize,
    pub(crate) confirmed: Option<Instant>,
    pub(crate) api_works: bool,
}

/// We back off if a watch closes sooner than this, so that a server that closes them immediately
/// doesn't put us in a tight loop.
const MIN_HEALTHY_WATCH: Duration = Duration::from_secs(1);

/// Backoff range for forbidden watches. It starts low because an API server briefly rejects valid
/// requests just after it starts.
const MIN_WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_WATCH_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Minimum polling interval.
const MIN_REFRESH: Duration = Duration::from_millis(100);

/// Maximum number of characters to log from a panic message.
const MAX_PANIC: usize = 500;

/// The delay after the first failure. It doubles with each one after that.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Kept low because services drop a broker after only a few seconds without heartbeats.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

impl WatchState {
    pub(crate) fn new(
        options: &PodsOptions,
        policy: Policy,
        on_event: Box<dyn Fn(PodsEvent) + Send>,
        snapshot: Arc<Mutex<Snapshot>>,
    ) -> Self {
        Self {
            refresh: options.refresh.max(MIN_REFRESH),
            watch_timeout: Duration::from_secs(options.watch_seconds().into()) + options.timeout,
            scope: String::new(),
            position: None,
            lists_only: None,
            forbidden_since: None,
            watch_backoff: Backoff::new(policy(MIN_WATCH_RETRY_DELAY, MAX_WATCH_RETRY_DELAY)),
            backoff: Backoff::new(policy(MIN_RETRY_DELAY, MAX_RETRY_DELAY)),
            store: Store::new(options.max_age),
            reporter: Reporter::default(),
            on_event,
            snapshot,
        }
    }

    /// Awaits `work`, and reports address changes as they come due in the meantime.
    pub(crate) async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            // Poll reports first, so that they aren't starved if `work` is always ready.
            biased;
            never = self.report_changes() => match never {},
            done = work => done,
        }
    }

    async fn report_changes(&mut self) -> Infallible {
        loop {
            match self.store.due(Instant::now(), self.api_works()) {
                Some(due) => time::sleep_until(due).await,
                None => future::pending().await,
            }
            let now = Instant::now();
            let Some(addresses) = self.store.report(now, self.api_works()) else {
                continue;
            };
            if addresses.is_empty() {
                let line = match self.api_works() {
                    true => {
                        reporter::log_record(Level::Warn, "stopped announcing: no pods left".into())
                    }
                    false => Reporter::expired(now, &self.store),
                };
                self.log(Some(line));
            }
            self.publish();
            (self.on_event)(PodsEvent::Changed(addresses));
        }
    }

    /// Records the result of a list. Returns the delay before the next request.
    pub(crate) fn listed(
        &mut self,
        listing: Result<Listing, Failure>,
    ) -> Result<Duration, Failure> {
        // If the list failed, forget that watches were forbidden, so that we try one as soon as the
        // API recovers.
        let listing = listing.inspect_err(|_| self.lists_only = None)?;
        self.store.replace(listing.pods);
        self.store.confirm(Instant::now());
        match &self.lists_only {
            Some((until, _)) if Instant::now() < *until => Ok(self.poll()),
            _ => {
                self.publish();
                self.position = Some(Position {
                    version: listing.version,
                    fresh: true,
                });
                Ok(Duration::ZERO)
            }
        }
    }

    /// Records that the API accepted a watch.
    pub(crate) fn opened(&mut self) {
        self.locked().api_works = true;
        self.forbidden_since = None;
        self.watch_backoff.reset();
        let line = self.reporter.watches(&self.scope);
        self.log(line);
        self.confirm();
    }

    /// Applies a watch event to the known pods.
    pub(crate) fn apply(&mut self, event: WatchUpdate) {
        self.position = Some(Position {
            version: event.version,
            fresh: false,
        });
        if let Some(change) = event.change {
            self.store.apply(change);
        }
        self.confirm();
    }

    /// Records that a watch closed or failed to open. Returns the delay before the next request.
    pub(crate) fn closed(
        &mut self,
        lasted: Duration,
        end: Result<(), Failure>,
    ) -> Result<Duration, Failure> {
        let good = lasted >= MIN_HEALTHY_WATCH;
        if good {
            self.backoff.reset();
        }
        let fresh = !good
            && self
                .position
                .as_ref()
                .is_some_and(|position| position.fresh);
        if let Some(position) = &mut self.position {
            position.fresh = fresh;
        }
        match end {
            Ok(()) if good => Ok(Duration::ZERO),
            Ok(()) => Ok(self.backoff.next_delay_from_zero()),
            // It's normal for a version to expire when no pods have changed for a while, and
            // listing gets us a new one. It's only a failure if we just did that.
            Err(Failure::Expired(_)) if !fresh => {
                self.position = None;
                Ok(self.backoff.next_delay_from_zero())
            }
            Err(rejection @ Failure::Forbidden { .. }) => {
                self.position = None;
                let now = Instant::now();
                self.forbidden_since.get_or_insert(now);
                self.lists_only = Some((now + self.watch_backoff.next_delay(), rejection));
                // Listing may still be allowed, so do that right away unless we just did.
                Ok(if fresh { self.poll() } else { Duration::ZERO })
            }
            Err(failure) => Err(failure),
        }
    }

    /// Logs a failure. Returns the delay before the next request.
    pub(crate) fn fail(&mut self, failure: &Failure) -> Duration {
        if !failure.keeps_version() {
            self.position = None;
        }
        self.store.api_failed();
        self.locked().api_works = false;
        let line = self.reporter.failed(Instant::now(), failure, &self.store);
        self.log(line);
        let delay = self.backoff.next_delay();
        failure
            .retry_after()
            .map_or(delay, |asked| asked.max(delay))
    }

    /// Resets after a panic. It may have come from `on_event`, so we report all addresses again.
    pub(crate) async fn recover(&mut self, panic: &str) {
        self.position = None;
        self.store.repeat();
        self.locked().api_works = false;
        time::sleep(self.backoff.next_delay()).await;
        let panic = excerpt(panic, MAX_PANIC);
        let text =
            format!("the Kubernetes thread crashed and is restarting. Please report this: {panic}");
        self.log(Some(reporter::log_record(Level::Error, text)));
    }

    /// Records a successful list while watches are forbidden. Returns the delay before the next
    /// one.
    fn poll(&mut self) -> Duration {
        self.backoff.reset();
        self.locked().api_works = true;
        let is_lasting = |since: Instant| since.elapsed() >= FORBIDDEN_GRACE_PERIOD;
        if let Some((_, rejection)) = &self.lists_only
            && self.forbidden_since.is_some_and(is_lasting)
        {
            let line = self.reporter.polls(rejection, self.refresh);
            self.log(line);
        }
        self.confirm();
        // Wake up early if it's time to try watching again.
        self.lists_only.as_ref().map_or(self.refresh, |(until, _)| {
            self.refresh
                .min(until.saturating_duration_since(Instant::now()))
        })
    }

    /// Records that the API confirmed the known pods.
    fn confirm(&mut self) {
        let now = Instant::now();
        self.store.confirm(now);
        let line = match self.store.len() {
            0 => {
                let failure = Failure::Empty(self.scope.clone());
                self.reporter.failed(now, &failure, &self.store)
            }
            pods => self.reporter.succeeded(now, &self.scope, pods),
        };
        self.log(line);
        self.publish();
    }

    /// Whether we're currently receiving pod changes, by either watching or polling.
    fn api_works(&self) -> bool {
        self.locked().api_works
    }

    fn publish(&self) {
        let mut snapshot = self.locked();
        snapshot.pods = self.store.reported();
        snapshot.confirmed = self.store.confirmed();
    }

    fn log(&self, record: Option<PodsEvent>) {
        if let Some(record) = record {
            (self.on_event)(record);
        }
    }

    fn locked(&self) -> MutexGuard<'_, Snapshot> {
        self.snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
