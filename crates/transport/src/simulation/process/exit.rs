//! The ways that a process can exit: cleanly, by being killed, or by crashing.

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{
    BACKLOG_READER, Process, REPLY_READER, SENDER, SUBSCRIBER, TAKEOVER_TIME, WORK_READER,
};
use crate::simulation::history::{Disturbance, Interruption};
use crate::simulation::scenario::Death;
use crate::simulation::{Time, ms, now, seconds};
use crate::{Command, Request};

/// How long rpc waits after SIGTERM before exiting.
const SHUTDOWN_TIMEOUT: Duration = seconds(1);
/// Matches `EXIT_TIMEOUT_MS` in `lib/native/process-exit.js`.
const EXIT_TIMEOUT: Duration = seconds(1);
/// The delay before a crashed process is replaced.
const RESTART_DELAY: Duration = ms(300);

/// Time for the brokers to notice that a dead process's connections are closed.
const CLOSE_TIME: Duration = ms(100);

/// `destroy()` must finish within this time, no matter what the brokers do.
const DESTROY_TIMEOUT: Duration = seconds(10);

/// How a process exits.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::simulation) enum Exit {
    /// The process requeues its own leases.
    Clean,
    /// The process stopped reading first, but another consumer has to requeue its leases.
    KilledAfterStop,
    Crash,
}

impl Process {
    /// Handles SIGTERM the way rpc does: calls `destroy()`, then `process.exit(0)` a second later.
    pub(in crate::simulation) async fn terminate(self: &Rc<Self>) {
        self.inside(async |process| {
            process.note("gets SIGTERM");
            process.record_exit(Exit::Clean, CLOSE_TIME);
            let destroyed = Rc::clone(&process);
            process.spawn(async move { destroyed.destroy().await });
            sleep(SHUTDOWN_TIMEOUT).await;
            process.exit(false).await;
        })
        .await;
    }

    pub(in crate::simulation) async fn destroy_and_kill(self: &Rc<Self>) {
        self.inside(async |process| {
            process.note("is destroyed");
            process.record_exit(Exit::Clean, CLOSE_TIME);
            process.destroy().await;
            sleep(SHUTDOWN_TIMEOUT).await;
            process.note("gets SIGKILL");
            process.record_exit(Exit::KilledAfterStop, CLOSE_TIME);
            process.program.kill();
        })
        .await;
    }

    pub(in crate::simulation) async fn crash(self: &Rc<Self>, death: Death) {
        self.inside(async move |process| process.die(death).await)
            .await;
    }

    /// Runs a task inside this process, and waits until it finishes or the process exits.
    async fn inside(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let (running, finished) = oneshot::channel::<()>();
        let process = Rc::clone(self);
        let task = async move {
            task(process).await;
            drop(running);
        };
        self.tasks.send(Box::pin(task)).ok();
        finished.await.ok();
    }

    async fn destroy(&self) {
        self.is_destroyed.set(true);
        let destroyed = async {
            join_all(
                [REPLY_READER, WORK_READER, BACKLOG_READER, SUBSCRIBER]
                    .map(|id| self.request(Request::Close(id))),
            )
            .await;
            self.request(Request::CloseSender(SENDER, Duration::ZERO))
                .await
                .ok();
        };
        // A blocked event loop can't observe the completion.
        let blocked_time = self.blocked_until.get().saturating_sub(now());
        if timeout(DESTROY_TIMEOUT + blocked_time, destroyed)
            .await
            .is_err()
        {
            self.world.violate(format!(
                "destroy() in {} didn't finish within {DESTROY_TIMEOUT:?}",
                self.name()
            ));
        }
    }

    /// Simulates `process.exit()`, including the exit hook in `lib/native/process-exit.js`.
    async fn exit(&self, is_error: bool) {
        self.is_exiting.set(true);
        self.request(Request::Shutdown {
            limit: EXIT_TIMEOUT,
            is_error,
        })
        .await
        .ok();
        self.note("has exited");
        self.program.kill();
    }

    /// Crashes the process and schedules a replacement, as a supervisor would. Never returns.
    pub(super) async fn die(self: &Rc<Self>, death: Death) {
        if !self.is_exiting.replace(true) {
            self.note(&format!("crashes: {death:?}"));
            self.record_exit(Exit::Crash, CLOSE_TIME);
            let processes = Rc::clone(&self.processes);
            let host = self.host;
            self.world.launch(host, async move {
                sleep(RESTART_DELAY).await;
                processes.start(host);
            });
            match death {
                Death::Killed => self.program.kill(),
                Death::ExitWithError => self.exit(true).await,
                Death::ShutdownAfterException => {
                    self.transport().command(Command::UncaughtException);
                    self.destroy().await;
                    self.exit(true).await;
                }
            }
        }
        pending().await
    }

    /// Records that the process is exiting. Its messages may run again, or be lost if there are no
    /// leases.
    pub(in crate::simulation) fn record_exit(&self, exit: Exit, pops_stop_after: Duration) {
        let (from, until, is_crash) = (now(), now() + pops_stop_after, exit == Exit::Crash);
        let delay = if exit == Exit::Clean {
            SHUTDOWN_TIMEOUT
        } else {
            TAKEOVER_TIME
        };
        let mut history = self.world.history.borrow_mut();
        history.interruptions.push(Interruption {
            host: self.host,
            exited_pid: Some(self.pid),
            from,
            until,
            is_crash,
        });
        history.disturbances.push(Disturbance {
            from,
            until,
            detected_at: until,
            delay_if_started: delay,
            delay_if_confirmed: delay,
            delay_if_in_flight: delay,
            is_crash,
            may_lose: !self.world.scenario.has_leases,
            ..Disturbance::default()
        });
        let is_other_service = |other: &Rc<Self>| other.is_service() && other.pid != self.pid;
        if is_crash && !self.processes.living().iter().any(is_other_service) {
            // There are no subscribers until the process restarts.
            history.disturbances.push(Disturbance {
                from,
                until: from + RESTART_DELAY + CLOSE_TIME,
                detected_at: Time::MAX,
                may_lose_events: true,
                ..Disturbance::default()
            });
        }
    }
}
