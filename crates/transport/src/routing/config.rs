//! Routing timings and limits, each with the reason for its default.
//!
//! Users can set the timings that [`Config::timing`] names. `lib.rs` lists the retry delays of the other parts.

use std::time::Duration;

/// The timings and limits of routing.
///
/// A timeout for a reply measures silence, not duration: the timeout starts again whenever bytes leave or a reply
/// comes. So a large message on a slow link does not time out. `health.rs` explains *lag*, *silence* and *hung*.
///
/// The limits for opening or closing a receiver, for finding a broker for an event, and for a second publish are
/// plain durations.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How often the timeouts are checked, and how often a task that waits for a broker looks again. A timeout can be
    /// two ticks late, so the default is well below `slow_after`.
    pub tick_interval: Duration,
    /// An idle broker gets a PING after this time, so that its failure shows before a message is written there.
    pub ping_interval: Duration,

    /// A broker with this lag is skipped until the broker replies. To skip a broker costs nothing, so this is short.
    pub skip_after: Duration,
    /// A broker with this lag gets an open circuit. The default outlasts one retransmission of TCP (200 ms).
    pub slow_after: Duration,
    /// After this silence plus a round trip, a broker is hung. With an outbox, its messages are then written to
    /// another broker. A shorter time makes more duplicates, and a longer time makes calls wait.
    pub hung_after: Duration,
    /// After this silence, a broker whose heartbeats have stopped is dropped. Two signs of a failure agree here, so
    /// this is shorter than `write_timeout`.
    pub ping_timeout: Duration,
    /// After this silence, the senders of unconfirmed messages get [`OutcomeUnknown`](crate::Failure::OutcomeUnknown).
    /// Such an error may cause a duplicate, so the default outlasts the usual pauses of Redis, such as a fork.
    pub write_timeout: Duration,
    /// After this silence, the connection for leases counts as broken. So does the connection of a reader or a
    /// subscriber, if the broker still replies on the writer. The default leaves time for a new connection before a
    /// consumer has missed five heartbeats.
    pub read_timeout: Duration,
    /// How long `start()`, `stop()`, `clear()` and `cleanup` wait for a silent broker, and `publish()` for any
    /// broker. The default is longer than `discovery_time`.
    pub request_timeout: Duration,
    /// How long a message waits while no broker takes any. The default outlasts a restart or a failover of Redis.
    pub send_timeout: Duration,
    /// Limits the memory during an outage. If no write has made progress for `write_timeout`, the waiting messages
    /// beyond this many bytes fail at once.
    pub max_waiting_bytes: usize,
    /// A proxy may still hold bytes that have left this host. Silence starts when those bytes would have passed
    /// at this many bytes a second.
    pub proxy_rate: usize,
    /// The most bytes that a proxy is assumed to hold.
    pub proxy_bytes: usize,

    /// Redis usually exits right after its `down`, so the broker gets no writes for this time. A Redis that still
    /// works afterwards is better than no broker.
    pub leaving_grace: Duration,
    /// A new process has heard of all brokers after this time, since each broker announces itself once a second.
    pub discovery_time: Duration,

    /// How long a circuit stays open before one write tests the broker. The time doubles after each failed test.
    /// Each test can delay one batch, so the default keeps the tests seconds apart.
    pub open_for: Duration,
    /// The limit of that doubling, so that a broker that has recovered soon gets its share again.
    pub max_open_for: Duration,
    /// After a circuit has stayed closed for this time, its next opening lasts only `open_for` again. Until then, the
    /// doubling goes on, so that a broker which stalls every few seconds is used less and less.
    pub reset_after: Duration,

    /// A queue with more messages is *long* on its broker. Its next batch goes to a broker with a shorter queue.
    pub long_queue: u64,
    /// How many brokers are compared for a long queue. If all senders compared all brokers, they would rush to one.
    pub choices: usize,
    /// How long the length of a queue is remembered. Consumers soon make an older length meaningless.
    pub length_ttl: Duration,

    /// The most messages in one LPUSH. Larger batches would spread less evenly over the brokers.
    pub batch_len: usize,
    /// The most bytes in one LPUSH. A larger message goes alone.
    pub batch_bytes: usize,
    /// A broker with this many unconfirmed bytes gets no more, so that a faster broker can take the rest.
    pub window_bytes: usize,

    /// The limit of the outbox. `None` means no `atLeastOnce`, and of the fields below, only `retry_after` then applies.
    pub outbox_bytes: Option<usize>,
    /// If a client could read no reply from a broker for this time, the client sends the open calls of that broker
    /// again. The default outlasts a network cut of 10 s, and the 2 s that new connections can take afterwards.
    pub resend_after: Duration,
    /// The time between two polls of a queue, and from the pop of a message until the outbox discards the message.
    /// A longer interval costs Redis less, but repeats more messages after a crash.
    pub poll_interval: Duration,
    /// Polls slow down so that they send and receive at most this many bytes for each ms.
    pub poll_byte_rate: u64,
    /// Polls slow down so that Redis scans at most this many messages for each ms.
    pub poll_scan_rate: u64,
    /// A poll searches at most this many messages at each end of a queue. Redis needs about 1 ms for the default.
    pub poll_depth: u64,
    /// Replaces `poll_depth` for requeued messages. They are at the front, or behind the few that were requeued later.
    pub requeued_poll_depth: u64,
    /// The most polls of one broker in one tick, so that a process with many queues causes no bursts.
    pub poll_batch: usize,
    /// If a backlog doesn't move for this long, we check whether its queue has a reader. The default gives consumers
    /// time to hear the next heartbeat of a new broker.
    pub stalled_after: Duration,
    /// The messages of a broker that stays disconnected for this time are written again. The default allows for
    /// several attempts to connect.
    pub reconnect_within: Duration,
    /// A delayed message whose broker is unknown is searched after this time, which is enough for a drain.
    pub search_after: Duration,
    /// If the message is due earlier, the search begins this long before the message is due. A message that is
    /// already due leaves the set of delayed messages, where the search looks.
    pub search_ahead: Duration,
    /// A drain begins to move messages at most this long before we hear its `down`.
    pub down_within: Duration,
    /// The backoff after all brokers have refused a redelivery or a reply, or after a replica has refused twice.
    /// A full broker or a failover needs seconds to recover, so faster attempts would only add load.
    pub retry_after: Duration,
    /// A message that is lost this often in a row may itself be the cause. Its next unconfirmed write fails.
    pub max_losses: u32,
}

