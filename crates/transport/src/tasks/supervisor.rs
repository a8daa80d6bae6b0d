//! Starts tasks, and keeps a panic in one from stopping the transport.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use imqueue_common::{Level, panic_text};
use tokio::select;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::context::Context;

/// How long to wait before restarting a panicked task, so that a persistent bug doesn't peg a CPU.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Spawns a task that's logged and restarted if it panics.
pub(crate) fn spawn(context: &Rc<Context>, mut task: impl AsyncFnMut(&Rc<Context>) + 'static) {
    let context = Rc::clone(context);
    spawn_local(async move {
        while catch_panic(&context, task(&context)).await.is_none() {
            sleep(RESTART_DELAY).await;
        }
    });
}

/// Like [`spawn`], but the task is canceled when this broker's Redis is lost.
pub(crate) fn spawn_for(
    context: &Rc<Context>,
    broker: &Rc<Broker>,
    task: impl AsyncFn(&Rc<Context>, &Broker) + 'static,
) {
    let redis_lost = broker.redis_lost.borrow().clone();
    let broker = Rc::clone(broker);
    spawn(context, async move |context| {
        select! {
            biased;
            () = redis_lost.cancelled() => {}
            () = task(context, &broker) => {}
        }
    });
}

/// Spawns a task that isn't restarted if it panics.
pub(crate) fn spawn_once(context: &Rc<Context>, task: impl Future<Output = ()> + 'static) {
    let context = Rc::clone(context);
    spawn_local(async move { catch_panic(&context, task).await });
}

/// Runs a task. If it panics, logs that and returns `None`.
pub(crate) async fn catch_panic<T>(context: &Context, task: impl Future<Output = T>) -> Option<T> {
    let result = AssertUnwindSafe(task).catch_unwind().await;
    let report = |panic: Box<dyn Any + Send>| {
        let message = format!(
            "the transport hit a bug but is still running: {}",
            panic_text(&*panic)
        );
        context.log.write(Level::Error, LogCode::Panic, message, 0);
    };
    result.map_err(report).ok()
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn panicking_task_is_logged_and_restarted() {
        let context = Context::for_test();
        let mut runs = 0;
        let test = async {
            spawn(&context, async move |context| {
                runs += 1;
                let _borrowed = context.router.borrow_mut();
                assert!(runs > 2, "run {runs}");
                context.stopped.cancel();
            });
            context.stopped.cancelled().await;
        };
        LocalSet::new().run_until(test).await;

        let notifications = format!("{:?}", context.mailbox.take_notifications());
        assert!(
            notifications.contains("still running: run 1")
                && notifications.contains("still running: run 2"),
            "{notifications}"
        );
    }
}
