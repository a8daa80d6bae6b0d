//! The thread that watches pods.

use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use imqueue_common::{panic_text, spawn_without_signals};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use crate::api::Api;
use crate::backoff;
use crate::error::PodsError;
use crate::event::{PodsEvent, PodsStatus};
use crate::options::PodsOptions;
use crate::state::{Snapshot, WatchState};
use crate::watcher::Watcher;

/// Watches a namespace's pods on a dedicated thread.
///
/// Dropping it stops the thread within milliseconds, even if the API is hung, and no events are
/// delivered after that. The drop joins the thread, so don't do it from `on_event`.
#[derive(Debug)]
pub struct Pods {
    snapshot: Arc<Mutex<Snapshot>>,
    max_age: Option<Duration>,
    /// Dropping this sender stops the thread.
    running: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Pods {
    /// Starts watching pods. `on_event` runs on the watcher thread, and blocks it until it returns.
    ///
    /// # Errors
    ///
    /// Fails if the options are invalid or the thread can't be started. Other failures, such as a
    /// missing service account, are logged through `on_event` and retried.
    pub fn watch(
        options: PodsOptions,
        on_event: impl Fn(PodsEvent) + Send + 'static,
    ) -> Result<Self, PodsError> {
        options.check()?;
        let max_age = options.max_age;
        let snapshot = Arc::default();
        let state = WatchState::new(
            &options,
            backoff::jittered,
            Box::new(on_event),
            Arc::clone(&snapshot),
        );
        let watcher = Watcher::new(Api::new(options), state);
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(PodsError::Runtime)?;
        let (running, stopped) = oneshot::channel();
        let work = move || run(runtime, watcher, stopped);
        let thread = spawn_without_signals("imq-kubernetes", work).map_err(PodsError::Thread)?;
        Ok(Self {
            snapshot,
            max_age,
            running: Some(running),
            thread: Some(thread),
        })
    }

    /// Returns the current status.
    #[must_use]
    pub fn status(&self) -> PodsStatus {
        let snapshot = *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let age = snapshot.confirmed.map(|confirmed| confirmed.elapsed());
        let is_too_old = self.max_age.is_some_and(|max_age| age >= Some(max_age));
        PodsStatus {
            pods: snapshot.pods,
            age,
            is_expired: is_too_old && !snapshot.api_works,
        }
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        drop(self.running.take());
        if let Some(thread) = self.thread.take() {
            // `run` catches and logs panics, so there's nothing more to report.
            thread.join().ok();
        }
    }
}

/// The thread's main loop, which restarts the watcher after a panic and exits when [`Pods`] is
/// dropped.
fn run(runtime: Runtime, mut watcher: Watcher<Api>, mut stopped: oneshot::Receiver<()>) {
    let mut panicked: Option<String> = None;
    loop {
        let follow = async {
            if let Some(panic) = &panicked {
                watcher.recover(panic).await;
            }
            watcher.run().await
        };
        let work = async {
            tokio::select! {
                biased;
                _ = &mut stopped => (),
                never = follow => match never {},
            }
        };
        match panic::catch_unwind(AssertUnwindSafe(|| runtime.block_on(work))) {
            Ok(()) => break,
            Err(panic) => panicked = Some(panic_text(&*panic).into()),
        }
    }
    drop(watcher);
    // Dropping the runtime would block on any pending DNS lookup.
    runtime.shutdown_background();
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use imqueue_common::Level;

    use super::*;
    use crate::options::ApiServer;

    const DEADLINE: Duration = Duration::from_secs(20);

    /// Options that point to a closed port.
    fn options() -> PodsOptions {
        PodsOptions {
            server: Some(ApiServer {
                url: "https://127.0.0.1:1".into(),
                ca_file: None,
                token_file: None,
            }),
            ..PodsOptions::default()
        }
    }

    #[test]
    fn thread_survives_a_panic_in_on_event() {
        let (send, events) = mpsc::channel();
        let on_event = move |event| {
            let PodsEvent::LogRecord { level, message } = event else {
                return;
            };
            send.send(message).ok();
            assert_eq!(level, Level::Error, "on purpose");
        };
        let _pods = Pods::watch(options(), on_event).unwrap();
        let first = events.recv_timeout(DEADLINE).unwrap();
        assert!(first.contains("cannot be reached"), "{first}");
        let report = events.recv_timeout(DEADLINE).unwrap();
        assert!(report.contains("is restarting"), "{report}");
        assert!(report.contains("on purpose"), "{report}");
    }
}
