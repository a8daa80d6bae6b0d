//! Maintains the *writer*, the broker connection that all queues write to, and passes its replies
//! to the router.

use std::future::poll_fn;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::RedisErrorKind;
use tokio::select;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{listed, old_writer};
use crate::api::log_code::LogCode;
use crate::broker::commands::{drain_state, poll_result};
use crate::broker::replication::Replication;
use crate::broker::{Broker, Purpose, Writer};
use crate::client::connection::{Connection, describe};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::routing::{Membership, Outcome, RedisId, StateInput, is_not_primary};
use crate::system::random;
use crate::tasks::broker_io::{Backoff, REPLACEMENT_GRACE, STABLE_AFTER, probe};

/// How long to wait for pending replies before switching to another Redis. New messages may be held
/// up in the meantime, so it's well below `write_timeout`.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between attempts to replace a timed-out writer. Each one opens a connection, so a
/// tight loop would hammer a struggling broker.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(500);

const NO_REPLY: &str = "no reply";

/// Why a writer can no longer be used.
enum WriterError {
    Closed(io::Error),
    /// Redis replied that it isn't the primary. Reconnecting may reach the new one through DNS or a
    /// proxy.
    NotPrimary(String),
}

impl From<io::Error> for WriterError {
    fn from(error: io::Error) -> Self {
        Self::Closed(error)
    }
}

/// A connection to a primary, and its `run_id` if Redis reports one.
type OpenedWriter = (Connection, Option<String>);

/// The Redis that a new writer must reach. A broker's leases and backlogs are only valid for one
/// run of the server.
enum ExpectedRedis {
    /// The broker hasn't had a writer yet.
    Any,
    /// The Redis with this `run_id`. If it doesn't report one, every reconnect counts as a restart.
    Known(Option<String>),
}

impl ExpectedRedis {
    fn matches(&self, run_id: Option<&str>) -> bool {
        match self {
            Self::Any => true,
            Self::Known(expected) => run_id.is_some() && expected.as_deref() == run_id,
        }
    }
}

impl Broker {
    /// Keeps a writer open until the Redis is lost, then tells the router.
    pub(crate) async fn keep_connected(&self, context: &Rc<Context>) {
        // If this task was restarted after a panic, its old writer may still be open.
        old_writer::abandon(context, self, "the transport has failed");
        let reason = self.reconnect_until_lost(context).await;
        debug!(broker = %self.endpoint, reason, "Redis is lost");
        context.route(|router, now| router.transition(self.id, StateInput::Dead, now));
    }

