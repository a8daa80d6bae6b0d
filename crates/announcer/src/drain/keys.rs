//! Recognizes @imqueue keys and messages. See `__test__/support/fixtures/keys.json` for examples
//! from every version of core.

use std::io::{BufReader, Read};

use flate2::read::GzDecoder;
use imqueue_heartbeat::drain::STAGED_PREFIX;
use imqueue_redis::keys::{
    DEAD_LETTER_SUFFIX, DELAYED_SUFFIX, Lease, REASONS_SUFFIX, is_batch_copy, is_lease_bookkeeping,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use uuid::fmt::Hyphenated;

/// Redis's maximum string size. A gzipped element that expands beyond this isn't considered a
/// message.
const MAX_MESSAGE_BYTES: u64 = 512 << 20;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum KeyType {
    List,
    SortedSet,
}

/// A key's role in @imqueue, based on its name and type.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Layout<'a> {
    /// `PREFIX:NAME`, or `PREFIX:NAME:delayed` for a sorted set.
    Queue(&'a str),
    /// A message that a consumer has leased.
    Lease(Lease<'a>),
    /// A key staged by a drain, with its original name.
    Staged(&'a str),
    /// Consumer heartbeats, a lease index or a batch's copy. These mean nothing on another broker.
    Bookkeeping,
}

impl<'a> Layout<'a> {
    pub(super) fn parse(key: &'a str, key_type: KeyType) -> Option<Self> {
        if let Some(rest) = key.strip_prefix(STAGED_PREFIX) {
            return Some(Self::Staged(rest.split_once(':')?.1));
        }
        match key_type {
            KeyType::SortedSet if is_lease_bookkeeping(key) => Some(Self::Bookkeeping),
            KeyType::SortedSet => key.strip_suffix(DELAYED_SUFFIX).map(Self::Queue),
            KeyType::List if is_batch_copy(key) => Some(Self::Bookkeeping),
            KeyType::List => Lease::parse(key)
                .map(Self::Lease)
                .or(key.contains(':').then_some(Self::Queue(key))),
        }
    }
}

/// Returns the queue that a list, delayed set or lease belongs to.
pub(super) fn queue_of(key: &str) -> &str {
    match Lease::parse(key) {
        Some(lease) => lease.queue,
        None => key.strip_suffix(DELAYED_SUFFIX).unwrap_or(key),
    }
}

/// Returns the hash that holds the reasons for this key's messages, if they're dead letters.
pub(super) fn reasons_key(key: &str) -> Option<String> {
    key.ends_with(DEAD_LETTER_SUFFIX)
        .then(|| format!("{key}{REASONS_SUFFIX}"))
}

/// Whether an element is a packet. See "Messages in Redis" in docs/protocol.md.
pub(super) fn is_message(element: &[u8]) -> bool {
    match str::from_utf8(element) {
        Ok(text) if text.starts_with('\x1f') => {
            let bytes: Vec<_> = text.chars().map(|character| character as u8).collect();
            is_envelope(GzDecoder::new(&*bytes).take(MAX_MESSAGE_BYTES))
        }
        // A `Z` followed by base64-encoded zstd is unique to @imqueue.
        Ok(text) => text.starts_with("ZKLUv/") || is_envelope(element),
        Err(_) => false,
    }
}

/// Whether the JSON has a packet's fields, no others, and a UUID as its `id`. We're strict because
/// other applications also have messages with an ID and a sender.
fn is_envelope(json: impl Read) -> bool {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Envelope {
        id: String,
        #[serde(rename = "message")]
        _message: IgnoredAny,
        #[serde(rename = "from")]
        _from: String,
        #[serde(rename = "sentAt")]
        _sent_at: Option<f64>,
        #[serde(rename = "timeout")]
        _timeout: Option<f64>,
    }
    serde_json::from_reader(BufReader::new(json))
        .is_ok_and(|envelope: Envelope| envelope.id.parse::<Hyphenated>().is_ok())
}

#[cfg(test)]
mod tests {
    use imqueue_redis::keys::{ClientName, is_reply_queue};
    use serde_json::Value;

    use super::*;

    fn examples(part: &str) -> Vec<Value> {
        let all: Value = include_str!("../../../../__test__/support/fixtures/keys.json")
            .parse()
            .unwrap();
        all[part].as_array().unwrap().clone()
    }

    #[test]
    fn recognizes_keys_from_every_core_version() {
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
                "dead" => Some(Layout::Queue(text("key"))),
                "other" if example["bookkeeping"] == true => Some(Layout::Bookkeeping),
                "staged" => Some(Layout::Staged(&original)),
                "lease" => Some(Layout::Lease(Lease {
                    id: text("id"),
                    queue,
                    owner: example["owner"].as_str(),
                    expiry: example["expiry"].as_u64().unwrap(),
                })),
                _ => None,
            };
            assert_eq!(Layout::parse(text("key"), key_type), expected);
            assert_eq!(is_reply_queue(text("key")), example["reply"] == true);
            if let Some(Layout::Lease(lease)) = expected {
                assert_eq!(lease.to_string(), text("key"));
                assert_eq!(
                    lease.consumer_and_number().map(|(consumer, _)| consumer),
                    example["consumer"].as_str()
                );
            }
        }
    }

    #[test]
    fn recognizes_packets_with_or_without_a_deadline() {
        for packet in examples("packets") {
            assert!(is_message(packet.as_str().unwrap().as_bytes()), "{packet}");
        }
    }

    #[test]
    fn parses_connection_names() {
        for example in examples("connections") {
            let name = ClientName::parse(example["name"].as_str().unwrap());
            let found = name.as_ref().map(|name| (&*name.queue, &*name.owner));
            assert_eq!(
                found,
                example["queue"].as_str().zip(example["owner"].as_str())
            );
            assert_eq!(
                name.is_some_and(|name| name.is_reader),
                example["channel"] == "reader"
            );
            if let [Some(queue), Some(channel), Some(owner)] =
                ["queue", "channel", "owner"].map(|field| example[field].as_str())
            {
                assert_eq!(ClientName::format(queue, channel, owner), example["name"]);
            }
        }
    }
}
