//! How @imqueue names its keys and connections, and what its messages look like.
//!
//! This mirrors `send`, `readSafe`, `pack` and `getChannelName` in `RedisQueue.ts` of @imqueue/core.
//! `__test__/fixtures/keys.json` has examples from all versions.

use imqueue_broker::drain::STAGED_PREFIX;

const DELAYED_SUFFIX: &str = ":delayed";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum KeyType {
    List,
    SortedSet,
}

/// What a key is, if it is @imqueue's.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Layout<'a> {
    /// `PREFIX:NAME`, or `PREFIX:NAME:delayed` for a sorted set.
    Queue(&'a str),
    /// A message that a worker has taken with `safeDelivery`: `QUEUE:worker:ID:EXPIRY`. From core 3.4.3,
    /// the owner `pid:N:host:NAME` stands before the expiry, and the key stays while the handler runs.
    Lease {
        queue: &'a str,
        owner: Option<&'a str>,
        expiry: u64,
    },
    /// A drain has renamed this key.
    Staged(&'a str),
}

impl<'a> Layout<'a> {
    pub(super) fn parse(key: &'a str, key_type: KeyType) -> Option<Self> {
        if let Some(rest) = key.strip_prefix(STAGED_PREFIX) {
            return Some(Self::Staged(rest.split_once(':')?.1));
        }
        match key_type {
            KeyType::SortedSet => key.strip_suffix(DELAYED_SUFFIX).map(Self::Queue),
            KeyType::List => Self::lease(key).or(key.contains(':').then_some(Self::Queue(key))),
        }
    }

    fn lease(key: &'a str) -> Option<Self> {
        // The expiry is a date in ms.
        let (rest, expiry) = key.rsplit_once(':').filter(|(_, last)| last.len() >= 13)?;
        let (rest, owner) =
            split_owner(rest).map_or((rest, None), |(rest, owner)| (rest, Some(owner)));
        let queue = rest.rsplit_once(':')?.0.strip_suffix(":worker")?;
        Some(Self::Lease {
            queue,
            owner,
            expiry: expiry.parse().ok()?,
        })
    }
}

/// The name of a connection of core: `QUEUE:CHANNEL:pid:N:host:NAME`.
#[derive(Debug)]
pub(super) struct ClientName {
    pub(super) queue: String,
    pub(super) is_reader: bool,
    pub(super) owner: String,
}

impl ClientName {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (rest, owner) = split_owner(name)?;
        let (queue, channel) = rest.rsplit_once(':')?;
        Some(Self {
            queue: queue.to_owned(),
            is_reader: channel == "reader",
            owner: owner.to_owned(),
        })
    }
}

fn split_owner(text: &str) -> Option<(&str, &str)> {
    let at = text[..text.rfind(":host:")?].rfind(":pid:")?;
    Some((&text[..at], &text[at + 1..]))
}

/// Whether the two ends of an element are those of a message: JSON with `id`, `message` and `from`, or
/// gzip (RFC 1952) or zstd (RFC 8878) in which each byte is written as one character.
pub(super) fn is_message(ends: &[u8]) -> bool {
    let text = String::from_utf8_lossy(ends);
    let is_json = text.starts_with(r#"{"id":"#)
        && text.contains(r#""message":"#)
        && text.contains(r#""from":"#);
    is_json || text.starts_with("\u{1f}\u{8b}\u{8}") || text.starts_with("\u{28}\u{b5}\u{2f}\u{fd}")
}

/// A key whose expiry makes services look for due messages in this sorted set.
pub(super) fn timer_key(delayed_key: &str, due: u64) -> String {
    let queue = delayed_key
        .strip_suffix(DELAYED_SUFFIX)
        .unwrap_or(delayed_key);
    format!("{queue}:{due}:ttl")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn examples(part: &str) -> Vec<Value> {
        let all: Value = include_str!("../../../../__test__/fixtures/keys.json")
            .parse()
            .unwrap();
        all[part].as_array().unwrap().clone()
    }

    #[test]
    fn knows_the_keys_of_all_cores() {
        for example in examples("keys") {
            let text = |field| example[field].as_str().unwrap_or_default();
            let queue = text("queue");
            let (key_type, original) = match text("type") {
                "list" => (KeyType::List, queue.to_owned()),
                "zset" => (KeyType::SortedSet, format!("{queue}:delayed")),
                _ => continue,
            };
            let expected = match text("role") {
                "queue" | "delayed" => Some(Layout::Queue(queue)),
                "staged" => Some(Layout::Staged(&original)),
                "lease" => Some(Layout::Lease {
                    queue,
                    owner: example["owner"].as_str(),
                    expiry: example["expiry"].as_u64().unwrap(),
                }),
                _ => None,
            };
            assert_eq!(Layout::parse(text("key"), key_type), expected);
        }
    }

    #[test]
    fn knows_the_names_of_connections() {
        for example in examples("connections") {
            let name = ClientName::parse(example["name"].as_str().unwrap());
            let found = name.as_ref().map(|it| (&*it.queue, &*it.owner));
            assert_eq!(
                found,
                example["queue"].as_str().zip(example["owner"].as_str())
            );
            assert_eq!(
                name.is_some_and(|it| it.is_reader),
                example["channel"] == "reader"
            );
        }
    }
}