    /// Returns why the Redis is considered lost.
    async fn reconnect_until_lost(&self, context: &Rc<Context>) -> &'static str {
        let mut replacement = None;
        let mut backoff = Backoff::new();
        // Once a name has moved, only read from its old address if the same Redis is still there.
        let is_unlisted = context.state(self).membership() == Some(Membership::Unlisted);
        let mut expected = match self.run_id.borrow().clone() {
            Some(run_id) if is_unlisted => ExpectedRedis::Known(Some(run_id)),
            _ => ExpectedRedis::Any,
        };
        loop {
            let opened = match replacement.take() {
                Some(replacement) => Ok(replacement),
                None => self.open_writer(context).await,
            };
            self.has_failed.set(opened.is_err());
            self.is_duplicate.set(false);
            let membership = context.state(self).membership();
            match opened {
                Err(_) if self.may_be_stranger(context) => {
                    listed::log_drop(context, self, Level::Warn, "is not responding");
                    return "the address is no longer in DNS, so credentials must not be sent to it \
                         again";
                }
                // An unlisted Redis may still have messages. `listed.rs` drops it eventually.
                Err(error) if membership == Some(Membership::Unlisted) => {
                    self.record_error(&describe(&error))
                }
                Err(error) => {
                    if membership != Some(Membership::Down) {
                        self.connection_failed(context, &error);
                    }
                    if error.kind() == ErrorKind::ConnectionRefused {
                        return "the port is closed";
                    }
                    if membership != Some(Membership::Up) {
                        return "the broker has left the fleet, and cannot be reached";
                    }
                }
                Ok((_, run_id)) if !expected.matches(run_id.as_deref()) => {
                    return "a different Redis answers at this address, or Redis does not report its \
                         run_id";
                }
                Ok((connection, run_id))
                    if listed::broker_connected_to(context, run_id.as_deref()).is_some() =>
                {
                    // This broker's readers have to stop before it can go on standby.
                    if matches!(expected, ExpectedRedis::Known(_)) {
                        return "the same Redis is now in use under another address";
                    }
                    drop(connection);
                    self.has_failed.set(true);
                    self.is_duplicate.set(true);
                    self.run_id.replace(run_id.clone());
                    listed::stand_by(context, self, run_id.as_deref()).await;
                }
                Ok((connection, run_id)) => {
                    self.record_redis(context, connection.peer, run_id.clone());
                    expected = ExpectedRedis::Known(run_id);
                    let opened_at = Instant::now();
                    replacement = self.serve(context, connection).await;
                    if opened_at.elapsed() > STABLE_AFTER {
                        backoff = Backoff::new();
                        continue;
                    }
                }
            }
            let reason = self.last_error.borrow().clone().unwrap_or_default();
            backoff.wait(self, "writer", &reason).await;
        }
    }

    /// Records which Redis the writer reached. If the broker's name used to point to a different
    /// one, we keep reading from that until it's empty.
    fn record_redis(&self, context: &Context, peer: SocketAddr, run_id: Option<String>) {
        let old_address = self.address.replace(Some(peer));
        let old_run_id = self.run_id.replace(run_id.clone());
        let is_same_redis = run_id.is_some() && run_id == old_run_id;
        if let Some(old_address) = old_address
            && old_address != peer
            && !is_same_redis
        {
            let line = format!("its name now resolves to {peer} instead of {old_address}");
            context
                .log
                .about(self, Level::Info, LogCode::DnsChanged, line);
            listed::abandon(context, self, old_address, old_run_id);
        }
    }

    /// Uses a connection as the writer until it's no longer usable. If it went silent and was
    /// replaced, returns the replacement.
    async fn serve(&self, context: &Rc<Context>, connection: Connection) -> Option<OpenedWriter> {
        self.writer.replace(Some(Writer::new(connection)));
        self.probe_rejection.take();
        let redis = self.redis_id();
        context.route(|router, now| {
            router.identify(self.id, &self.endpoint, redis, now);
            router.record_role(self.id, self.writes_to_replica.get());
            router.transition(self.id, StateInput::Connected, now);
        });
        let mut spare = None;
        let cause = select! {
            biased;
            error = self.take_replies(context) => match error {
                WriterError::Closed(error) => describe(&error),
                WriterError::NotPrimary(rejection) => {
                    self.take_last_replies(context).await;
                    rejection
                }
            },
            replacement = self.replacement(context) => {
                spare = Some(replacement);
                NO_REPLY.into()
            }
            () = listed::moved(context, self) => {
                self.take_last_replies(context).await;
                "its name has moved".into()
            }
            () = self.leave_replica.notified() => {
                self.take_last_replies(context).await;
                "it is a replica".into()
            }
        };
        self.record_error(&cause);
        match spare {
            Some(_) => old_writer::replace(context, self, NO_REPLY),
            None => old_writer::abandon(context, self, &cause),
        }
        spare
    }

    /// Stops new writes and waits for pending replies, so that a failover leaves no outcome
    /// unknown.
    async fn take_last_replies(&self, context: &Context) {
        context.route(|router, now| router.transition(self.id, StateInput::Disconnected, now));
        let is_waiting = || {
            let writer = self.writer.borrow();
            writer
                .as_ref()
                .is_some_and(|writer| !writer.pending.is_empty())
        };
        let taking = async {
            while is_waiting() {
                if let Err(WriterError::Closed(_)) = self.take_reply(context).await {
                    break;
                }
            }
        };
        timeout(LAST_REPLIES_TIMEOUT, taking).await.ok();
    }

    /// Identifies the current Redis to the router. Without a `run_id`, every connection counts as a
    /// new Redis.
    fn redis_id(&self) -> RedisId {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        self.run_id
            .borrow()
            .as_ref()
            .map_or_else(random, |run_id| hasher.hash_one(run_id))
    }

    async fn take_replies(&self, context: &Context) -> WriterError {
        loop {
            if let Err(error) = self.take_reply(context).await {
                return error;
            }
        }
    }

    /// Waits for the oldest request's replies and passes them on, even if they show that Redis is
    /// no longer the primary.
    async fn take_reply(&self, context: &Context) -> Result<(), WriterError> {
        let (purpose, mut replies) = poll_fn(|task_context| match &mut *self.writer.borrow_mut() {
            Some(writer) => writer.poll_replies(|jobs| context.accept(jobs), task_context),
            // The broker was dropped, and this task is about to be canceled.
            None => Poll::Pending,
        })
        .await?;
        if let Purpose::Write { asks_info: true } = purpose {
            self.on_replication(context, Replication::from_info(&replies.remove(0)));
        }
        let not_primary = replies[0]
            .error()
            .filter(|error| is_not_primary(error))
            .map(String::from);
        if not_primary.is_some() {
            // Disconnect before the router sees the rejection, so that it doesn't pick this broker
            // again.
            context.route(|router, now| router.transition(self.id, StateInput::Disconnected, now));
        }
        let outcome = match (purpose, &replies[0]) {
            (Purpose::Write { .. }, reply) => {
                let outcome = Outcome::of_write(reply);
                if let Outcome::Rejected(error) = &outcome {
                    self.record_error(error);
                }
                // Only a denied command counts, since a forbidden key doesn't affect other queues.
                let is_denied = reply.is_error(RedisErrorKind::CommandDenied);
                self.denied_at.set(is_denied.then(Instant::now));
                outcome
            }
            (Purpose::Poll { delayed_lookups }, _) => {
                let optional = delayed_lookups.map_or(0, |count| count + 1);
                let (replies, optional) = replies.split_at(replies.len() - optional);
                if replies.iter().any(Reply::is_forbidden) {
                    let consequence = "\"atLeastOnce\" keeps plain messages longer, and repeats more of them after a crash";
                    context.log.forbidden(
                        self,
                        "EVAL, LPOS or another polling command",
                        consequence,
                    );
                } else if not_primary.is_none()
                    && let Some(error) = replies.iter().find_map(Reply::error)
                {
                    let problem =
                        format!("Redis rejected a poll that \"atLeastOnce\" needs: {error}");
                    context
                        .log
                        .about(self, Level::Warn, LogCode::PollRejected, problem);
                }
                let (result, replication) = poll_result(replies, optional);
                self.on_replication(context, replication);
                Outcome::Polled(result)
            }
            (Purpose::Search, reply) if reply.error().is_some() && !reply.is_forbidden() => {
                Outcome::Found(Vec::new())
            }
            (Purpose::Search, reply) => {
                if reply.is_forbidden() {
                    let consequence =
                        "\"atLeastOnce\" may repeat delayed messages after a broker fails";
                    context.log.forbidden(self, "ZSCORE", consequence);
                }
                Outcome::Found(
                    replies
                        .iter()
                        .map(|reply| reply.bytes().is_some())
                        .collect(),
                )
            }
            (Purpose::Move, Reply::Integer(count)) => Outcome::Counted(*count as usize),
            (Purpose::Move, reply) => {
                if reply.is_forbidden() {
                    let consequence = "messages stay on a broker where nobody reads them";
                    context
                        .log
                        .forbidden(self, "EVAL, LPOS or LREM", consequence);
                }
                self.record_error(reply.error().unwrap_or("an unexpected reply"));
                Outcome::Other
            }
            (Purpose::DrainState, _) => Outcome::Drain(drain_state(&replies)),
            (Purpose::Ping, _) => Outcome::Other,
            (Purpose::Task(task), _) => {
                task.send(replies).ok();
                Outcome::Other
            }
        };
        context.route(|router, now| router.on_reply(self.id, outcome, now));
        not_primary.map_or(Ok(()), |error| Err(WriterError::NotPrimary(error)))
    }

    fn on_replication(&self, context: &Context, state: Option<Replication>) {
        if state.is_some_and(|state| self.update_replication(context, state)) {
            // A writable replica would accept the resent messages, so look for the primary.
            self.leave_replica.notify_waiters();
        }
    }

    /// Resolves with a new connection if the writer has timed out but the broker responds to a
    /// write on the new one.
    ///
    /// Otherwise, we keep a silent writer, since Redis may still run its commands. The exception
    /// matters after a network partition, when TCP can take minutes to retransmit.
    async fn replacement(&self, context: &Context) -> OpenedWriter {
        let limit = context.settings.routing.write_timeout;
        loop {
            let time_left = limit.saturating_sub(context.health(self).silence);
            sleep(time_left.max(REPLACEMENT_INTERVAL)).await;
            if context.health(self).has_timed_out
                && let Ok((mut connection, id)) = self.open_writer(context).await
            {
                connection.send(&probe(context));
                if let Ok(Ok(_)) = timeout(limit, connection.reply()).await {
                    sleep(REPLACEMENT_GRACE).await;
                    if context.health(self).has_timed_out {
                        return (connection, id);
                    }
                }
            }
        }
    }
}
