//! How @imqueue names its keys and connections.
//!
//! The source is "Messages in Redis" in docs/protocol.md. A *queue* is the key `PREFIX:NAME`. An *owner*
//! is a process: `pid:N:host:NAME`. Dates are in ms since 1970.

use std::fmt;

/// Behind a queue, it names the sorted set of its delayed messages.
pub const DELAYED_SUFFIX: &str = ":delayed";

/// Behind a queue, it names the list of its dead letters.
pub const DEAD_LETTER_SUFFIX: &str = ":dead-letters";

/// The sorted set of the delayed messages of a queue.
pub fn delayed_key(queue: &str) -> String {
    format!("{queue}{DELAYED_SUFFIX}")
}

/// A key whose expiry makes stock services look for due messages of this queue.
pub fn timer_key(queue: &str, id: impl fmt::Display) -> String {
    format!("{queue}:{id}:ttl")
}

/// The list of the messages of a queue whose consumer has died too often.
pub fn dead_letter_key(queue: &str) -> String {
    format!("{queue}{DEAD_LETTER_SUFFIX}")
}

/// The hash with the heartbeats of the consumers of a queue that have `safeDelivery`.
pub fn consumers_key(queue: &str) -> String {
    format!("{queue}:consumers")
}

/// The set with the keys of the leases of one such consumer.
pub fn index_key(queue: &str, consumer: &str) -> String {
    format!("{queue}:consumers:{consumer}")
}

/// How often the consumer of a packet has died. Each death adds a space, which all decoders ignore.
pub fn deaths(packet: &[u8]) -> usize {
    packet.iter().rev().take_while(|it| **it == b' ').count()
}

/// Whether an rpc client gets its replies from this queue.
pub fn is_reply_queue(queue: &str) -> bool {
    queue.ends_with(":client")
}

/// The key of a message that a consumer has taken with `safeDelivery`: `QUEUE:worker:ID:OWNER:EXPIRY`.
#[derive(Debug, Eq, PartialEq)]
pub struct Lease<'a> {
    /// Where the message came from.
    pub queue: &'a str,
    /// Makes the key unique.
    pub id: &'a str,
    /// Missing up to core 3.4.2.
    pub owner: Option<&'a str>,
    /// After this date, anybody may put the message back.
    pub expiry: u64,
}

impl<'a> Lease<'a> {
    /// Returns `None` if the key is no lease.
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
    /// The queue that opened it.
    pub queue: String,
    /// Whether it takes the messages of that queue.
    pub is_reader: bool,
    /// Its process.
    pub owner: String,
}

impl ClientName {
    /// The name for a new connection. `channel` is `reader`, `writer`, `subscription` or `leases`.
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
    text.replace(|it: char| !it.is_ascii_graphic(), "_")
}

fn split_owner(text: &str) -> Option<(&str, &str)> {
    let at = text[..text.rfind(":host:")?].rfind(":pid:")?;
    Some((&text[..at], &text[at + 1..]))
}