impl Config {
    /// How long an event waits for a second broker, after no subscriber has got the event on the first. The
    /// event already counts as published, so a slow broker is not worth the wait.
    pub(crate) fn second_publish_timeout(&self) -> Duration {
        self.slow_after
    }

    /// How long a transport that shuts down waits for a silent broker to requeue leases. If the wait ends too
    /// early, another consumer returns the messages about five seconds after the broker replies again.
    pub(crate) fn final_requeue_timeout(&self) -> Duration {
        self.slow_after
    }

    /// How long a reader waits for a silent broker to requeue messages, before the messages go to another broker.
    /// That can make duplicates, so the wait is short only if the user has accepted duplicates by `atLeastOnce`.
    pub(crate) fn requeue_timeout(&self) -> Duration {
        match self.outbox_bytes {
            Some(_) => self.hung_after,
            None => self.write_timeout,
        }
    }

    /// How long a refused batch waits for a broker that is still connecting. The sender waits as for a write.
    pub(crate) fn untried_broker_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// How long `stop()` waits for a reader to requeue its messages. A requeue is a write, so it gets the time of one.
    pub(crate) fn reader_close_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// A timing that users can set, by its name in the option `routing`.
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
            discovery_time: ms(1200),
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
            poll_byte_rate: 2000,
            poll_scan_rate: 50,
            poll_depth: 20_000,
            requeued_poll_depth: 1000,
            poll_batch: 25,
            stalled_after: ms(1500),
            reconnect_within: ms(2000),
            search_after: ms(30_000),
            search_ahead: ms(500),
            down_within: ms(2000),
            retry_after: ms(1000),
            max_losses: 10,
        }
    }
}
