//! Finds the source's lists and sorted sets.

use std::time::Duration;

use super::keys::{KeyType, is_message};
use super::plan::Key;
use super::source::{Source, SourceError};

/// Describes every key, a page at a time. With `measure`, it also gets their memory usage, which is
/// slower.
///
/// SCAN can miss a key that's created or renamed while it runs, so only [`snapshot`] shows that
/// Redis is empty.
pub(super) async fn scan(source: &mut Source, measure: bool) -> Result<Vec<Key>, SourceError> {
    type Found = (Vec<u8>, String, u64, u64, Option<(Vec<u8>, Vec<u8>)>);
    let (mut keys, mut cursor) = (Vec::new(), 0);
    loop {
        let (next, page): (u64, Vec<Found>) = source.step(("scan", cursor, measure)).await?;
        for (name, kind, len, bytes, sample) in page {
            let (first, last) = match sample {
                Some(sample) => sample,
                None => source.step(("sample", &name, &kind)).await?,
            };
            keys.push(Key {
                len,
                bytes,
                has_messages: is_message(&first) && is_message(&last),
                ..named(name, &kind)
            });
        }
        cursor = next;
        if cursor == 0 {
            // SCAN can return a key twice.
            keys.sort_by(|a, b| a.name.cmp(&b.name));
            keys.dedup_by(|a, b| a.name == b.name);
            return Ok(keys);
        }
    }
}

/// Lists the keys that exist at one instant. Redis does nothing else meanwhile, so this only gets
/// their names, which takes less than the `scan_time` of a [`scan`].
pub(super) async fn snapshot(
    source: &mut Source,
    scan_time: Duration,
) -> Result<Vec<Key>, SourceError> {
    let found: Vec<(Vec<u8>, String)> = source.long_step(scan_time, "snapshot").await?;
    let keys = found.into_iter().map(|(name, kind)| named(name, &kind));
    Ok(keys.collect())
}

/// A key of which we only know the name and the type.
fn named(name: Vec<u8>, kind: &str) -> Key {
    Key {
        // Core only writes UTF-8 names. Escape anything else, colons included, so that it's never
        // mistaken for a queue.
        name: String::from_utf8(name).unwrap_or_else(|error| {
            let escaped = error.as_bytes().escape_ascii().to_string();
            escaped.replace(':', r"\x3a")
        }),
        key_type: match kind {
            "list" => KeyType::List,
            _ => KeyType::SortedSet,
        },
        len: 0,
        bytes: 0,
        has_messages: false,
    }
}
