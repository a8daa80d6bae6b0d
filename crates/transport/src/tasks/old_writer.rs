//! Lets a writer that's no longer used finish in the background.
//!
//! Closing it would turn a delay into a loss. Once the peer's first reply hits a closed socket, the
//! OS resets the connection and discards whatever it had yet to deliver.

use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use tokio::select;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::broker_io::OLD_CONNECTION_TIME;
use crate::broker::{Broker, Purpose, Writer};
use crate::client::connection::describe;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::routing::{OldWriterId, Outcome, Time};
use crate::tasks::supervisor::spawn_once;

/// Gives up on the writer's requests, and tells the router. Those that never left are retried.
pub(crate) fn abandon(context: &Rc<Context>, broker: &Broker, cause: &str) {
    let mut writer = broker.take_writer(cause);
    let unsent = writer.as_mut().map_or(0, Writer::cancel_unsent);
    finish_unheard(context, broker, writer);
    context.route(|router, now| router.on_closed(broker.id, unsent, cause, now));
}

/// Makes way for a new writer. After an outage, the old one's senders keep waiting for it.
pub(crate) fn replace(context: &Rc<Context>, broker: &Broker, cause: &'static str) {
    if !context.is_silence_excused() {
        return abandon(context, broker, cause);
    }
    let silence = context.health(broker).silence;
    let Some(mut writer) = broker.take_writer(cause) else {
        return;
    };
    let silent_since = context.started_at.elapsed().saturating_sub(silence);
    let id = context.route(|router, now| router.on_replaced(broker.id, cause, now));
    let (shared, endpoint) = (Rc::clone(context), Arc::clone(&broker.endpoint));
    spawn_once(context, async move {
        let cause = select! {
            biased;
            result = pass_on_replies(&shared, id, &mut writer) => result.err().as_ref().map(describe),
            () = retransmission_overdue(&shared, silent_since) => None,
        }
        .unwrap_or_else(|| cause.to_owned());
        let unsent = writer.cancel_unsent();
        shared.route(|router, now| router.give_up_on(id, unsent, &cause, now));
        finish(&shared, &endpoint, writer).await;
    });
}

/// Keeps writing what only this writer has, although its senders are told that we've given up.
pub(crate) fn finish_unheard(context: &Rc<Context>, broker: &Broker, writer: Option<Writer>) {
    if let Some(writer) = writer.filter(Writer::has_only_copy) {
        let (shared, endpoint) = (Rc::clone(context), Arc::clone(&broker.endpoint));
        spawn_once(
            context,
            async move { finish(&shared, &endpoint, writer).await },
        );
    }
}

async fn finish(context: &Context, endpoint: &str, mut writer: Writer) {
    // Dropping a task's channel tells it that the outcome is unknown.
    for request in &mut writer.pending {
        request.purpose = Purpose::Ping;
    }
    let finishing = async {
        while writer.has_only_copy() && next_replies(context, &mut writer).await.is_ok() {}
    };
    timeout(OLD_CONNECTION_TIME, finishing).await.ok();
    debug!(broker = %endpoint, unanswered = writer.pending.len(), "old writer closed");
}

async fn pass_on_replies(
    context: &Context,
    id: OldWriterId,
    writer: &mut Writer,
) -> io::Result<()> {
    while writer.has_only_copy() {
        let outcome = match next_replies(context, writer).await? {
            (Purpose::Write { asks_info }, replies) => {
                Outcome::of_write(&replies[usize::from(asks_info)])
            }
            (Purpose::Task(task), replies) => {
                task.send(replies).ok();
                Outcome::Other
            }
            _ => Outcome::Other,
        };
        context.route(|router, now| router.on_old_reply(id, outcome, now));
    }
    Ok(())
}

async fn next_replies(context: &Context, writer: &mut Writer) -> io::Result<(Purpose, Vec<Reply>)> {
    poll_fn(|task_context| writer.poll_replies(|jobs| context.accept(jobs), task_context)).await
}

async fn retransmission_overdue(context: &Context, silent_since: Time) {
    while context.router.borrow().awaits_retransmission(silent_since) {
        sleep(context.settings.routing.tick_interval).await;
    }
}
