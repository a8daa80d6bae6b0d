//! How @imqueue names its keys and connections.
//!
//! See "Messages in Redis" in docs/protocol.md. A *queue* is the key `PREFIX:NAME`. An *owner*
//! identifies a process, as `pid:N:host:NAME`. Timestamps are in Unix milliseconds.

use std::fmt::{self, Write};

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use redis::Cmd;

/// The suffix of a [`delayed_key`].
pub const DELAYED_SUFFIX: &str = ":delayed";

/// The suffix of a [`dead_letter_key`].
pub const DEAD_LETTER_SUFFIX: &str = ":dead-letters";

/// Appended to a [`dead_letter_key`] to name the hash that says why each of those messages failed.
pub const REASONS_SUFFIX: &str = ":reasons";

/// The suffix of a [`sweeper_key`].
pub const SWEEPER_SUFFIX: &str = ":sweeper";

/// The channel in an `atLeastOnce` writer's [`ClientName`]. Core only checks the `writer` prefix.
pub const OUTBOX_WRITER: &str = "writer+outbox";

const HEARTBEATS_SUFFIX: &str = ":lease-heartbeats";
const INDEX_INFIX: &str = ":lease-index:";

/// The sorted set that holds a queue's delayed messages.
pub fn delayed_key(queue: &str) -> String {
    format!("{queue}{DELAYED_SUFFIX}")
}

/// A key whose expiry prompts stock services to check the queue for due messages.
pub fn timer_key(queue: &str, id: impl fmt::Display) -> String {
    format!("{queue}:{id}:ttl")
}

/// The list that holds a queue's dead letters.
pub fn dead_letter_key(queue: &str) -> String {
    format!("{queue}{DEAD_LETTER_SUFFIX}")
}

/// A flag that's set for a few seconds after a sender removes messages from the middle of a queue.
pub fn removal_key(queue: &str) -> String {
    format!("{queue}:recent-removal")
}

/// A key that exists on a broker while an `atLeastOnce` consumer is reading the queue there.
pub fn presence_key(queue: &str) -> String {
    format!("{queue}:reader-presence")
}

/// A list or string that holds a copy of one batch while it's on its way to a reader without leases.
pub fn batch_copy_key(queue: &str, id: u64) -> String {
    format!("{queue}:{id:016x}:batch-copy")
}

/// Whether this is a [`batch_copy_key`]. Its messages belong to a reader, so it isn't a queue.
pub fn is_batch_copy(key: &str) -> bool {
    let queue_and_id = key
        .strip_suffix(":batch-copy")
        .and_then(|rest| rest.rsplit_once(':'));
    queue_and_id
        .is_some_and(|(_, id)| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The lock held by the process that sweeps a broker. Processes with different sweep settings use
/// different locks, based on `settings_hash`.
pub fn sweeper_key(prefix: &str, settings_hash: u64) -> String {
    format!("{prefix}:{settings_hash:016x}{SWEEPER_SUFFIX}")
}

/// The expiring key that a stock worker with `watcherPresence: 'key'` renews while it's running.
pub fn alive_key(prefix: &str, owner: &str) -> String {
    format!("{prefix}:alive:{owner}")
}

/// Whether this is an [`alive_key`].
pub fn is_alive_key(key: &str) -> bool {
    split_owner(key).is_some_and(|(rest, _)| rest.ends_with(":alive"))
}

/// A key for no-op writes. It never exists outside a script.
pub fn scratch_key(queue: &str) -> String {
    format!("{queue}:never-written")
}

/// The sorted set of our consumers that hold leases on a queue, scored by their heartbeats.
pub fn heartbeats_key(queue: &str) -> String {
    format!("{queue}{HEARTBEATS_SUFFIX}")
}

/// The sorted set of a consumer's lease keys, scored by lease number (starting at 1).
pub fn index_key(queue: &str, consumer: &str) -> String {
    format!("{queue}{INDEX_INFIX}{consumer}")
}

/// Returns the commands that let other consumers find these leases if `consumer` dies. Run them
/// before moving messages into the lease keys. `leases` contains `(number, key)` pairs.
pub fn register_leases(queue: &str, consumer: &str, leases: &[(u64, &str)]) -> Vec<Cmd> {
    let mut list = redis::cmd("ZADD");
    list.arg((heartbeats_key(queue), "NX", 1, consumer));
    let mut index = redis::cmd("ZADD");
    index.arg((index_key(queue, consumer), leases));
    vec![list, index]
}

/// Whether a sorted set is a [`heartbeats_key`] or an [`index_key`], neither of which holds
/// messages.
pub fn is_lease_bookkeeping(key: &str) -> bool {
    let index_of = key.rsplit_once(INDEX_INFIX);
    key.ends_with(HEARTBEATS_SUFFIX) || index_of.is_some_and(|(_, id)| is_consumer_id(id))
}

/// Whether this is an rpc client's reply queue. Those names end in `-NUMBER:client`.
pub fn is_reply_queue(queue: &str) -> bool {
    let name_and_number = queue
        .strip_suffix(":client")
        .and_then(|rest| rest.rsplit_once('-'));
    name_and_number.is_some_and(|(_, number)| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Builds a consumer ID, which is the first four groups of a version 8 UUID.
///
/// Core uses version 4, so we can tell from a lease's key whether its consumer writes heartbeats.
pub fn consumer_id(random: u128) -> String {
    let digits = format!("{random:032x}");
    let [first, second, third, fourth] = [0..8, 8..12, 12..15, 15..18].map(|part| &digits[part]);
    format!("{first}-{second}-8{third}-8{fourth}")
}

/// Builds a [`Lease::id`]: a UUID made of the consumer ID and the lease number.
pub fn lease_id(consumer: &str, number: u64) -> String {
    let mut id = String::with_capacity(36);
    write!(id, "{consumer}-{number:012x}").ok();
    id
}

fn is_consumer_id(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4]) && text.as_bytes()[14] == b'8'
}

/// A parsed lease key: `QUEUE:worker:ID:OWNER:EXPIRY`.
#[derive(Debug, Eq, PartialEq)]
pub struct Lease<'a> {
    /// The queue that the message came from.
    pub queue: &'a str,
    /// Makes the key unique.
    pub id: &'a str,
    /// The process that holds the lease. Core 3.4.2 and earlier don't include one.
    pub owner: Option<&'a str>,
    /// When a stock service may requeue the message, in Unix milliseconds.
    pub expiry: u64,
}

impl<'a> Lease<'a> {
    /// Returns `None` if the key isn't a lease.
    pub fn parse(key: &'a str) -> Option<Self> {
        let (rest, expiry) = key.rsplit_once(':').filter(|(_, last)| last.len() >= 13)?;
        let (rest, owner) =
            split_owner(rest).map_or((rest, None), |(rest, owner)| (rest, Some(owner)));
        let (rest, id) = rest.rsplit_once(':')?;
        Some(Self {
            queue: rest.strip_suffix(":worker")?,
            id,
            owner,
            expiry: expiry.parse().ok()?,
        })
    }

    /// Whether the owner renews an [`alive_key`].
    pub fn has_alive_key(&self) -> bool {
        self.id.starts_with("hb-")
    }

    /// Returns the consumer whose heartbeat keeps this lease alive, and the lease number.
    ///
    /// Returns `None` for leases held by stock services or on reply queues, which rely on their
    /// expiry instead.
    pub fn consumer_and_number(&self) -> Option<(&'a str, u64)> {
        let (consumer, number) = self.id.rsplit_once('-')?;
        let number = u64::from_str_radix(number, 16).ok()?;
        (is_consumer_id(consumer) && !is_reply_queue(self.queue)).then_some((consumer, number))
    }
}

impl fmt::Display for Lease<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:worker:{}:", self.queue, self.id)?;
        if let Some(owner) = self.owner {
            write!(f, "{owner}:")?;
        }
        write!(f, "{}", self.expiry)
    }
}

