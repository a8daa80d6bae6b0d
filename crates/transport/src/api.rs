//! What a [`Transport`](crate::Transport) takes, and what it answers. Its user chooses all ids.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imqueue_redis::Tls;
use imqueue_udp_net::Level;

use crate::{
    Cause, CircuitState, Config, Counters, Failure, HandlerEnd, OutboxStats, Presence, QueueStats,
};

/// What all queues of a transport share.
#[derive(Debug)]
pub struct Settings {
    /// The timings and limits of routing.
    pub routing: Config,
    /// This process, as `pid:N:host:NAME`.
    pub owner: String,
    /// The key of the queue that the writers are named after.
    pub first_queue: String,
    /// A larger message is not read into memory.
    pub max_message_bytes: usize,
    /// For the brokers that use TLS. An error is the cause for which each such connection fails.
    pub tls: Option<Result<Tls, String>>,
}

/// How a queue is read.
#[derive(Debug)]
pub struct QueueOptions {
    /// The first part of all keys, without its colon.
    pub prefix: String,
    /// With `safeDelivery`: how long after a renewal a stock service may return a lease.
    pub lease_ttl: Option<Duration>,
    /// The most handlers that run at once. It does not apply to a reply queue.
    pub concurrency: Option<usize>,
    /// A handler that runs longer loses its slot, and its lease is retried.
    pub handler_timeout: Duration,
    /// With `cleanup`: the pattern of the keys, without the prefix.
    pub cleanup_filter: Option<String>,
    /// Between two searches for abandoned leases and keys.
    pub sweep_interval: Duration,
}

/// What a consumer takes from all brokers.
#[derive(Debug)]
pub enum ConsumerKind {
    /// The messages of its queue.
    Reader(QueueOptions),
    /// The events of this channel.
    Subscriber(String),
}

/// A message that is to be sent.
#[derive(Debug)]
pub struct Outgoing {
    /// The id of its sender, for [`Request::CloseSender`].
    pub sender: u32,
    /// Names it in events. It is higher than all earlier tickets and ids of requests.
    pub ticket: u64,
    /// The id of the running message that this is the reply to.
    pub answers: Option<u64>,
    /// Whether its sender wants to know that it is confirmed.
    pub is_tracked: bool,
    /// The key of its queue.
    pub key: String,
    /// As it is written to Redis.
    pub packet: String,
    /// The id inside the packet. Only a delayed message and a call need it.
    pub id: Option<String>,
    /// The message is due after this time.
    pub delay: Option<Duration>,
    /// Only for the request of an rpc client.
    pub call: Option<CallOptions>,
}

/// How an rpc client waits for a reply.
#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    /// rpc's `callTimeout`. It counts from the moment that the sender stops waiting, and the delay is added.
    pub timeout: Option<Duration>,
}

/// An event that is to be published.
#[derive(Debug)]
pub struct Publication {
    /// With its prefix.
    pub channel: String,
    /// As it is written to Redis.
    pub payload: String,
    /// Whether it goes to all brokers, instead of one.
    pub fans_out: bool,
    /// Brokers that are known for this time are preferred.
    pub settle_time: Duration,
}

/// Where a broker listens, and how to connect to it.
#[derive(Clone, Debug)]
pub struct BrokerAddress {
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The name in its certificate, unless the options of TLS have one.
    pub server_name: String,
    /// Whether each connection has to use TLS.
    pub uses_tls: bool,
    /// What each connection sends in AUTH.
    pub login: Login,
    /// `None` for a broker of a list.
    pub heartbeat_age: Option<HeartbeatAge>,
}

/// Where the user and the password for a broker come from.
#[derive(Clone, Debug)]
pub enum Login {
    /// No AUTH is sent.
    None,
    /// From a URL, or from the options of the queue.
    Fixed(Credentials),
    /// Each connection asks by [`Event::CredentialsWanted`].
    Provided(CredentialsQuery),
}

/// A user and a password or token.
#[derive(Clone)]
pub struct Credentials {
    /// The ACL user. `None`: the default user.
    pub user: Option<String>,
    /// Empty for a user that needs none.
    pub password: String,
    /// How long a token is still valid. `None`: it does not expire.
    pub lifetime: Option<Duration>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The broker for which credentials are wanted, as the list or the heartbeat names that broker. An address that
/// a name has left keeps the query of that name.
#[derive(Clone, Debug)]
pub struct CredentialsQuery {
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// For an address that the DNS has given: the name that was looked up. Otherwise the host.
    pub server_name: String,
}

/// Tells how long ago a broker last announced itself. It returns `None` if nobody listens for that any more.
#[derive(Clone)]
pub struct HeartbeatAge(pub Arc<dyn Fn() -> Option<Duration> + Send + Sync>);

impl fmt::Debug for HeartbeatAge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HeartbeatAge").field(&self.0()).finish()
    }
}

