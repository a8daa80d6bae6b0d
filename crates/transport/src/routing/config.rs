//! Routing timings and limits, each with the reason for its default.
//!
//! Users can only set the timings in [`RoutingConfig::timing`]. See `lib.rs` for other retry
//! delays.

use std::time::Duration;

/// The range of [`RoutingConfig::max_waiting_bytes`]. Packets that total less than the minimum
/// always fit, whatever else their messages take.
pub(super) const MIN_WAITING_BYTES: usize = 64_000_000;
const MAX_WAITING_BYTES: usize = 512_000_000;

/// Routing timings and limits.
///
/// Reply timeouts measure silence rather than total duration, so a large message on a slow link
/// doesn't time out. The exceptions are the limits on opening or closing a receiver and on finding
/// a first or second broker for an event. See `health.rs` for *lag*, *silence* and *hung*.
#[derive(Clone, Copy, Debug)]
pub struct RoutingConfig {
    /// How often timeouts are checked, and how often a task waiting for a broker checks again. A
    /// timeout can fire two ticks late, so the default is well below `slow_after`.
    pub tick_interval: Duration,
    /// How often an idle broker is pinged, so that we detect a failure before writing to it.
    pub ping_interval: Duration,

    /// The lag at which a broker is skipped. Skipping costs nothing, so the default is short.
    /// Until then, a silent broker still gets its share of messages, up to `window_bytes`.
    pub skip_after: Duration,
    /// The lag at which a circuit opens. The default outlasts one TCP retransmission (200 ms).
    pub slow_after: Duration,
    /// How long a broker can be silent, beyond one round trip, before it's considered hung. A lower
    /// value causes more duplicates with `atLeastOnce`, while a higher one keeps calls waiting.
    pub hung_after: Duration,
    /// How long a broker can be silent before it's dropped, if it has also stopped its heartbeats
    /// or announced `down`. With two signs of failure, this can be shorter than `write_timeout`.
    pub ping_timeout: Duration,
    /// How long a broker may be silent before we try to replace its writer, and how long a closing
    /// sender's messages wait for a broker. With `atLeastOnce`, this is how long confirmed jobs wait
    /// before they're redelivered. Each of those can lead to a duplicate, so the default outlasts
    /// typical Redis pauses, such as a fork.
    pub write_timeout: Duration,
    /// Whether the user chose `write_timeout`, which then limits every write.
    pub is_write_timeout_set: bool,
    /// How long the lease connection may be silent before it is considered broken. This also
    /// applies to reader and subscriber connections if the broker still replies on the writer. The
    /// default leaves time to reconnect before a consumer misses five heartbeats.
    pub read_timeout: Duration,
    /// How long `start()`, `stop()`, `clear()` and `cleanup` wait for a slow or silent broker, and
    /// how long `publish()` waits for a broker to become available.
    pub request_timeout: Duration,
    /// How long a message waits while no broker is accepting writes, unless they're all just silent
    /// (`outage.rs`). The default outlasts a Redis restart or failover.
    pub send_timeout: Duration,
    /// Limits memory use during an outage. If no write has made progress for `write_timeout`, and the
    /// oldest message has waited that long, those in excess of this many bytes fail immediately.
    /// Waiting events count too, but replies don't.
    pub max_waiting_bytes: usize,
    /// The assumed throughput of a proxy, in bytes per second. A proxy may still be buffering bytes
    /// that have left this host, so silence only counts once they would have drained at this rate.
    pub proxy_rate: usize,
    /// The maximum number of bytes that a proxy is assumed to buffer.
    pub proxy_bytes: usize,

    /// How long a broker gets no writes after announcing `down`, since Redis usually exits right
    /// away. If it's still working after that, it's better than no broker at all.
    pub leaving_grace: Duration,

    /// How long a circuit stays open before a trial write, doubling after each failed trial. A
    /// trial can delay a batch, so the default keeps them seconds apart.
    pub open_for: Duration,
    /// Caps the doubling of `open_for`, so that a recovered broker is soon back in rotation.
    pub max_open_for: Duration,
    /// How long a circuit must stay closed before its backoff resets to `open_for`. Until then, the
    /// backoff keeps doubling, so a broker that stalls every few seconds is used less and less.
    pub reset_after: Duration,

    /// If a queue is longer than this on one broker, the balancer looks for a shorter one.
    pub long_queue: u64,
    /// How many brokers to compare. If senders compared them all, they'd all pick the same one.
    pub choices: usize,
    /// How long a queue's length is cached. It goes stale quickly as consumers take messages.
    pub length_ttl: Duration,