/// A parsed connection name: `QUEUE:CHANNEL:OWNER`.
#[derive(Debug)]
pub struct ClientName {
    /// The queue that opened the connection.
    pub queue: String,
    /// Whether the connection pops messages from that queue.
    pub is_reader: bool,
    /// The process that opened the connection.
    pub owner: String,
}

impl ClientName {
    /// Builds a connection name. If Redis would reject the queue's name, the channel carries it,
    /// percent-encoded. See docs/protocol.md.
    pub fn format(queue: &str, channel: &str, owner: &str) -> String {
        let exact = match printable(queue) == queue {
            true => String::new(),
            false => format!("={}", utf8_percent_encode(queue, NON_ALPHANUMERIC)),
        };
        printable(&format!("{queue}:{channel}{exact}:{owner}"))
    }

    /// Returns `None` if the connection belongs to another application.
    pub fn parse(name: &str) -> Option<Self> {
        let (rest, owner) = split_owner(name)?;
        let (queue, channel) = rest.rsplit_once(':')?;
        let (channel, queue) = match channel.split_once('=') {
            Some((channel, exact)) => (channel, percent_decode_str(exact).decode_utf8_lossy()),
            None => (channel, queue.into()),
        };
        Some(Self {
            queue: queue.into_owned(),
            is_reader: channel == "reader",
            owner: owner.to_owned(),
        })
    }

    /// Extracts the @imqueue connections from a `CLIENT LIST` reply.
    pub fn parse_list(list: &str) -> Vec<Self> {
        let fields = list.split_ascii_whitespace();
        fields
            .filter_map(|field| Self::parse(field.strip_prefix("name=")?))
            .collect()
    }
}

/// Replaces characters that Redis rejects in connection names, such as spaces, with `_`.
pub fn printable(text: &str) -> String {
    text.replace(|character: char| !character.is_ascii_graphic(), "_")
}

fn split_owner(text: &str) -> Option<(&str, &str)> {
    let at = text[..text.rfind(":host:")?].rfind(":pid:")?;
    Some((&text[..at], &text[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rpc_client_names_count_as_reply_queues() {
        for queue in ["imq:OrdersClient-api-7d9f-0:client", "imq:0a1b-12:client"] {
            assert!(is_reply_queue(queue), "{queue}");
        }
        for queue in [
            "imq:client",
            "imq:mail:client",
            "imq:web-:client",
            "imq:a-1b:client",
        ] {
            assert!(!is_reply_queue(queue), "{queue}");
        }
    }

    #[test]
    fn only_heartbeat_backed_leases_report_a_consumer() {
        let consumer = consumer_id(7);
        let ours = lease_id(&consumer, 300);
        let stock = "0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60";
        let lease = |queue, id| Lease {
            queue,
            id,
            owner: None,
            expiry: 0,
        };

        assert_eq!(
            lease("imq:A", &ours).consumer_and_number(),
            Some((&*consumer, 300))
        );
        assert_eq!(lease("imq:A", stock).consumer_and_number(), None);
        assert_eq!(lease("imq:A-0:client", &ours).consumer_and_number(), None);
    }
}
