//! Routing timings and limits, each with the reason for its default.
//!
//! Users can set the timings that [`Config::timing`] names. `lib.rs` lists the retry delays of the other parts.

use std::time::Duration;

/// The timings and limits of routing.
///
/// Reply timeouts measure silence rather than total duration: they reset whenever bytes are sent or
/// a reply arrives, so a large message on a slow link doesn't time out. See `health.rs` for the
/// definitions of *lag*, *silence* and *hung*.
///
/// The limits for opening or closing a receiver, for finding a broker for an event, and for a second publish are
/// plain durations.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How often timeouts are checked, and how often a task waiting for a broker checks again. A
    /// timeout can fire two ticks late, so the default is well below `slow_after`.
    pub tick_interval: Duration,
    /// How long a broker may be idle before it gets a PING, so that a failure is detected before a
    /// message is written to it.
    pub ping_interval: Duration,

    /// A broker that lags by more than this is skipped until it replies. Skipping a broker costs
    /// nothing, so the default is short.
    pub skip_after: Duration,
    /// The lag at which a broker's circuit opens. The default outlasts one TCP retransmission
    /// (200 ms).
    pub slow_after: Duration,
    /// A broker is considered hung once it has been silent for this long plus a round trip. With an
    /// outbox, its messages are then written to another broker. A lower value causes more
    /// duplicates, while a higher one keeps calls waiting.
    pub hung_after: Duration,
    /// A broker whose heartbeats have stopped is dropped once it has been silent for this long. Two
    /// signals point to a failure in that case, so this is shorter than `write_timeout`.
    pub ping_timeout: Duration,
    /// How long a broker may be silent before unconfirmed messages fail with
    /// [`OutcomeUnknown`](crate::Failure::OutcomeUnknown). That error can lead to a duplicate, so
    /// the default outlasts typical Redis pauses, such as a fork.
    pub write_timeout: Duration,
    /// How long the lease connection may be silent before it is considered broken. This also
    /// applies to reader and subscriber connections if the broker still replies on the writer. The
    /// default leaves time to reconnect before a consumer misses five heartbeats.
    pub read_timeout: Duration,
    /// How long `start()`, `stop()`, `clear()` and `cleanup` wait for a silent broker, and `publish()` for any
    /// broker.
    pub request_timeout: Duration,
    /// How long a message waits while no broker is accepting writes. The default outlasts a Redis
    /// restart or failover.
    pub send_timeout: Duration,
    /// Limits memory use during an outage. If no write has made progress for `write_timeout`,
    /// waiting messages in excess of this many bytes fail immediately.
    pub max_waiting_bytes: usize,
    /// The assumed throughput of a proxy, in bytes per second. A proxy may still be buffering bytes
    /// that have left this host, so silence only counts once they would have drained at this rate.
    pub proxy_rate: usize,
    /// The maximum number of bytes that a proxy is assumed to buffer.
    pub proxy_bytes: usize,

    /// How long a broker gets no writes after announcing `down`, since Redis usually exits right
    /// away. If it is still working after that, it is better than no broker at all.
    pub leaving_grace: Duration,

    /// How long a circuit stays open before one write tests the broker. The time doubles after each failed test.
    /// Each test can delay one batch, so the default keeps the tests seconds apart.
    pub open_for: Duration,
    /// The cap on the doubling of `open_for`, so that a recovered broker soon gets its share again.
    pub max_open_for: Duration,
    /// How long a circuit must stay closed before its backoff resets to `open_for`. Until then, the
    /// backoff keeps doubling, so a broker that stalls every few seconds is used less and less.
    pub reset_after: Duration,

    /// A queue with more than this many messages is *long* on its broker. Its next batch goes to a
    /// broker with a shorter queue.
    pub long_queue: u64,
    /// How many brokers are compared for a long queue. If all senders compared all brokers, they would rush to one.
    pub choices: usize,
    /// How long the length of a queue is remembered. Consumers soon make an older length meaningless.
    pub length_ttl: Duration,

    /// The maximum number of messages per LPUSH. Larger batches would spread less evenly across the
    /// brokers.
    pub batch_len: usize,
    /// The maximum number of bytes per LPUSH. A larger message is sent on its own.
    pub batch_bytes: usize,
    /// A broker with this many unconfirmed bytes gets no more, so that a faster broker can take the rest.
    pub window_bytes: usize,

    /// The size limit of the outbox. `None` means that `atLeastOnce` is off, in which case
    /// `retry_after` is the only field below that applies.
    pub outbox_bytes: Option<usize>,
    /// If a client can't read replies from a broker for this long, it resends that broker's open
    /// calls. The default outlasts a 10 s network partition plus the 2 s it can take to reconnect.
    pub resend_after: Duration,
    /// The time between two polls of a queue, and from the pop of a message until the outbox discards the message.
    /// A longer interval costs Redis less, but repeats more messages after a crash.
    pub poll_interval: Duration,
    /// Replaces `poll_interval` while a backlog is stalled or has nothing due. Noticing a `clear()` takes this long.
    pub slow_poll_interval: Duration,
    /// The slow interval for replies, where a duplicate is harmless. It also caps the pause after an expensive scan.
    pub max_poll_interval: Duration,
    /// Polls are throttled to send and receive at most this many bytes per millisecond.
    pub poll_byte_rate: u64,
    /// Polls are throttled so that Redis scans at most this many messages per millisecond.
    pub poll_scan_rate: u64,
    /// A poll searches at most this many messages at each end of a queue. Redis needs about 1 ms for the default.
    pub poll_depth: u64,
    /// Replaces `poll_depth` for requeued messages. They are at the front, or behind the few that were requeued later.
    pub requeued_poll_depth: u64,
    /// The maximum number of polls per broker per tick, so that a process with many queues doesn't
    /// cause bursts.
    pub poll_batch: usize,
    /// If a backlog doesn't move for this long, we check whether its queue has a reader. The default gives consumers
    /// time to hear the next heartbeat of a new broker.
    pub stalled_after: Duration,
    /// How long a broker may stay disconnected before its messages are redelivered. The default
    /// allows for several connection attempts.
    pub reconnect_within: Duration,
    /// How long to wait before searching for a delayed message whose broker is unknown. The default
    /// leaves enough time for a drain.
    pub search_after: Duration,
    /// If a message is due before `search_after` elapses, the search starts this long before its
    /// due time. Once due, a message leaves the delayed set, which is where the search looks.
    pub search_ahead: Duration,
    /// A consumer's clock may be this far ahead of ours. A delayed message that vanishes any earlier was deleted.
    pub clock_tolerance: Duration,
    /// A drain begins to move messages at most this long before we hear its `down`.
    pub down_within: Duration,
    /// The backoff after all brokers have refused a message, or after a replica has refused twice.
    /// A full broker or a failover needs seconds to recover, so faster attempts would only add load.
    pub retry_after: Duration,
    /// A message that is lost this many times in a row may itself be the cause, so its next
    /// unconfirmed write fails.
    pub max_losses: u32,
}