/// Commands take effect in their order.
#[derive(Debug)]
pub enum Command {
    /// What the source says about a broker. An `Up` for a known broker checks its connection.
    Source(BrokerAddress, Presence),
    /// Answers [`Event::Messages`]: the event loop starts no more of this batch. The rest goes back to the front
    /// of its queue. No more is read from that broker before this.
    Dispatched {
        /// The id of the batch.
        batch: u64,
        /// Whether the next batch may be larger.
        is_fast: bool,
    },
    /// The handlers of a message have ended. Each message that was started needs this.
    HandlerEnded {
        /// The id of the message.
        message: u64,
        /// Decides about its lease.
        how: HandlerEnd,
        /// Whether the message has a lease or a slot. Otherwise it is not worth waking the thread.
        is_urgent: bool,
    },
    /// Answers the [`Event::CredentialsWanted`] with this id. An error continues the sentence "the function ...".
    Credentials(u64, Result<Credentials, String>),
    /// The process has an uncaught exception. If the handlers that run now do not get to their end, that counts
    /// as a crash.
    UncaughtException,
    /// [`Event::Done`] with this id follows, exactly once.
    Request(u64, Request),
}

/// No request waits for a broker that is silent.
#[derive(Debug)]
pub enum Request {
    /// Waits until the known brokers have a writer.
    Connect,
    /// Starts the consumer with this id, for the queue with this key. Waits for its connections.
    Open(u32, String, ConsumerKind),
    /// Ends a consumer. Waits until it has put back what was not dispatched.
    Close(u32),
    /// Waits until all earlier messages are confirmed or have failed.
    Flush,
    /// The same for the messages of this sender, which then no longer wait for a silent broker.
    CloseSender(u32),
    /// Fails with [`Failure::NoBroker`] if all brokers refuse it, and with [`Failure::OutcomeUnknown`] if
    /// none confirms it.
    Publish(Publication),
    /// Counts the waiting messages of the queue with this key.
    Length(String),
    /// Deletes the waiting and the delayed messages of the queue with this key.
    Clear(String),
    /// Ends all consumers, flushes, and returns the leases of unfinished handlers. The messages that are left
    /// then fail.
    Shutdown {
        /// The longest time that this may take.
        limit: Duration,
        /// Whether the process exits with an error. That counts as a crash for the queues that are still read.
        is_error: bool,
    },
}

/// What has happened.
#[derive(Debug)]
pub enum Event {
    /// A batch was read. Call [`start_next`](crate::Transport::start_next) before each message, and answer with
    /// [`Command::Dispatched`].
    Messages {
        /// The id of the reader.
        consumer: u32,
        /// The id of the batch.
        batch: u64,
        /// The broker, as `host:port`.
        endpoint: Arc<str>,
        /// Oldest first.
        packets: Vec<Bytes>,
    },
    /// The handler of the message with this id has exceeded `handlerTimeout`. A late end or reply still counts.
    TimedOut(u64),
    /// The subscriber with this id got an event.
    Published(u32, Bytes),
    /// The message with this ticket no longer waits: its first write begins.
    Accepted(u64),
    /// The tracked messages with these tickets can no longer fail: a broker has confirmed them, or their calls are over.
    Confirmed(Vec<u64>),
    /// Messages were not confirmed, or were lost after that.
    Failed {
        /// Of those that are tracked or still waited for.
        tickets: Vec<u64>,
        /// The lowest of all their tickets.
        first_ticket: u64,
        /// How many they are.
        count: usize,
        /// Whether they may still arrive.
        failure: Failure,
        /// Their queue, and their broker if they had one.
        target: String,
        /// For people.
        cause: String,
    },
    /// The request with this id has ended. Only the result of [`Request::Length`] has a meaning, and is
    /// [`Failure::NoBroker`] if no broker has replied.
    Done(u64, Result<u64, (Failure, String)>),
    /// The Redis at this endpoint has ended, cannot be reached, or was banned. If the source still has it,
    /// the transport tries it again.
    Lost(Arc<str>),
    /// The circuit of the broker at this endpoint has opened (true) or closed (false).
    Circuit(Arc<str>, bool, Cause),
    /// A connection needs a login. Answer with [`Command::Credentials`] and this id.
    CredentialsWanted(u64, CredentialsQuery),
    /// Redis refuses what a consumer needs.
    ConsumerFailed {
        /// Its id.
        consumer: u32,
        /// The name that core gives to this step in its `error` event.
        step: &'static str,
        /// For people.
        message: String,
    },
    /// A line for the log.
    Log {
        /// How bad it is.
        level: Level,
        /// The kind of line, for programs.
        code: &'static str,
        /// Lines with different subjects are throttled separately.
        subject: Arc<str>,
        /// For people. It may contain any text of a broker.
        message: String,
        /// How many messages the line is about, or 0. If lines are held back, the log adds these up.
        count: u64,
    },
}

/// The counters of a transport.
#[derive(Debug, Default)]
pub struct Stats {
    /// In no particular order.
    pub brokers: Vec<BrokerStats>,
    /// All zero without an outbox.
    pub outbox: OutboxStats,
    /// The queues that are read, with their names. Reply queues are left out.
    pub queues: Vec<(String, QueueStats)>,
}

/// What a broker is good for now. index.d.ts explains each state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "see above")]
pub enum BrokerState {
    Ready,
    Leaving,
    Refusing,
    Hung,
    Disconnected,
}

/// The counters of one broker.
#[derive(Debug)]
pub struct BrokerStats {
    /// `host:port`.
    pub endpoint: Arc<str>,
    /// A summary of its state in the router, and of its last probe.
    pub state: BrokerState,
    /// For people. It stays after the broker has recovered.
    pub last_error: Option<String>,
    /// Whether it gets its share.
    pub circuit: CircuitState,
    /// How many requests wait for its reply.
    pub pending: usize,
    /// What was sent to it.
    pub counters: Counters,
}
