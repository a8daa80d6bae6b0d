//! A broker, and the one connection to it that all queues write to.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{mem, slice};

use backon::{BackoffBuilder, ExponentialBuilder};
use imqueue_redis::ConnectionAddr;
use imqueue_redis::keys::delayed_key;
use imqueue_udp_net::{Level, unix_millis};
use redis::{Cmd, cmd};
use tokio::net::lookup_host;
use tokio::select;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::{
    CONNECT_TIMEOUT, Connection, Target, args, command, describe, even_if_full, within,
};
use crate::delay::{self, Timer};
use crate::lease::Jobs;
use crate::resp::Reply;
use crate::routing::{self, BrokerId, Input, Message, Outcome, PollResult, Presence, State};
use crate::worker::Worker;
use crate::{BrokerAddress, listed};

/// A script, so that no other sender writes between LLEN and LPOS. A full Redis would refuse MULTI.
const POSITIONS: &str = "local length, positions = redis.call('LLEN', KEYS[1]), {}
for index, packet in ipairs(ARGV) do
  positions[index] = length - (redis.call('LPOS', KEYS[1], packet) or length)
end
return positions";

/// Adds replies even if Redis is full, unless their client has stopped reading. See `even_if_full`.
const FORCE: &str = "if redis.call('LLEN', KEYS[1]) >= 64 then return {err = 'OOM and the client does not read'} end
redis.call('LTRIM', KEYS[1], 0, -1)
return redis.call('LPUSH', KEYS[1], unpack(ARGV))";

/// A new connection replaces a silent one only if that stays silent for this time after the new one works.
pub(crate) const REPLACEMENT_GRACE: Duration = Duration::from_millis(500);

/// If a lookup takes longer, the last address is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a call has no replies.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallError {
    NotSent,
    /// Redis may have run it.
    Unknown,
}

/// The connections and tasks of one broker. Its state is in the router.
pub(crate) struct Broker {
    pub(crate) id: BrokerId,
    pub(crate) endpoint: Arc<str>,
    pub(crate) place: BrokerAddress,
    /// Where its last writer has led. All other connections go there, so that they reach the same Redis.
    pub(crate) address: Cell<Option<SocketAddr>>,
    /// Of the Redis of its last writer, if that tells it.
    pub(crate) run_id: RefCell<Option<String>>,
    /// Whether we use its Redis under another address.
    pub(crate) is_duplicate: Cell<bool>,
    /// Whether its last probe has failed.
    pub(crate) refuses_writes: Cell<bool>,
    pub(crate) last_error: RefCell<Option<String>>,
    /// Cancelled when its Redis is lost. The next Redis at this address gets a new one.
    pub(crate) life: RefCell<CancellationToken>,
    pub(crate) state_changed: Notify,
    /// Whether the last attempt to open a writer has failed.
    has_failed: Cell<bool>,
    writer: RefCell<Option<Writer>>,
    /// For the delayed messages that we have sent, by queue.
    pub(crate) timers: RefCell<HashMap<Rc<str>, Rc<Timer>>>,
    /// The keeper of the leases on its Redis, from the first reader with `safeDelivery`.
    pub(crate) keeper: RefCell<Option<Jobs>>,
}

struct Writer {
    connection: Connection,
    /// In step with the requests that the router has for this broker.
    pending: VecDeque<Pending>,
    /// Those of the oldest request, so far.
    replies: Vec<Reply>,
    /// At the last check for progress: the bytes that were delivered, and received.
    seen: (u64, u64),
    waker: Waker,
}

struct Pending {
    commands: usize,
    /// Where its bytes begin and end in the stream.
    span: (u64, u64),
    purpose: Purpose,
}

pub(crate) enum Purpose {
    Write,
    Poll { asks_next_due: bool },
    Search,
    Ping,
    Call(oneshot::Sender<Vec<Reply>>),
}

impl Broker {
    pub(crate) fn new(id: BrokerId, place: BrokerAddress) -> Self {
        Self {
            id,
            endpoint: endpoint(&place).into(),
            place,
            address: Cell::new(None),
            run_id: RefCell::default(),
            is_duplicate: Cell::new(false),
            refuses_writes: Cell::new(false),
            last_error: RefCell::default(),
            life: RefCell::default(),
            state_changed: Notify::new(),
            has_failed: Cell::new(false),
            writer: RefCell::new(None),
            timers: RefCell::default(),
            keeper: RefCell::default(),
        }
    }

