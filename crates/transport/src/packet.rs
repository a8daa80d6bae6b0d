//! The few packet fields that the transport reads or writes. `lib/queue/packet.js` handles the
//! rest. See "Messages in Redis" in docs/protocol.md.

use std::io::{self, BufReader, Cursor, Read, Write};

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use imqueue_redis::keys::{dead_letter_key, is_reply_queue};
use ruzstd::decoding::StreamingDecoder;
use serde::Deserialize;
use serde_json::json;

use crate::system::random;

/// A *redelivery marker*: how many times a client has resent a request. It's 0 for the first copy,
/// and for all other messages.
///
/// Stock services must still be able to decode the packet, so the marker is written as trailing
/// spaces. Gzip doesn't allow trailing data, so there it goes in the first byte of the header's
/// unused timestamp.
pub(crate) type Marker = u8;

/// Markers saturate at this value, because they have to fit in one ASCII character of a gzip
/// header.
pub(crate) const MAX_MARKER: Marker = 127;

const GZIP_START: &[u8] = b"\x1f";
const ZSTD_START: &[u8] = b"Z";

/// The marker's offset in a gzip packet. The timestamp starts at offset 4, but core writes each
/// byte as a character, and the header's second byte (0x8b) takes two bytes in UTF-8.
const GZIP_MARKER_INDEX: usize = 5;

/// The window size of zstd's default level, which we always allow. Each frame picks its own window
/// size, and the decoder has to hold a whole window in memory.
const DEFAULT_ZSTD_WINDOW: usize = 2 * 1024 * 1024;

pub(crate) fn marker(packet: &[u8]) -> Marker {
    if packet.starts_with(GZIP_START) {
        return packet.get(GZIP_MARKER_INDEX).copied().unwrap_or_default();
    }
    let last_bytes = packet.iter().rev().take(MAX_MARKER.into());
    last_bytes.take_while(|byte| **byte == b' ').count() as Marker
}

