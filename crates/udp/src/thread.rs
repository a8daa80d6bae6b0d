//! The process-wide network thread and its tasks.
//!
//! The thread starts with its first user and exits with its last.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use imqueue_common::{catch_panic, panic_text, spawn_without_signals};
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc;

use crate::StartError;
use crate::clock::backoff;

/// A task that runs on the network thread.
pub(crate) trait Task: Send + 'static {
    /// Runs until the task is no longer needed. After a panic, it's called again with the task's
    /// state intact.
    fn run(&mut self) -> impl Future<Output = ()> + Send;

    /// Reports a panic to the task's users. The task resumes after a delay.
    fn report_panic(&mut self, now: Instant, message: &Arc<str>);
}

/// Keeps the network thread running and spawns tasks on it.
#[derive(Debug)]
pub(crate) struct RuntimeGuard {
    runtime: Handle,
    /// The last guard drops this before joining the thread, which would otherwise never exit.
    alive: Option<Alive>,
}

/// The thread runs until every sender is dropped. Nothing is ever sent on this channel.
type Alive = mpsc::Sender<()>;

#[derive(Debug)]
struct Running {
    guards: usize,
    runtime: Handle,
    alive: Alive,
    thread: JoinHandle<()>,
}

static THREAD: Mutex<Option<Running>> = Mutex::new(None);

/// The maximum number of concurrent DNS lookups.
const MAX_LOOKUPS: usize = 4;

impl RuntimeGuard {
    /// Returns a guard, starting the thread if necessary. If the previous thread is still shutting
    /// down, this waits for it to exit.
    pub(crate) fn acquire() -> Result<Self, StartError> {
        let mut thread = THREAD.lock().unwrap_or_else(PoisonError::into_inner);
        let running = match &mut *thread {
            Some(running) => running,
            None => thread.insert(Running::start()?),
        };
        running.guards += 1;
        Ok(Self {
            runtime: running.runtime.clone(),
            alive: Some(running.alive.clone()),
        })
    }

    /// Spawns a task, which keeps the thread alive until it finishes.
    pub(crate) fn spawn(&self, mut task: impl Task) {
        let alive = self.alive.clone();
        self.runtime.spawn(async move {
            run_until_done(&mut task).await;
            drop((task, alive));
        });
    }
}

impl Drop for RuntimeGuard {
    /// The last guard waits for every task to finish, so that their ports are released by the time
    /// it returns.
    fn drop(&mut self) {
        let mut thread = THREAD.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = &mut *thread {
            running.guards -= 1;
            if running.guards == 0 {
                self.alive = None;
                if let Some(Running { alive, thread, .. }) = thread.take() {
                    drop(alive);
                    // Task panics are caught, so this only fails if there's a bug in this file.
                    thread.join().ok();
                }
            }
        }
    }
}

impl Running {
    fn start() -> Result<Self, StartError> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("imq-udp-lookup")
            .max_blocking_threads(MAX_LOOKUPS)
            .build()
            .map_err(StartError::Runtime)?;
        let handle = runtime.handle().clone();
        let (alive, mut all_gone) = mpsc::channel(1);
        let thread = spawn_without_signals("imq-udp", move || {
            runtime.block_on(all_gone.recv());
            // Don't wait for DNS lookups that are still in progress.
            runtime.shutdown_background();
        });
        Ok(Self {
            guards: 0,
            runtime: handle,
            alive,
            thread: thread.map_err(StartError::Thread)?,
        })
    }
}

/// Runs a task to completion, restarting it with exponential backoff whenever it panics.
async fn run_until_done(task: &mut impl Task) {
    /// How long a task must run without panicking before the backoff resets.
    const RESET_AFTER: Duration = Duration::from_secs(60);
    const MIN_DELAY: Duration = Duration::from_millis(100);
    const MAX_DELAY: Duration = Duration::from_secs(5);

    let mut delays = backoff(MIN_DELAY, MAX_DELAY);
    loop {
        let started = Instant::now();
        // It's safe to resume with the same state. At worst, one datagram or command was left half
        // handled.
        let Err(panic) = catch_panic(task.run()).await else {
            return;
        };
        let now = Instant::now();
        if now - started > RESET_AFTER {
            delays = backoff(MIN_DELAY, MAX_DELAY);
        }
        task.report_panic(now, &panic_text(&*panic).into());
        tokio::time::sleep(delays.next().unwrap_or(MAX_DELAY)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self as events, Sender};

    use super::*;

    /// A task that panics `panics` times and then finishes.
    struct PanickingTask {
        panics: u32,
        reports: Sender<String>,
    }

    impl Task for PanickingTask {
        async fn run(&mut self) {
            if self.panics > 0 {
                self.panics -= 1;
                panic!("{} left", self.panics);
            }
            self.reports.send("done".into()).unwrap();
        }

        fn report_panic(&mut self, _: Instant, message: &Arc<str>) {
            self.reports.send(message.to_string()).unwrap();
        }
    }

    #[test]
    fn task_keeps_its_state_after_a_panic() {
        let (reports, events) = events::channel();
        let guard = RuntimeGuard::acquire().unwrap();
        guard.spawn(PanickingTask { panics: 2, reports });
        let events: Vec<_> = events.iter().collect();
        assert_eq!(events, ["1 left", "0 left", "done"]);
    }

    #[test]
    fn task_finishes_after_its_guard_is_dropped() {
        let (reports, events) = events::channel();
        let guard = RuntimeGuard::acquire().unwrap();
        guard.spawn(PanickingTask { panics: 0, reports });
        drop(guard);
        // Other tests may be keeping the thread alive, so wait for the result.
        assert_eq!(events.recv().unwrap(), "done");
    }
}