    /// Opens another connection to the Redis of its writer, with the reply to its first command.
    pub(crate) async fn connect(
        &self,
        worker: &Worker,
        queue: &str,
        channel: &str,
        first: &Cmd,
    ) -> io::Result<(Connection, Reply)> {
        let (address, server_name) = (self.address.get(), &self.place.server_name);
        let target = Target {
            addresses: address.as_slice(),
            server_name,
            queue,
            channel,
        };
        // Boxed, so that the task that waits here stays small afterwards.
        Box::pin(Connection::open(target, &worker.settings, first)).await
    }

    pub(crate) async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        Ok(lookup_host((&*self.place.host, self.place.port))
            .await?
            .collect())
    }

    pub(crate) fn note_error(&self, error: &str) {
        self.last_error.replace(Some(error.to_owned()));
    }

    pub(crate) fn write(&self, messages: &[Rc<Message>]) {
        let first = &messages[0];
        let Some(delay) = &first.delay else {
            let mut push = cmd("LPUSH");
            push.arg(&*first.key);
            for message in messages {
                push.arg(&message.packet[..]);
            }
            return self.request(&[push], Purpose::Write);
        };
        // The second command is only for stock services. A consumer finds the message without it.
        let time_left = delay.score.saturating_sub(unix_millis()).max(1);
        let commands = [
            command(
                "ZADD",
                (delayed_key(&first.key), delay.score, &first.packet[..]),
            ),
            command("SET", (&delay.timer_key, "", "PX", time_left, "NX")),
        ];
        self.request(&commands, Purpose::Write);
    }

    pub(crate) fn force(&self, replies: &[Rc<Message>]) {
        let packets = Vec::from_iter(replies.iter().map(|it| &it.packet[..]));
        self.request(
            &[command("EVAL", (FORCE, 1, &*replies[0].key, packets))],
            Purpose::Write,
        );
    }

    pub(crate) fn search(&self, messages: &[Rc<Message>]) {
        let ask = |it: &Rc<Message>| command("ZSCORE", (delayed_key(&it.key), &it.packet[..]));
        self.request(&Vec::from_iter(messages.iter().map(ask)), Purpose::Search);
    }

    pub(crate) fn poll(&self, poll: &routing::Poll) {
        let routing::Poll {
            key,
            packets,
            asks_next_due,
        } = poll;
        let mut commands = Vec::from_iter(asks_next_due.then(|| delay::ask_next_due(key)));
        if !packets.is_empty() {
            let packets = Vec::from_iter(packets.iter().map(|it| &it[..]));
            commands.push(command("EVAL", (POSITIONS, 1, &**key, packets)));
        }
        commands.extend([command("INFO", "replication"), command("LLEN", &**key)]);
        self.request(
            &commands,
            Purpose::Poll {
                asks_next_due: *asks_next_due,
            },
        );
    }

    /// Sends a request that the router knows of.
    pub(crate) fn request(&self, commands: &[Cmd], purpose: Purpose) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            let start = writer.connection.queued();
            commands.iter().for_each(|it| writer.connection.send(it));
            let span = (start, writer.connection.queued());
            writer.pending.push_back(Pending {
                commands: commands.len(),
                span,
                purpose,
            });
            writer.waker.wake_by_ref();
        }
    }

    /// Sends commands at once, and waits for their replies. It has no timeout.
    pub(crate) fn call(
        &self,
        worker: &Worker,
        commands: &[Cmd],
    ) -> impl Future<Output = Result<Vec<Reply>, CallError>> + use<> {
        let has_writer = self.writer.borrow().is_some();
        let replies = has_writer.then(oneshot::channel).map(|(sender, receiver)| {
            let bytes = commands.iter().flat_map(args).map(<[u8]>::len);
            worker.route(|router, now| router.begin(self.id, bytes.sum(), now));
            self.request(commands, Purpose::Call(sender));
            receiver
        });
        async {
            replies
                .ok_or(CallError::NotSent)?
                .await
                .or(Err(CallError::Unknown))
        }
    }

    pub(crate) async fn call_one(
        &self,
        worker: &Worker,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        let mut replies = self.call(worker, slice::from_ref(command)).await?;
        replies.pop().ok_or(CallError::Unknown)
    }

    /// Runs a command that moves data of this list, even if Redis is full. It waits for a writer.
    pub(crate) async fn move_data(
        &self,
        worker: &Worker,
        list: &str,
        command: &Cmd,
    ) -> Result<Reply, CallError> {
        self.connected(worker).await;
        match self.call_one(worker, command).await? {
            reply if reply.is_out_of_memory() => {
                self.call_one(worker, &even_if_full(list, command)).await
            }
            reply => Ok(reply),
        }
    }

    /// Waits until it has a writer. Returns false if it is lost or gone instead.
    pub(crate) async fn connected(&self, worker: &Worker) -> bool {
        loop {
            match worker.state(self) {
                State::Connecting(_) => self.state_changed.notified().await,
                state => return state.is_connected(),
            }
        }
    }

    /// Waits until its writer has replied to this command, or until it is lost or gone.
    pub(crate) async fn replied(&self, worker: &Worker, command: &Cmd) {
        while self.connected(worker).await && self.call_one(worker, command).await.is_err() {}
    }

    /// Another connection to it that is still silent after this is broken.
    pub(crate) async fn replied_a_while_ago(&self, worker: &Worker) {
        self.replied(worker, &probe(worker)).await;
        sleep(REPLACEMENT_GRACE).await;
    }

    /// Waits for some work on this broker, but gives up if the broker is silent for `limit`, or cannot be
    /// reached.
    pub(crate) async fn unless_silent<T>(
        &self,
        worker: &Worker,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut work, mut connected_at) = (pin!(work), Instant::now());
        loop {
            if let Ok(result) = timeout(worker.settings.routing.tick_interval, &mut work).await {
                return Some(result);
            }
            if worker.state(self).is_connected() {
                connected_at = Instant::now();
            }
            if self.has_failed.get() || worker.silence(self).max(connected_at.elapsed()) > limit {
                return None;
            }
        }
    }

    /// Whether bytes of the oldest request have left, or bytes of its reply have come, since the last call.
    /// Later requests do not count: the kernel of a frozen Redis still takes them.
    pub(crate) fn has_progressed(&self) -> bool {
        let mut writer = self.writer.borrow_mut();
        let Some(Writer {
            connection,
            pending,
            seen,
            ..
        }) = &mut *writer
        else {
            return false;
        };
        let Some(oldest) = pending.front() else {
            return false;
        };
        let before = mem::replace(seen, (connection.delivered(), connection.received));
        seen.0.min(oldest.span.1) > before.0.max(oldest.span.0) || seen.1 > before.1
    }

    /// Closes the writer. Returns how many of its requests have surely not reached Redis.
    pub(crate) fn disconnect(&self) -> usize {
        self.writer.take().map_or(
            0,
            |Writer {
                 connection,
                 pending,
                 ..
             }| {
                pending
                    .iter()
                    .filter(|it| it.span.0 >= connection.written)
                    .count()
            },
        )
    }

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

