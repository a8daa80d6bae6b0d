//! Moves a sender's delayed messages to their queue when they're due.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::timeout;

use crate::broker::Broker;
use crate::broker::delay::{Timer, move_due, next_due};
use crate::context::Context;
use crate::system::unix_millis;
use crate::tasks::supervisor::spawn_for;

/// Caps each sleep, in case the system clock changes while the timer is waiting.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// Bounds a timer's memory. Later messages are left to the queue's readers, as if we had exited.
const MAX_DUE_TIMES: usize = 10_000;

/// Schedules a delayed message that a broker confirmed. `score` is its due time in Unix
/// milliseconds.
pub(crate) fn schedule(context: &Rc<Context>, broker: &Rc<Broker>, queue: &Rc<str>, score: u64) {
    let mut timers = broker.timers.borrow_mut();
    let timer = timers.entry(Rc::clone(queue)).or_insert_with(|| {
        let timer = Rc::new(Timer::default());
        let queue = Rc::clone(queue);
        let running = Rc::clone(&timer);
        spawn_for(context, broker, async move |context, broker| {
            run(context, broker, &running, &queue).await;
            broker.timers.borrow_mut().remove(&queue);
        });
        timer
    });
    let mut due_times = timer.due_times.borrow_mut();
    due_times.insert(score);
    if due_times.len() > MAX_DUE_TIMES {
        due_times.pop_last();
    }
    if due_times.first() == Some(&score) {
        timer.changed.notify_one();
    }
}

/// Runs the script at each of our own due times. Waking for other senders' messages too would
/// multiply Redis's work by the number of senders. If Redis rejects the script, the readers keep
/// trying and report the cause.
async fn run(context: &Context, broker: &Broker, timer: &Timer, queue: &str) {
    let first_due = || timer.due_times.borrow().first().copied();
    while broker.connected(context).await
        && let Some(first) = first_due()
    {
        let now = unix_millis();
        if first > now {
            let time_left = Duration::from_millis(first - now).min(MAX_SLEEP);
            timeout(time_left, timer.changed.notified()).await.ok();
            continue;
        }
        timer
            .due_times
            .replace_with(|due_times| due_times.split_off(&(now + 1)));
        let reply = broker.execute_one(context, &move_due(queue)).await;
        // Try again if the connection closed or the script hit its limit.
        if reply.map_or(true, |reply| {
            next_due(&reply).is_some_and(|next| next <= now)
        }) {
            timer.due_times.borrow_mut().insert(now);
        }
    }
}
