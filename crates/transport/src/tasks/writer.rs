//! Keeps the one connection to a broker that all queues write to.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::mem;
use std::task::{Poll, Waker};
use std::time::Duration;

use imqueue_udp_net::Level;
use tokio::select;
use tokio::time::{Instant, sleep, timeout};

use super::listed;
use crate::broker::commands::{drain_state, poll_result};
use crate::broker::{Broker, Purpose, Writer};
use crate::calls::{REPLACEMENT_GRACE, STABLE_AFTER, backoff, probe};
use crate::connection::{Connection, describe};
use crate::context::Context;
use crate::resp::Reply;
use crate::routing::{Input, Outcome, Presence, RedisId, is_fault_of_request, is_not_primary};
use crate::system::random;

/// How long a writer that leaves its Redis waits for the pending replies. New messages wait meanwhile.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a writer can no longer be used.
enum WriterEnd {
    Closed(io::Error),
    /// With the error reply. A new connection may reach the new primary, by the DNS or through a proxy.
    NotPrimary(String),
}

impl Broker {
    /// Keeps a writer open until the Redis is lost.
    pub(crate) async fn keep_connected(&self, context: &Context) {
        // This is also the way back after a panic.
        self.close_writer(context, "the transport has failed");
        let (mut spare, mut delays) = (None, backoff());
        // An address that a name has left is read only if it still has the same Redis.
        let is_unlisted = context.state(self).presence() == Some(Presence::Unlisted);
        let mut known_id = self
            .run_id
            .borrow()
            .clone()
            .filter(|_| is_unlisted)
            .map(Some);
        loop {
            let opened = match spare.take() {
                Some(spare) => Ok(spare),
                None => self.open_writer(context).await,
            };
            self.has_failed.set(opened.is_err());
            self.is_duplicate.set(false);
            let presence = context.state(self).presence();
            match opened {
                // It may still have messages. `listed.rs` gives it up in the end.
                Err(error) if presence == Some(Presence::Unlisted) => {
                    self.note_error(&describe(&error))
                }
                Err(error) => {
                    if presence != Some(Presence::Down) {
                        context.connection_failed(self, &error);
                    }
                    if error.kind() == ErrorKind::ConnectionRefused
                        || presence != Some(Presence::Up)
                    {
                        break;
                    }
                }
                // If Redis does not tell its id, each reconnect counts as a restart.
                Ok((_, id))
                    if known_id.is_some() && (id.is_none() || known_id != Some(id.clone())) =>
                {
                    break;
                }
                Ok((connection, id)) if listed::twin(context, id.as_deref()).is_some() => {
                    // Its readers have to end first.
                    if known_id.is_some() {
                        break;
                    }
                    drop(connection);
                    self.has_failed.set(true);
                    self.is_duplicate.set(true);
                    self.run_id.replace(id.clone());
                    listed::stand_by(context, self, id.as_deref()).await;
                }
                Ok((connection, id)) => {
                    let (old, old_id) = (
                        self.address.replace(Some(connection.peer)),
                        self.run_id.replace(id.clone()),
                    );
                    if let Some(old) =
                        old.filter(|it| *it != connection.peer && (id.is_none() || id != old_id))
                    {
                        let line =
                            format!("its name now leads to {}, not to {old}", connection.peer);
                        context.log_about(self, Level::Info, "nameMoved", line);
                        listed::abandon(context, self, old, old_id);
                    }
                    known_id = Some(id);
                    let opened_at = Instant::now();
                    spare = self.serve(context, connection).await;
                    if opened_at.elapsed() > STABLE_AFTER {
                        delays = backoff();
                        continue;
                    }
                }
            }
            sleep(delays.next().unwrap_or_default()).await;
        }
        context.route(|router, now| router.transition(self.id, Input::Dead, now));
    }

    /// Uses a connection until it closes, or until a new one works better. Returns that one.
    async fn serve(
        &self,
        context: &Context,
        connection: Connection,
    ) -> Option<(Connection, Option<String>)> {
        self.writer.replace(Some(Writer {
            seen: (connection.written, connection.received),
            connection,
            pending: VecDeque::new(),
            replies: Vec::new(),
            reply_bytes: 0,
            replying_since: None,
            waker: Waker::noop().clone(),
        }));
        self.probe_refusal.take();
        let redis = self.redis_id();
        context.route(|router, now| {
            router.identify(self.id, &self.endpoint, redis, now);
            router.transition(self.id, Input::Connected, now);
        });
        let mut spare = None;
        let cause = select! {
            biased;
            end = self.take_replies(context) => match end {
                WriterEnd::Closed(error) => describe(&error),
                WriterEnd::NotPrimary(refusal) => {
                    self.take_last_replies(context).await;
                    refusal
                }
            },
            replacement = self.replacement(context) => {
                spare = Some(replacement);
                "no reply".into()
            }
            () = listed::moved(context, self) => {
                self.take_last_replies(context).await;
                "its name has moved".into()
            }
        };
        self.note_error(&cause);
        self.close_writer(context, &cause);
        spare
    }

    /// Stops new writes, and waits for the replies to the earlier ones. So a failover leaves no outcome unknown.
    async fn take_last_replies(&self, context: &Context) {
        context.route(|router, now| router.transition(self.id, Input::Disconnected, now));
        let is_waiting = || {
            let writer = self.writer.borrow();
            writer
                .as_ref()
                .is_some_and(|writer| !writer.pending.is_empty())
        };
        let taking = async { while is_waiting() && self.take_reply(context).await.is_ok() {} };
        timeout(LAST_REPLIES_TIMEOUT, taking).await.ok();
    }