    /// The maximum number of messages per LPUSH. Larger batches would spread less evenly.
    pub batch_len: usize,
    /// The maximum number of bytes per LPUSH. A larger message is sent on its own.
    pub batch_bytes: usize,
    /// The maximum number of unconfirmed bytes per broker, so that faster brokers get the rest.
    pub window_bytes: usize,

    /// The size limit for the outbox's copies, and again for its unconfirmed jobs, or `None` without
    /// `atLeastOnce`. Of the fields below, only `retry_after` applies in both modes.
    pub outbox_bytes: Option<usize>,
    /// How long a client can be unable to read a broker's replies before it resends its calls. The
    /// default outlasts a 10 s network partition plus the 2 s it can take to reconnect.
    pub resend_after: Duration,
    /// How often a queue is polled, and how long a copy is kept after its message is popped. A
    /// longer interval costs Redis less, but causes more duplicates after a crash.
    pub poll_interval: Duration,
    /// The poll interval while a backlog is stalled or has nothing due. It can take this long to
    /// notice a `clear()`.
    pub slow_poll_interval: Duration,
    /// The slow interval for replies, whose duplicates are harmless. Also caps scan throttling.
    pub max_poll_interval: Duration,
    /// Polls are throttled to send and receive at most this many bytes per millisecond.
    pub poll_byte_rate: u64,
    /// Polls are throttled so that Redis scans at most this many messages per millisecond.
    pub poll_scan_rate: u64,
    /// How many messages a poll searches at each end of a queue. The default takes about 1 ms.
    pub poll_depth: u64,
    /// The poll depth for requeued messages, which are at or near the front of the queue.
    pub requeued_poll_depth: u64,
    /// The maximum number of polls per broker per tick, to avoid bursts with many queues.
    pub poll_batch: usize,
    /// How long a backlog can go without moving before we check that its queue has a reader. The
    /// default gives consumers time to receive a new broker's next heartbeat.
    pub stalled_after: Duration,
    /// How long a broker may stay disconnected before its messages are redelivered. The default
    /// allows for several connection attempts.
    pub reconnect_within: Duration,
    /// How long to wait before searching for an unverified message. The default outlasts a drain.
    pub search_after: Duration,
    /// If a message is due before `search_after` elapses, the search starts this long before its
    /// due time. Once due, a message leaves the delayed set, which is where the search looks.
    pub search_ahead: Duration,
    /// The allowed clock skew. If a delayed message vanishes with more than this left until it's
    /// due, it was deleted.
    pub clock_tolerance: Duration,
    /// The longest we expect a drain to move messages before its `down` reaches us.
    pub down_within: Duration,
    /// The backoff after every broker rejects a message, or a replica rejects it twice. A full
    /// broker or a failover takes seconds to recover, so faster retries would only add load.
    pub retry_after: Duration,
    /// A message that is lost this many times in a row may itself be the cause, so its next
    /// unconfirmed write fails. A small unconfirmed job is retried every `send_timeout` instead.
    pub max_losses: u32,
}

impl RoutingConfig {
    /// Returns the defaults for a process that may use this many bytes of memory.
    pub fn for_memory_limit(bytes: usize) -> Self {
        Self {
            max_waiting_bytes: (bytes / 4).clamp(MIN_WAITING_BYTES, MAX_WAITING_BYTES),
            ..Self::default()
        }
    }

    /// Whether `atLeastOnce` is on, meaning that sent messages are kept in an outbox.
    pub(crate) fn is_at_least_once(&self) -> bool {
        self.outbox_bytes.is_some()
    }

    /// How long a broker that's connected and in the fleet may be silent before its unconfirmed
    /// messages fail with [`OutcomeUnknown`](crate::Failure::OutcomeUnknown).
    pub(crate) fn pause_timeout(&self) -> Duration {
        match self.is_write_timeout_set {
            true => self.write_timeout,
            false => self.send_timeout.max(self.write_timeout),
        }
    }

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
        match self.is_at_least_once() {
            true => self.hung_after,
            false => self.write_timeout,
        }
    }

    /// How long a rejected batch waits for a broker that's still connecting.
    pub(crate) fn untried_broker_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// How long `stop()` waits for a reader to requeue its messages.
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

impl Default for RoutingConfig {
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
            is_write_timeout_set: false,
            read_timeout: ms(2000),
            request_timeout: ms(2000),
            send_timeout: ms(30_000),
            max_waiting_bytes: MAX_WAITING_BYTES,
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
