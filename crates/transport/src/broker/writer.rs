//! Keeps the one connection to a broker that all queues write to.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use imqueue_udp_net::Level;
use tokio::select;
use tokio::time::{Instant, sleep, timeout};

use super::commands::poll_result;
use super::{Broker, Purpose, REPLACEMENT_GRACE, STABLE_AFTER, Writer, backoff, probe};
use crate::connection::{CONNECT_TIMEOUT, Connection, Target, command, describe, within};
use crate::resp::Reply;
use crate::routing::{Input, Outcome, Presence};
use crate::worker::Worker;
use crate::{BrokerAddress, listed};

/// If a lookup takes longer, the last address is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

impl Broker {
    /// Keeps a writer open until the Redis is lost.
    pub(crate) async fn keep_connected(&self, worker: &Worker) {
        // This is also the way back after a panic.
        self.close_writer(worker, "the transport has failed");
        let (mut known_id, mut spare, mut delays) = (None, None, backoff());
        loop {
            let opened = match spare.take() {
                Some(spare) => Ok(spare),
                None => self.open_writer(worker).await,
            };
            self.has_failed.set(opened.is_err());
            self.is_duplicate.set(false);
            let presence = worker.state(self).presence();
            match opened {
                Err(error) => {
                    if presence != Some(Presence::Down) {
                        worker.connection_failed(self, &error);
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
                Ok((_, id)) if self.has_twin(worker, id.as_deref()) => {
                    // It stands by, in case the other address fails. Its readers have to end.
                    self.has_failed.set(true);
                    if known_id.is_some() || presence != Some(Presence::Up) {
                        break;
                    }
                }
                Ok((connection, id)) => {
                    self.address.set(Some(connection.peer));
                    self.run_id.replace(id.clone());
                    known_id = Some(id);
                    let opened_at = Instant::now();
                    spare = self.serve(worker, connection).await;
                    if opened_at.elapsed() > STABLE_AFTER {
                        delays = backoff();
                        continue;
                    }
                }
            }
            sleep(delays.next().unwrap_or_default()).await;
        }
        worker.route(|router, now| router.transition(self.id, Input::Dead, now));
    }

    /// Whether another broker is connected to this Redis. One that its source has given up makes way.
    fn has_twin(&self, worker: &Worker, id: Option<&str>) -> bool {
        let is_twin = |it: &Rc<Self>| {
            id.is_some() && it.run_id.borrow().as_deref() == id && worker.state(it).is_connected()
        };
        let Some(twin) = worker.brokers().into_iter().find(is_twin) else {
            return false;
        };
        if worker.state(self).presence() == Some(Presence::Up)
            && matches!(
                worker.state(&twin).presence(),
                Some(Presence::Silent | Presence::Unlisted)
            )
        {
            worker.route(|router, now| router.transition(twin.id, Input::Dead, now));
            return false;
        }
        self.is_duplicate.set(true);
        true
    }

    /// Looks up its name anew. Returns the connection, and the `run_id` of its Redis.
    pub(crate) async fn open_writer(
        &self,
        worker: &Worker,
    ) -> io::Result<(Connection, Option<String>)> {
        let last = self.address.get();
        let limit = if last.is_some() {
            LOOKUP_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        let found = within(limit, "no answer of the DNS", self.look_up()).await;
        let target = Target {
            addresses: &found.or_else(|error| last.map(|it| vec![it]).ok_or(error))?,
            server_name: &self.place.server_name,
            queue: &worker.settings.first_queue,
            channel: "writer",
        };
        let ask = command("INFO", "server");
        let (connection, info) = Box::pin(Connection::open(target, &worker.settings, &ask)).await?;
        let id = info
            .text()
            .and_then(|it| it.lines().find_map(|it| it.strip_prefix("run_id:")));
        Ok((connection, id.map(Into::into)))
    }

    /// Uses a connection until it closes, or until a new one works better. Returns that one.
    async fn serve(
        &self,
        worker: &Worker,
        connection: Connection,
    ) -> Option<(Connection, Option<String>)> {
        self.writer.replace(Some(Writer {
            seen: (connection.written, connection.received),
            connection,
            pending: VecDeque::new(),
            replies: Vec::new(),
            waker: Waker::noop().clone(),
        }));
        worker.route(|router, now| router.transition(self.id, Input::Connected, now));
        let (cause, spare) = select! {
            biased;
            error = self.take_replies(worker) => (describe(&error), None),
            spare = self.replacement(worker) => ("no reply".into(), Some(spare)),
            old = listed::moved(worker, self) => {
                // This ends the task. The source then says `Up` again.
                worker.route(|router, now| router.transition(self.id, Input::Dead, now));
                worker.empty_out(BrokerAddress { host: old.ip().to_string(), ..self.place.clone() });
                return std::future::pending().await;
            }
        };
        self.note_error(&cause);
        self.close_writer(worker, &cause);
        spare
    }

    fn close_writer(&self, worker: &Worker, cause: &str) {
        let unsent = self.disconnect();
        worker.route(|router, now| router.on_closed(self.id, unsent, cause, now));
    }

    async fn take_replies(&self, worker: &Worker) -> io::Error {
        loop {
            let (purpose, replies) = match poll_fn(|context| self.poll_replies(context)).await {
                Ok(answered) => answered,
                Err(error) => return error,
            };
            let outcome = match (purpose, &replies[0]) {
                (Purpose::Write, Reply::Integer(length)) => Outcome::Written(*length as u64),
                (Purpose::Write, reply) => {
                    let error = reply.error().unwrap_or("an unexpected reply");
                    self.note_error(error);
                    Outcome::Refused(error.into())
                }
                (Purpose::Poll { asks_next_due }, _) => {
                    if let Some(error) = replies.iter().find_map(Reply::error) {
                        let problem =
                            format!("it refuses a poll, which \"redeliver\" needs: {error}");
                        worker.log_about(self, Level::Warn, "pollRefused", problem);
                    }
                    Outcome::Polled(poll_result(&replies, asks_next_due))
                }
                (Purpose::Search, _) => {
                    Outcome::Found(replies.iter().map(|it| it.bytes().is_some()).collect())
                }
                (Purpose::Ping, _) => Outcome::Other,
                (Purpose::Call(caller), _) => {
                    caller.send(replies).ok();
                    Outcome::Other
                }
            };
            worker.route(|router, now| router.on_reply(self.id, outcome, now));
        }
    }

    /// All replies to the oldest request.
    fn poll_replies(
        &self,
        context: &mut std::task::Context<'_>,
    ) -> Poll<io::Result<(Purpose, Vec<Reply>)>> {
        let mut writer = self.writer.borrow_mut();
        // It was dropped, and this task is about to end.
        let Some(writer) = &mut *writer else {
            return Poll::Pending;
        };
        writer.waker.clone_from(context.waker());
        loop {
            let reply = std::task::ready!(writer.connection.poll_reply(context))?;
            if writer.pending.is_empty() {
                return Poll::Ready(Err(io::Error::other(
                    reply.error().unwrap_or("a reply to nothing"),
                )));
            }
            writer.replies.push(reply);
            if writer.pending[0].commands == writer.replies.len()
                && let Some(oldest) = writer.pending.pop_front()
            {
                return Poll::Ready(Ok((oldest.purpose, mem::take(&mut writer.replies))));
            }
        }
    }

    /// A silent writer is kept, since Redis may still run its commands. But after a partition, TCP can take
    /// minutes to try again. So a new connection that can write replaces it.
    async fn replacement(&self, worker: &Worker) -> (Connection, Option<String>) {
        let limit = worker.settings.routing.write_timeout;
        loop {
            sleep(
                limit
                    .saturating_sub(worker.silence(self))
                    .max(REPLACEMENT_GRACE),
            )
            .await;
            if worker.silence(self) > limit
                && let Ok((mut connection, id)) = self.open_writer(worker).await
            {
                connection.send(&probe(worker));
                if let Ok(Ok(_)) = timeout(limit, connection.reply()).await {
                    sleep(REPLACEMENT_GRACE).await;
                    if worker.silence(self) > limit {
                        return (connection, id);
                    }
                }
            }
        }
    }
}
