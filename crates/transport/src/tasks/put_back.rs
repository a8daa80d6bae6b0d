//! Puts messages without a lease back on their broker, even if its connection breaks meanwhile.
//!
//! That's either a *requeue* of messages that we hold, or the *restore* of a batch that never
//! reached us (`reader/batch_copy.rs`). Both are scripts that leave a marker in Redis, which makes
//! them safe to repeat.

use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::{batch_copy_key, scratch_key};
use redis::Cmd;
use tokio::time::{Instant, sleep};

use super::broker_io::ExecuteError;
use crate::ReceiverKind;
use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::context::Context;
use crate::receiver::{PutBack, Receiver};
use crate::routing::ConnectionState;
use crate::scripts::PUSH_FRONT;
use crate::system::random;

/// How long we keep trying. It outlasts a restart or a brief partition.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(300);

/// A marker must outlast the retries, and any attempt that's still on its way in an old connection.
pub(crate) const MARKER_TTL_MS: u64 = 3_600_000;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether messages made it back into their broker's queue.
pub(crate) enum RequeueOutcome {
    Confirmed,
    /// They need to be sent again, through any broker.
    Failed,
    /// Redis never replied, which has been logged.
    Unknown,
}

impl PutBack {
    pub(crate) fn new(
        context: &Context,
        receiver: &Receiver,
        broker: &Broker,
        count: usize,
    ) -> Rc<Self> {
        let put_back = Rc::new(Self {
            queue: Rc::clone(&receiver.queue),
            endpoint: Arc::clone(&broker.endpoint),
            sender: match &receiver.kind {
                ReceiverKind::Reader(options) if !receiver.is_reply_queue => Some(options.sender),
                _ => None,
            },
            count,
        });
        let mut all = context.put_backs.borrow_mut();
        all.retain(|other| other.strong_count() > 0);
        all.push(Rc::downgrade(&put_back));
        put_back
    }

    /// Returns packets to the front of the queue. The last one is popped first.
    pub(crate) async fn requeue(
        &self,
        context: &Context,
        broker: &Broker,
        packets: &[&[u8]],
    ) -> RequeueOutcome {
        let queue = &*self.queue;
        let marker = batch_copy_key(queue, random());
        let script = PUSH_FRONT.eval(
            (queue, &marker, scratch_key(queue)),
            (MARKER_TTL_MS, packets),
        );
        broker.connected(context).await;
        let mut reply = broker.execute_one(context, &script).await;
        if let Ok(Reply::Integer(_)) = reply {
            // No other attempt can follow. If this fails, the marker expires.
            drop(broker.execute(context, &[command("DEL", &marker)]));
            return RequeueOutcome::Confirmed;
        }
        if reply == Err(ExecuteError::Unknown) {
            let retried = self.keep_trying(context, || Some(script.clone())).await;
            reply = retried.ok_or(ExecuteError::Unknown);
        }
        if reply.as_ref().is_ok_and(Reply::is_forbidden) {
            let push = command("RPUSH", (queue, packets));
            reply = broker.execute_one(context, &push).await;
        }
        match reply {
            Ok(Reply::Integer(_)) => RequeueOutcome::Confirmed,
            Ok(_) | Err(ExecuteError::NotSent) => RequeueOutcome::Failed,
            Err(ExecuteError::Unknown) => {
                self.log_unconfirmed(context);
                RequeueOutcome::Unknown
            }
        }
    }

    /// Runs a script until it succeeds or is forbidden, since even a dropped broker may return with
    /// its data. Returns `None` if time runs out, or if `script` says that it's no longer needed.
    pub(crate) async fn keep_trying(
        &self,
        context: &Context,
        mut script: impl FnMut() -> Option<Cmd>,
    ) -> Option<Reply> {
        let deadline = Instant::now() + RETRY_TIME;
        while Instant::now() < deadline {
            if let Some(broker) = context.broker_at(&self.endpoint)
                && broker.connected(context).await
                && Instant::now() < deadline
            {
                match broker.execute_one(context, &script()?).await {
                    Ok(reply) if reply.error().is_none() || reply.is_forbidden() => {
                        return Some(reply);
                    }
                    Ok(reply) => {
                        let (queue, error) = (&self.queue, reply.error().unwrap_or_default());
                        let problem = format!(
                            "a batch from {queue} got no reply, and cannot be restored yet: {error}"
                        );
                        context
                            .log
                            .about(&broker, Level::Warn, LogCode::PopUnanswered, problem);
                    }
                    // Reconnecting has a backoff of its own.
                    Err(_) => continue,
                }
            }
            sleep(RETRY_DELAY).await;
        }
        None
    }

    fn log_unconfirmed(&self, context: &Context) {
        let Self {
            queue,
            endpoint,
            count,
            ..
        } = self;
        let line = format!(
            "{endpoint}: {count} messages were requeued to {queue}, but the broker did not confirm it"
        );
        context
            .log
            .write(Level::Error, LogCode::RequeueFailed, line, 0);
    }

    /// `None` if the broker has been dropped, so there's no point in waiting.
    fn broker_state(&self, context: &Context) -> Option<ConnectionState> {
        let broker = context.broker_at(&self.endpoint)?;
        Some(context.state(&broker)).filter(|state| state.membership().is_some())
    }
}

fn in_progress(context: &Context) -> Vec<Rc<PutBack>> {
    let all = context.put_backs.borrow();
    all.iter().filter_map(Weak::upgrade).collect()
}

/// Whether anything is being put back on a broker that may still answer.
pub(crate) fn is_pending(context: &Context) -> bool {
    let all = in_progress(context);
    all.iter()
        .any(|put_back| put_back.broker_state(context).is_some())
}

/// Whether a queue that has been closing for this long should still wait for its messages to go
/// back. They get as long as those that it has sent.
pub(crate) fn holds_up(context: &Context, sender: u32, waited: Duration) -> bool {
    let router = context.router.borrow();
    in_progress(context).iter().any(|put_back| {
        let state = put_back.broker_state(context);
        put_back.sender == Some(sender)
            && state.is_some_and(|state| waited < router.confirmation_timeout(state))
    })
}

/// Logs the requeues that a shutdown cuts short.
pub(crate) fn log_leftovers(context: &Context) {
    for put_back in in_progress(context)
        .iter()
        .filter(|put_back| put_back.count > 0)
    {
        put_back.log_unconfirmed(context);
    }
}