/// Returns a message's ID for the debug log, or `None` if it's compressed or the ID isn't a UUID.
pub(crate) fn id(packet: &[u8]) -> Option<uuid::Uuid> {
    let id = packet
        .strip_prefix(br#"{"id":""#)?
        .get(..uuid::fmt::Hyphenated::LENGTH)?;
    uuid::Uuid::try_parse_ascii(id).ok()
}

/// Whether a packet in any format starts with a UUID, as all of core's packets do.
pub(crate) fn has_uuid(packet: &[u8]) -> bool {
    let mut start = [0; r#"{"id":"""#.len() + uuid::fmt::Hyphenated::LENGTH];
    json_of(packet, start.len()).is_some_and(|mut json| json.read_exact(&mut start).is_ok())
        && start.ends_with(b"\"")
        && id(&start).is_some()
}

/// Whether a packet is an rpc request. This reads up to `max_bytes` of its JSON.
pub(crate) fn is_request(packet: &[u8], max_bytes: usize) -> bool {
    decode_request(packet, max_bytes).is_some()
}

/// Returns the part of a packet that's the same in every copy.
pub(crate) fn without_marker(packet: &[u8]) -> &[u8] {
    if packet.starts_with(GZIP_START) {
        return packet.get(GZIP_MARKER_INDEX + 1..).unwrap_or(packet);
    }
    &packet[..packet.len() - usize::from(marker(packet))]
}

/// Returns a copy of a request with its marker incremented.
pub(crate) fn with_next_marker(packet: &Bytes) -> Bytes {
    if marker(packet) >= MAX_MARKER {
        return packet.clone();
    }
    if !packet.starts_with(GZIP_START) {
        return [packet, &b" "[..]].concat().into();
    }
    let mut copy = packet.to_vec();
    if let Some(marker) = copy.get_mut(GZIP_MARKER_INDEX) {
        *marker += 1;
    }
    copy.into()
}

/// A reply telling an rpc client that its request became a dead letter.
#[derive(Debug)]
pub(crate) struct ErrorReply {
    /// The key of the client's reply queue.
    pub(crate) key: String,
    pub(crate) packet: Vec<u8>,
}

impl ErrorReply {
    /// Returns `None` if the packet isn't an rpc request, or decompresses to more than `max_bytes`.
    pub(crate) fn for_dead_letter(
        prefix: &str,
        queue: &str,
        packet: &[u8],
        max_bytes: usize,
    ) -> Option<Self> {
        let Envelope { id, message, .. } = decode_request(packet, max_bytes)?;
        let key = format!("{prefix}:{}", message.from);
        let text = format!(
            "The request became a dead letter in {} after five failed attempts",
            dead_letter_key(queue)
        );
        // Match the shape of rpc's own errors, but omit the arguments, whose size may be the
        // problem.
        let error = json!({
            "code": "ERR_DEAD_LETTER", "message": text, "stack": "", "method": message.method, "args": "",
        });
        let request = json!({ "from": message.from, "method": message.method, "args": [] });
        let reply = json!({ "to": id, "data": null, "error": error, "request": request });

        let bytes = (u128::from(random()) << 64 | u128::from(random())).to_be_bytes();
        let reply_id = uuid::Builder::from_random_bytes(bytes).into_uuid();
        let service = json!(queue.strip_prefix(prefix)?.strip_prefix(':')?);
        // The ID must come first, or a drain won't recognize the packet.
        let json = format!(r#"{{"id":"{reply_id}","message":{reply},"from":{service}}}"#);
        // A stock client with `useGzip` can't read any other format.
        let packet = match packet.starts_with(GZIP_START) {
            true => gzip(&json).ok()?,
            false => json.into_bytes(),
        };
        Some(Self { key, packet })
    }
}

#[derive(Deserialize)]
struct Envelope {
    id: String,
    message: RpcRequest,
    from: String,
}

#[derive(Deserialize)]
struct RpcRequest {
    from: String,
    method: String,
}

/// Returns `None` unless the packet is a request whose sender is waiting for the reply. A job can
/// have a request as its payload, but then the packet comes from another queue.
///
/// Compressed packets are parsed as a stream, so their arguments are never expanded in memory.
fn decode_request(packet: &[u8], max_bytes: usize) -> Option<Envelope> {
    let envelope: Envelope = if packet.starts_with(GZIP_START) || packet.starts_with(ZSTD_START) {
        serde_json::from_reader(BufReader::new(json_of(packet, max_bytes)?)).ok()?
    } else {
        serde_json::from_slice(packet).ok()?
    };
    (envelope.from == envelope.message.from && is_reply_queue(&envelope.from)).then_some(envelope)
}

/// Streams the first `max_bytes` of a packet's JSON, decompressing it lazily if needed.
fn json_of(packet: &[u8], max_bytes: usize) -> Option<impl Read> {
    let text = || str::from_utf8(packet).ok();
    let json: Box<dyn Read> = if packet.starts_with(GZIP_START) {
        let bytes = Vec::from_iter(text()?.chars().map(|character| character as u8));
        Box::new(GzDecoder::new(Cursor::new(bytes)))
    } else if packet.starts_with(ZSTD_START) {
        let frame = Base64::decode_vec(text()?[ZSTD_START.len()..].trim_end()).ok()?;
        Box::new(zstd_decoder(Cursor::new(frame), max_bytes).ok()?)
    } else {
        Box::new(packet)
    };
    Some(json.take(max_bytes as u64))
}

/// Rejects a frame whose window is larger than `max_bytes` of content could need.
fn zstd_decoder(frame: impl Read, max_bytes: usize) -> io::Result<impl Read> {
    let max_window = max_bytes.max(DEFAULT_ZSTD_WINDOW) as u64;
    StreamingDecoder::new_with_max_window_size(frame, max_window).map_err(io::Error::other)
}

/// Compresses `json` and encodes each byte as one character, as core does.
fn gzip(json: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(json.as_bytes())?;
    let characters = encoder.finish()?.into_iter().map(char::from);
    Ok(String::from_iter(characters).into_bytes())
}

/// Decompresses a zstd frame (RFC 8878).
///
/// # Errors
///
/// Fails if the frame is malformed, or if its content or window exceeds `max_bytes`. Windows of up
/// to 2 MiB are always allowed.
pub fn decompress_zstd(frame: &[u8], max_bytes: usize) -> io::Result<Vec<u8>> {
    let decoder = zstd_decoder(frame, max_bytes)?;
    let mut content = Vec::new();
    match decoder
        .take(max_bytes as u64 + 1)
        .read_to_end(&mut content)?
    {
        length if length <= max_bytes => Ok(content),
        _ => Err(io::Error::other(format!(
            "it expands to more than \"maxMessageBytes\" ({max_bytes})"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};
    use serde_json::Value;

    use super::*;

    const REQUEST: &str = r#"{"id":"7","message":{"from":"A-0:client","method":"run","args":["\ud800"]},"from":"A-0:client"}"#;

    fn encodings(json: &str) -> [Bytes; 3] {
        let frame = compress_to_vec(json.as_bytes(), CompressionLevel::Uncompressed);
        let zstd = format!("Z{}", Base64::encode_string(&frame));
        [
            json.to_owned().into(),
            gzip(json).unwrap().into(),
            zstd.into(),
        ]
    }

    #[test]
    fn incrementing_the_marker_preserves_the_request() {
        for first in encodings(REQUEST) {
            let mut copy = first.clone();
            for count in 0..200 {
                assert_eq!(marker(&copy), count.min(MAX_MARKER));
                assert_eq!(without_marker(&copy), without_marker(&first));
                assert_eq!(
                    decode_request(&copy, REQUEST.len()).unwrap().message.method,
                    "run"
                );
                copy = with_next_marker(&copy);
            }
        }
    }

    #[test]
    fn has_uuid_requires_a_complete_leading_uuid() {
        let uuid = "0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60";
        for (id, is_uuid) in [
            (uuid, true),
            (&format!("{uuid}-1"), false),
            (&"x".repeat(36), false),
            ("7", false),
        ] {
            for packet in encodings(&format!(r#"{{"id":"{id}","message":1}}"#)) {
                assert_eq!(has_uuid(&with_next_marker(&packet)), is_uuid, "{id}");
            }
        }
        for packet in [
            "",
            "\x1f",
            "Z",
            &format!(r#"{{"message":{{"id":"{uuid}"}}}}"#),
        ] {
            assert!(!has_uuid(packet.as_bytes()));
        }
    }

    #[test]
    fn error_reply_uses_the_callers_queue_and_a_compatible_encoding() {
        let replies = encodings(REQUEST).map(|request| {
            ErrorReply::for_dead_letter("a:b", "a:b:Work", &request, REQUEST.len()).unwrap()
        });
        let [plain, gzipped, for_zstd] = &replies;
        let reply: Value = serde_json::from_slice(&plain.packet).unwrap();

        assert!(replies.iter().all(|reply| reply.key == "a:b:A-0:client"));
        assert_eq!((gzipped.packet[0], for_zstd.packet[0]), (0x1f, b'{'));
        assert_eq!(reply["from"], "Work");
        assert_eq!(reply["message"]["to"], "7");
        assert_eq!(reply["message"]["error"]["code"], "ERR_DEAD_LETTER");
    }

    #[test]
    fn decompression_stops_at_the_message_size_limit() {
        for compressed in &encodings(REQUEST)[1..] {
            assert!(decode_request(compressed, REQUEST.len() - 1).is_none());
        }
    }

    #[test]
    fn rejects_zstd_windows_above_both_the_limit_and_the_default() {
        // The magic number, a header with a 2^`log` byte window, and one raw block containing "1".
        let frame = |log: u8| [0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) << 3, 9, 0, 0, b'1'];

        assert_eq!(decompress_zstd(&frame(21), 1_000_000).unwrap(), b"1");
        assert_eq!(decompress_zstd(&frame(25), 1 << 25).unwrap(), b"1");
        assert!(decompress_zstd(&frame(22), 1_000_000).is_err());
        let packet = format!("Z{}", Base64::encode_string(&frame(26)));
        assert!(json_of(packet.as_bytes(), 1_000_000).is_none());
    }

    #[test]
    fn only_a_packet_from_a_waiting_client_counts_as_a_request() {
        let plain = r#"{"id":"7","message":{"from":"Shop","method":"card"},"from":"Shop"}"#;
        let audit = r#"{"id":"7","message":{"from":"A-0:client","method":"run"},"from":"Shop"}"#;
        let others = [plain, r#"{"id":"7","message":1}"#, "", "\x1f", "Z", "Z!"].map(Bytes::from);
        for packet in others.into_iter().chain(encodings(audit)) {
            let reply = ErrorReply::for_dead_letter("imq", "imq:Work", &packet, 1000);
            assert!(reply.is_none() && !is_request(&packet, 1000), "{packet:?}");
        }
    }
}