    /// If Redis does not tell its `run_id`, each connection counts as a new Redis.
    fn redis_id(&self) -> RedisId {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        self.run_id
            .borrow()
            .as_ref()
            .map_or_else(random, |run_id| hasher.hash_one(run_id))
    }

    fn close_writer(&self, context: &Context, cause: &str) {
        let unsent = self.disconnect();
        context.route(|router, now| router.on_closed(self.id, unsent, cause, now));
    }

    async fn take_replies(&self, context: &Context) -> WriterEnd {
        loop {
            match self.take_reply(context).await {
                Ok(None) => {}
                Ok(Some(refusal)) => return WriterEnd::NotPrimary(refusal),
                Err(error) => return WriterEnd::Closed(error),
            }
        }
    }

    /// Passes on the replies to the oldest request. Returns the error reply if Redis is not the primary any more.
    async fn take_reply(&self, context: &Context) -> io::Result<Option<String>> {
        let (purpose, replies) = poll_fn(|task| self.poll_replies(task)).await?;
        let not_primary = replies[0]
            .error()
            .filter(|error| is_not_primary(error))
            .map(String::from);
        if not_primary.is_some() {
            // Before the router learns of the refusal, so that it does not choose this broker again.
            context.route(|router, now| router.transition(self.id, Input::Disconnected, now));
        }
        let outcome = match (purpose, &replies[0]) {
            (Purpose::Write, Reply::Integer(length)) => {
                self.denied_at.set(None);
                Outcome::Written(*length as u64)
            }
            (Purpose::Write, reply) => {
                let error = reply.error().unwrap_or("an unexpected reply");
                self.note_error(error);
                // A forbidden key says nothing about the other queues.
                let is_denied = error.starts_with("NOPERM") && !is_fault_of_request(error);
                self.denied_at.set(is_denied.then(Instant::now));
                Outcome::Refused(error.into())
            }
            (Purpose::Poll { asks_next_due }, _) => {
                if replies.iter().any(Reply::is_forbidden) {
                    let consequence = "\"redeliver\" keeps plain messages longer, and repeats more of them after a crash";
                    context.warn_of_forbidden(
                        self,
                        "EVAL, LPOS or another command of a poll",
                        consequence,
                    );
                } else if not_primary.is_none()
                    && let Some(error) = replies.iter().find_map(Reply::error)
                {
                    let problem = format!("it refuses a poll, which \"redeliver\" needs: {error}");
                    context.log_about(self, Level::Warn, "pollRefused", problem);
                }
                Outcome::Polled(poll_result(&replies, asks_next_due))
            }
            (Purpose::Search, reply) => {
                if reply.is_forbidden() {
                    let consequence =
                        "\"redeliver\" repeats the delayed messages that a drain has moved";
                    context.warn_of_forbidden(self, "ZSCORE", consequence);
                }
                Outcome::Found(replies.iter().map(|it| it.bytes().is_some()).collect())
            }
            (Purpose::DrainState, _) => Outcome::Drain(drain_state(&replies)),
            (Purpose::Ping, _) => Outcome::Other,
            (Purpose::Call(caller), _) => {
                caller.send(replies).ok();
                Outcome::Other
            }
        };
        context.route(|router, now| router.on_reply(self.id, outcome, now));
        Ok(not_primary)
    }

    /// All replies to the oldest request.
    fn poll_replies(
        &self,
        task: &mut std::task::Context<'_>,
    ) -> Poll<io::Result<(Purpose, Vec<Reply>)>> {
        let mut writer = self.writer.borrow_mut();
        // It was dropped, and this task is about to end.
        let Some(writer) = &mut *writer else {
            return Poll::Pending;
        };
        writer.waker.clone_from(task.waker());
        loop {
            let reply = std::task::ready!(writer.connection.poll_reply(task))?;
            let written = writer.connection.written;
            if writer
                .pending
                .front()
                .is_none_or(|oldest| oldest.span.0 >= written)
            {
                return Poll::Ready(Err(io::Error::other(
                    reply.error().unwrap_or("a reply to nothing"),
                )));
            }
            writer.reply_bytes += reply.size();
            writer.connection.check_collected(writer.reply_bytes)?;
            writer.replies.push(reply);
            if writer.pending[0].commands == writer.replies.len()
                && let Some(oldest) = writer.pending.pop_front()
            {
                writer.reply_bytes = 0;
                writer.replying_since = None;
                return Poll::Ready(Ok((oldest.purpose, mem::take(&mut writer.replies))));
            }
        }
    }

    /// A silent writer is kept, since Redis may still run its commands. But after a partition, TCP can take
    /// minutes to try again. So a new connection that can write replaces it.
    async fn replacement(&self, context: &Context) -> (Connection, Option<String>) {
        let limit = context.settings.routing.write_timeout;
        loop {
            sleep(
                limit
                    .saturating_sub(context.silence(self))
                    .max(REPLACEMENT_GRACE),
            )
            .await;
            if context.silence(self) > limit
                && let Ok((mut connection, id)) = self.open_writer(context).await
            {
                connection.send(&probe(context));
                if let Ok(Ok(_)) = timeout(limit, connection.reply()).await {
                    sleep(REPLACEMENT_GRACE).await;
                    if context.silence(self) > limit {
                        return (connection, id);
                    }
                }
            }
        }
    }
}