/// A connection that has lasted so long is reopened without a delay.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The delays between attempts to connect: from 20 ms to 1 s. Jitter adds up to 100 %.
pub(crate) fn backoff() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(20))
        .with_max_delay(Duration::from_secs(1))
        .with_jitter()
        .without_max_times()
        .build()
}

/// `host:port`, with an IPv6 address in brackets.
pub(crate) fn endpoint(place: &BrokerAddress) -> String {
    ConnectionAddr::Tcp(place.host.clone(), place.port).to_string()
}

/// It writes nothing, since its key does not exist. But unlike PING, it waits during `CLIENT PAUSE WRITE`.
pub(crate) fn probe(worker: &Worker) -> Cmd {
    command(
        "LPUSHX",
        (format!("{}:probe", worker.settings.first_queue), ""),
    )
}

fn poll_result(replies: &[Reply], asks_next_due: bool) -> PollResult {
    let (next_due, rest) = replies.split_at(usize::from(asks_next_due));
    let [positions @ .., replication, length] = rest else {
        return PollResult::default();
    };
    PollResult {
        positions: positions
            .iter()
            .flat_map(Reply::items)
            .filter_map(Reply::integer)
            .collect(),
        next_due: next_due.first().and_then(delay::next_due),
        length: length.integer().map(|it| it as u64),
        is_replica: replication
            .text()
            .is_some_and(|it| it.contains("role:slave")),
    }
}