impl Config {
    /// How long an event waits for a second broker after reaching no subscribers on the first. The
    /// event already counts as published, so a slow broker isn't worth waiting for.
    pub(crate) fn second_publish_timeout(&self) -> Duration {
        self.slow_after
    }

    /// How long a transport waits during shutdown for a silent broker to requeue leases. If it
    /// gives up too early, another consumer returns the messages about five seconds after the
    /// broker starts responding again.
    pub(crate) fn final_requeue_timeout(&self) -> Duration {
        self.slow_after
    }

    /// How long a reader waits for a silent broker to requeue messages before sending them to
    /// another broker. This can create duplicates, so the wait is only short if the user has opted
    /// in with `atLeastOnce`.
    pub(crate) fn requeue_timeout(&self) -> Duration {
        match self.outbox_bytes {
            Some(_) => self.hung_after,
            None => self.write_timeout,
        }
    }

    /// How long a refused batch waits for a broker that is still connecting. The sender waits as
    /// long as it would for a write.
    pub(crate) fn untried_broker_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// How long `stop()` waits for a reader to requeue its messages. A requeue is a write, so it
    /// uses the write timeout.
    pub(crate) fn reader_close_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// Looks up a user-configurable timing by its name in the `routing` option.
    pub fn timing(&mut self, name: &str) -> Option<&mut Duration> {
        Some(match name {
            "skipAfter" => &mut self.skip_after,
            "slowAfter" => &mut self.slow_after,
            "openFor" => &mut self.open_for,
            "maxOpenFor" => &mut self.max_open_for,
            "pingTimeout" => &mut self.ping_timeout,
            "writeTimeout" => &mut self.write_timeout,
            "readTimeout" => &mut self.read_timeout,
            "requestTimeout" => &mut self.request_timeout,
            "sendTimeout" => &mut self.send_timeout,
            "hungAfter" => &mut self.hung_after,
            "resendAfter" => &mut self.resend_after,
            "pollInterval" => &mut self.poll_interval,
            _ => return None,
        })
    }
}

impl Default for Config {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            tick_interval: ms(50),
            ping_interval: ms(1000),
            skip_after: ms(10),
            slow_after: ms(300),
            hung_after: ms(1000),
            ping_timeout: ms(2000),
            write_timeout: ms(5000),
            read_timeout: ms(2000),
            request_timeout: ms(2000),
            send_timeout: ms(30_000),
            max_waiting_bytes: 64_000_000,
            proxy_rate: 1_000_000,
            proxy_bytes: 8_000_000,
            leaving_grace: ms(3000),
            open_for: ms(2000),
            max_open_for: ms(8000),
            reset_after: ms(10_000),
            long_queue: 8,
            choices: 3,
            length_ttl: ms(250),
            batch_len: 64,
            batch_bytes: 256_000,
            window_bytes: 2_000_000,
            outbox_bytes: None,
            resend_after: ms(12_000),
            poll_interval: ms(200),
            slow_poll_interval: ms(2000),
            max_poll_interval: ms(4000),
            poll_byte_rate: 2000,
            poll_scan_rate: 50,
            poll_depth: 20_000,
            requeued_poll_depth: 1000,
            poll_batch: 25,
            stalled_after: ms(1500),
            reconnect_within: ms(2000),
            search_after: ms(30_000),
            search_ahead: ms(500),
            clock_tolerance: ms(3000),
            down_within: ms(2000),
            retry_after: ms(1000),
            max_losses: 10,
        }
    }
}
