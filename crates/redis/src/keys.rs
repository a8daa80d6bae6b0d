//! How @imqueue names its keys and connections.
//!
//! See "Messages in Redis" in docs/protocol.md. A *queue* is the key `PREFIX:NAME`. An *owner* is a
//! process: `pid:N:host:NAME`. Dates are Unix time in milliseconds.

use std::fmt;

use redis::Cmd;

/// A queue's key plus this suffix is the sorted set of the queue's delayed messages.
pub const DELAYED_SUFFIX: &str = ":delayed";

/// A queue's key plus this suffix is the list of the queue's dead letters.
pub const DEAD_LETTER_SUFFIX: &str = ":dead-letters";

/// How every [`sweeper_key`] ends.
pub const SWEEPER_SUFFIX: &str = ":sweeper";

/// The channel in the [`ClientName`] of a writer with `atLeastOnce`. Core only looks at how it starts.
pub const OUTBOX_WRITER: &str = "writer+outbox";

const HEARTBEATS_SUFFIX: &str = ":lease-heartbeats";
const INDEX_INFIX: &str = ":lease-index:";

/// The sorted set of the delayed messages of a queue.
pub fn delayed_key(queue: &str) -> String {
    format!("{queue}{DELAYED_SUFFIX}")
}

/// A key whose expiry makes stock services look for due messages of this queue.
pub fn timer_key(queue: &str, id: impl fmt::Display) -> String {
    format!("{queue}:{id}:ttl")
}

/// The list of the messages of a queue that are no longer retried.
pub fn dead_letter_key(queue: &str) -> String {
    format!("{queue}{DEAD_LETTER_SUFFIX}")
}

/// A flag that exists for a few seconds after a sender has removed messages from the middle of a queue.
pub fn removal_key(queue: &str) -> String {
    format!("{queue}:recent-removal")
}

/// A key that exists on a broker while a consumer with `atLeastOnce` reads the queue there.
pub fn presence_key(queue: &str) -> String {
    format!("{queue}:reader-presence")
}

/// A lock held by the one process that sweeps a broker. Processes whose sweeps differ have a different `settings_hash`.
pub fn sweeper_key(prefix: &str, settings_hash: u64) -> String {
    format!("{prefix}:{settings_hash:016x}{SWEEPER_SUFFIX}")
}

/// A key for write commands that must change nothing. The key never exists outside of a script.
pub fn scratch_key(queue: &str) -> String {
    format!("{queue}:never-written")
}

/// The sorted set of our consumers that lease messages of a queue. Each score is a consumer heartbeat.
pub fn heartbeats_key(queue: &str) -> String {
    format!("{queue}{HEARTBEATS_SUFFIX}")
}

/// The sorted set with the keys of the leases that one of our consumers holds. Each score is the number of
/// the lease, from 1.
pub fn index_key(queue: &str, consumer: &str) -> String {
    format!("{queue}{INDEX_INFIX}{consumer}")
}

/// The commands that let other consumers find these leases, in case `consumer` dies. Run the commands before the lease
/// keys get their messages. Each element of `leases` is the number and the key of a lease.
pub fn register_leases(queue: &str, consumer: &str, leases: &[(u64, &str)]) -> Vec<Cmd> {
    let mut list = redis::cmd("ZADD");
    list.arg((heartbeats_key(queue), "NX", 1, consumer));
    let mut index = redis::cmd("ZADD");
    index.arg((index_key(queue, consumer), leases));
    vec![list, index]
}

/// Whether a sorted set is a [`heartbeats_key`] or an [`index_key`]. Neither holds a message.
pub fn is_lease_bookkeeping(key: &str) -> bool {
    let index_of = key.rsplit_once(INDEX_INFIX);
    key.ends_with(HEARTBEATS_SUFFIX) || index_of.is_some_and(|(_, id)| is_consumer_id(id))
}

/// Whether an rpc client gets its replies from this queue. rpc ends such a name with `-NUMBER:client`.
pub fn is_reply_queue(queue: &str) -> bool {
    let name_and_number = queue
        .strip_suffix(":client")
        .and_then(|rest| rest.rsplit_once('-'));
    name_and_number.is_some_and(|(_, number)| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Makes the id of one of our consumers: the first four groups of a UUID of version 8.
///
/// Core uses version 4. So the key of a lease shows whether its consumer writes consumer heartbeats.
pub fn consumer_id(random: u128) -> String {
    let digits = format!("{random:032x}");
    let [first, second, third, fourth] = [0..8, 8..12, 12..15, 15..18].map(|part| &digits[part]);
    format!("{first}-{second}-8{third}-8{fourth}")
}

/// The [`Lease::id`] of one of our leases: a UUID whose last group is the number of the lease.
pub fn lease_id(consumer: &str, number: u64) -> String {
    format!("{consumer}-{number:012x}")
}

fn is_consumer_id(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4]) && text.as_bytes()[14] == b'8'
}

/// The key of a message that a consumer has taken with `safeDelivery`: `QUEUE:worker:ID:OWNER:EXPIRY`.
#[derive(Debug, Eq, PartialEq)]
pub struct Lease<'a> {
    /// Where the message came from.
    pub queue: &'a str,
    /// Makes the key unique.
    pub id: &'a str,
    /// The process that holds the lease. Up to core 3.4.2, the key has no owner.
    pub owner: Option<&'a str>,
    /// After this date, a stock service may requeue the message.
    pub expiry: u64,
}

impl<'a> Lease<'a> {
    /// Returns `None` if the key is not a lease.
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

    /// The consumer whose heartbeat keeps this lease alive, and the number of the lease.
    ///
    /// Returns `None` for the lease of a stock service or of a reply queue. Such a lease depends only on its expiry.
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

/// The name of a connection: `QUEUE:CHANNEL:OWNER`.
#[derive(Debug)]
pub struct ClientName {
    /// The queue that opened the connection.
    pub queue: String,
    /// Whether the connection pops the messages of that queue.
    pub is_reader: bool,
    /// The process that opened the connection.
    pub owner: String,
}

impl ClientName {
    /// The name for a new connection. docs/protocol.md lists the channels.
    pub fn format(queue: &str, channel: &str, owner: &str) -> String {
        printable(&format!("{queue}:{channel}:{owner}"))
    }

    /// Returns `None` for a connection of another application.
    pub fn parse(name: &str) -> Option<Self> {
        let (rest, owner) = split_owner(name)?;
        let (queue, channel) = rest.rsplit_once(':')?;
        Some(Self {
            queue: queue.to_owned(),
            is_reader: channel == "reader",
            owner: owner.to_owned(),
        })
    }

    /// The connections of @imqueue in a reply to `CLIENT LIST`.
    pub fn parse_list(list: &str) -> Vec<Self> {
        let fields = list.split_ascii_whitespace();
        fields
            .filter_map(|field| Self::parse(field.strip_prefix("name=")?))
            .collect()
    }
}

/// Replaces each character that Redis refuses in the name of a connection, such as a space.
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
    fn only_the_names_that_rpc_makes_are_reply_queues() {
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
    fn a_lease_names_its_consumer_only_if_that_has_a_heartbeat() {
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
