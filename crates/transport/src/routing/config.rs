//! All timings and limits of routing.

use std::time::Duration;

/// The timings and limits of routing. A timeout measures silence: it starts again whenever bytes leave
/// or a reply comes.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How often the timeouts are checked. They are up to two ticks late.
    pub tick_interval: Duration,
    /// An idle broker gets a PING after this time.
    pub ping_interval: Duration,

    /// A broker that lags so far behind the others is skipped until it replies.
    pub skip_after: Duration,
    /// If it lags so far, its circuit opens.
    pub slow_after: Duration,
    /// With an outbox: after this silence, its messages are written again. It doubles for each copy.
    pub redeliver_after: Duration,
    /// After this silence, a broker without heartbeats is dropped, and nothing but writes waits for any.
    pub ping_timeout: Duration,
    /// After this silence, the senders of unconfirmed messages get an error.
    pub write_timeout: Duration,
    /// How long a message waits while no broker takes any.
    pub send_timeout: Duration,
    /// If no write has made progress for `write_timeout`, the messages beyond so many bytes fail without waiting.
    pub max_waiting_bytes: usize,
    /// A proxy may still hold bytes that have left this host. Silence starts when they would have passed
    /// at this many bytes a second.
    pub proxy_rate: usize,
    /// The most bytes that a proxy is assumed to hold.
    pub proxy_bytes: usize,

    /// Redis usually exits right after its `down`. After this time, it is better than no broker.
    pub leaving_grace: Duration,
    /// A new process has heard of all brokers after this time.
    pub discovery_time: Duration,

    /// How long a circuit stays open. It doubles each time, up to `max_open_for`.
    pub open_for: Duration,
    /// See `open_for`.
    pub max_open_for: Duration,
    /// A circuit that stays closed so long starts with `open_for` again.
    pub reset_after: Duration,

    /// If a queue has more messages, the shortest among `choices` brokers gets the next batch.
    pub long_queue: u64,
    /// See `long_queue`.
    pub choices: usize,
    /// How long the length of a queue is remembered.
    pub length_ttl: Duration,

    /// The most messages in one LPUSH.
    pub batch_len: usize,
    /// The most bytes in one LPUSH. A larger message goes alone.
    pub batch_bytes: usize,
    /// A broker with so many unconfirmed bytes gets no more, so that a faster one can take the rest.
    pub window_bytes: usize,

    /// The limit of the outbox. `None`: messages are not redelivered, and the rest does not apply.
    pub outbox_bytes: Option<usize>,
    /// If a client could read no reply from a broker for this time, it sends the open calls of that broker again.
    /// The default outlasts a cut of 10 s, and the 2 s that new connections can take afterwards.
    pub resend_after: Duration,
    /// Between two polls of a queue, and from the pop of a message until the outbox discards the message.
    /// Duplicates after a crash grow with it.
    pub poll_interval: Duration,
    /// Polls slow down to stay below so many bytes for each ms.
    pub poll_byte_rate: u64,
    /// Polls slow down to stay below so many scanned messages for each ms.
    pub poll_scan_rate: u64,
    /// The most polls of one broker in one tick.
    pub poll_batch: usize,
    /// A broker that stays disconnected so long has lost its messages.
    pub reconnect_within: Duration,
    /// A delayed message whose place is unknown is searched after this time, which is enough for a drain.
    pub search_after: Duration,
    /// If it is due earlier, it is searched so long before that.
    pub search_ahead: Duration,
    /// A drain begins to move messages before its `down` is announced, but at most so long before.
    pub down_within: Duration,
    /// The backoff if all brokers refuse a redelivery or a reply.
    pub retry_after: Duration,
    /// A message that is lost so often in a row may be the cause. Its next unconfirmed write fails.
    pub max_losses: u32,
}

impl Config {
    /// A timing that users can set, by its name in the option `routing`.
    pub fn timing(&mut self, name: &str) -> Option<&mut Duration> {
        Some(match name {
            "skipAfter" => &mut self.skip_after,
            "slowAfter" => &mut self.slow_after,
            "openFor" => &mut self.open_for,
            "maxOpenFor" => &mut self.max_open_for,
            "pingTimeout" => &mut self.ping_timeout,
            "writeTimeout" => &mut self.write_timeout,
            "sendTimeout" => &mut self.send_timeout,
            "redeliverAfter" => &mut self.redeliver_after,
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
            redeliver_after: ms(1000),
            ping_timeout: ms(2000),
            write_timeout: ms(5000),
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
            batch_len: 32,
            batch_bytes: 64_000,
            window_bytes: 2_000_000,
            outbox_bytes: None,
            resend_after: ms(12_000),
            poll_interval: ms(200),
            poll_byte_rate: 2000,
            poll_scan_rate: 50,
            poll_batch: 25,
            reconnect_within: ms(2000),
            search_after: ms(30_000),
            search_ahead: ms(500),
            down_within: ms(2000),
            retry_after: ms(1000),
            max_losses: 10,
        }
    }
}
