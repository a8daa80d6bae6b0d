//! Parses RESP2 replies. Subscriptions may use RESP3, whose pushes and maps are read as arrays.
//!
//! We only use the `redis` crate to encode commands, because its connections hide a request's
//! progress and its streaming parser isn't public.
//!
//! Unless heartbeats are signed, anyone can announce a fake broker that sends arbitrary bytes. The
//! parser therefore reads each byte once and caps the memory used per reply.
//! `fuzz/fuzz_targets/replies.rs` includes this file, so it can't depend on the rest of the crate.

use bytes::{Buf, Bytes, BytesMut};

const MAX_LINE_BYTES: usize = 4096;
/// Enough for the reply to HELLO: a map with a list of modules, each a map with a list of
/// arguments.
const MAX_DEPTH: usize = 4;
/// The memory charged for each element of a reply, on top of its contents.
const ELEMENT_BYTES: usize = 128;
/// How far a reply can exceed its string and batch limits, to leave room for its elements.
const EXTRA_BYTES: usize = 1_000_000;
/// The memory charged for a skipped string, since earlier elements can pin a buffer of this size.
const SKIPPED_STRING_BYTES: usize = 256 * 1024;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Reply {
    Nil,
    Integer(i64),
    /// A simple string or a bulk string.
    String(Bytes),
    /// A bulk string that was skipped, and its length in bytes.
    TooLarge(usize),
    Error(String),
    Array(Vec<Self>),
}

/// The input isn't valid RESP, or exceeds our size or depth limits. Neither happens with real
/// Redis.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Malformed;

/// Parses one connection's replies. The connection must be closed after a [`Malformed`] error.
#[derive(Debug)]
pub(crate) struct Parser {
    /// Longer strings are skipped and returned as [`Reply::TooLarge`].
    pub(crate) max_string_bytes: usize,
    /// The room that a reply has for the rest of a batch, besides its largest string.
    pub(crate) batch_bytes: usize,
    /// Incomplete arrays and their declared lengths, outermost first.
    arrays: Vec<(Vec<Reply>, usize)>,
    expected: Expected,
    reply_bytes: usize,
}

#[derive(Debug)]
enum Expected {
    Line,
    String { length: usize },
    SkippedString { length: usize, bytes_left: usize },
}

enum ParseStep {
    Element(Reply),
    /// The parser read the first line of an array or bulk string.
    Header,
    NeedsInput,
}

impl Parser {
    pub(crate) fn new(max_string_bytes: usize) -> Self {
        Self {
            max_string_bytes,
            batch_bytes: 0,
            arrays: Vec::new(),
            expected: Expected::Line,
            reply_bytes: 0,
        }
    }

    /// The memory charged to the incomplete reply, including the full length of any declared
    /// string.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// How large the input must be to complete the current string.
    pub(crate) fn wanted_input_bytes(&self) -> usize {
        match self.expected {
            Expected::String { length } => length + 2,
            Expected::Line | Expected::SkippedString { .. } => 0,
        }
    }

    pub(crate) fn max_reply_bytes(&self) -> usize {
        self.max_string_bytes + self.batch_bytes + EXTRA_BYTES
    }

    /// Consumes input up to the end of the next reply. Returns `None` if it's still incomplete.
    pub(crate) fn take(&mut self, input: &mut BytesMut) -> Result<Option<Reply>, Malformed> {
        loop {
            let step = self.advance(input)?;
            if self.reply_bytes > self.max_reply_bytes() {
                return Err(Malformed);
            }
            match step {
                ParseStep::NeedsInput => return Ok(None),
                ParseStep::Header => {}
                ParseStep::Element(element) => {
                    self.expected = Expected::Line;
                    if let Some(reply) = self.add_to_arrays(element) {
                        self.reply_bytes = 0;
                        return Ok(Some(reply));
                    }
                }
            }
        }
    }

    fn advance(&mut self, input: &mut BytesMut) -> Result<ParseStep, Malformed> {
        match &mut self.expected {
            Expected::Line => self.read_line(input),
            Expected::String { length } if input.len() < *length + 2 => Ok(ParseStep::NeedsInput),
            Expected::String { length } => {
                let bytes = input.split_to(*length).freeze();
                finish_string(input, Reply::String(bytes))
            }
            Expected::SkippedString { length, bytes_left } => {
                let count = input.len().min(*bytes_left);
                input.advance(count);
                *bytes_left -= count;
                match input.len() {
                    0 | 1 => Ok(ParseStep::NeedsInput),
                    _ => finish_string(input, Reply::TooLarge(*length)),
                }
            }
        }
    }

    fn read_line(&mut self, input: &mut BytesMut) -> Result<ParseStep, Malformed> {
        let Some((&kind, rest)) = input.split_first() else {
            return Ok(ParseStep::NeedsInput);
        };
        if !b"+-:$*>%".contains(&kind) {
            return Err(Malformed);
        }
        let mut pairs = rest.windows(2).take(MAX_LINE_BYTES);
        let line = match pairs.position(|pair| pair == b"\r\n") {
            Some(length) => &rest[..length],
            None if rest.len() > MAX_LINE_BYTES => return Err(Malformed),
            None => return Ok(ParseStep::NeedsInput),
        };
        self.reply_bytes += ELEMENT_BYTES + line.len();
        let number = || {
            str::from_utf8(line)
                .ok()
                .and_then(|digits| digits.parse::<i64>().ok())
                .ok_or(Malformed)
        };
        let step = match kind {
            b'+' => ParseStep::Element(Reply::String(Bytes::copy_from_slice(line))),
            b'-' => ParseStep::Element(Reply::Error(without_arguments(line))),
            b':' => ParseStep::Element(Reply::Integer(number()?)),
            _ => match usize::try_from(number()?) {
                Err(_) => ParseStep::Element(Reply::Nil),
                Ok(length) if kind == b'$' => self.begin_string(length),
                Ok(pairs) if kind == b'%' => self.begin_array(pairs.saturating_mul(2))?,
                Ok(length) => self.begin_array(length)?,
            },
        };
        input.advance(line.len() + 3);
        Ok(step)
    }

    fn begin_string(&mut self, length: usize) -> ParseStep {
        if length <= self.max_string_bytes {
            self.expected = Expected::String { length };
            self.reply_bytes += length;
        } else {
            self.expected = Expected::SkippedString {
                length,
                bytes_left: length,
            };
            self.reply_bytes += SKIPPED_STRING_BYTES;
        }
        ParseStep::Header
    }

    fn begin_array(&mut self, length: usize) -> Result<ParseStep, Malformed> {
        if self.arrays.len() == MAX_DEPTH || length > self.max_reply_bytes() / ELEMENT_BYTES {
            return Err(Malformed);
        }
        if length == 0 {
            return Ok(ParseStep::Element(Reply::Array(Vec::new())));
        }
        self.arrays.push((Vec::new(), length));
        Ok(ParseStep::Header)
    }

    /// Adds an element to the innermost incomplete array. Returns the reply if that completes it.
    fn add_to_arrays(&mut self, mut element: Reply) -> Option<Reply> {
        while let Some((items, length)) = self.arrays.last_mut() {
            items.push(element);
            if items.len() < *length {
                return None;
            }
            element = Reply::Array(self.arrays.pop()?.0);
        }
        Some(element)
    }
}

fn finish_string(input: &mut BytesMut, string: Reply) -> Result<ParseStep, Malformed> {
    if !input.starts_with(b"\r\n") {
        return Err(Malformed);
    }
    input.advance(2);
    Ok(ParseStep::Element(string))
}

/// Strips the arguments that Redis echoes in its error for an unknown or renamed command. They may
/// include a payload, and errors end up in the log.
fn without_arguments(error: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(error).into_owned();
    if let Some(arguments) = text.find(", with args beginning with") {
        text.truncate(arguments);
    }
    text
}

impl Reply {
    /// The reply's approximate memory usage, in bytes.
    pub(crate) fn size(&self) -> usize {
        ELEMENT_BYTES
            + match self {
                Self::String(bytes) => bytes.len(),
                Self::Error(error) => error.len(),
                Self::Array(items) => items.iter().map(Self::size).sum(),
                Self::Nil | Self::Integer(_) | Self::TooLarge(_) => 0,
            }
    }

    pub(crate) fn error(&self) -> Option<&str> {
        if let Self::Error(error) = self {
            Some(error)
        } else {
            None
        }
    }

    /// Looks up a field in a reply to INFO.
    pub(crate) fn info_field(&self, name: &str) -> Option<&str> {
        let mut lines = self.as_str()?.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    pub(crate) fn integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self {
            Some(*number)
        } else {
            None
        }
    }

    pub(crate) fn bytes(&self) -> Option<&Bytes> {
        if let Self::String(bytes) = self {
            Some(bytes)
        } else {
            None
        }
    }

    /// Returns `None` unless the reply is a valid UTF-8 string.
    pub(crate) fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.bytes()?).ok()
    }

    /// Returns the reply's elements, or an empty slice if it isn't an array.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self {
            items
        } else {
            &[]
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAX_STRING_BYTES: usize = 50;

    fn parse_all(text: &str) -> Result<Option<Reply>, Malformed> {
        Parser::new(MAX_STRING_BYTES).take(&mut text.into())
    }

    proptest! {
        #[test]
        fn parses_a_reply_split_at_any_point(text: Vec<u8>, cut in 0..400_usize) {
            let head = format!("*4\r\n:-7\r\n$-1\r\n*1\r\n-ERR no\r\n${}\r\n", text.len());
            let all = [head.as_bytes(), &text, b"\r\n"].concat();
            let (first, rest) = all.split_at(cut % all.len());
            let mut parser = Parser::new(MAX_STRING_BYTES);
            let mut input = BytesMut::from(first);
            prop_assert_eq!(parser.take(&mut input), Ok(None));

            input.extend([rest, b"+OK"].concat());
            let error = Reply::Array(vec![Reply::Error("ERR no".into())]);
            let last = match text.len() {
                ..=MAX_STRING_BYTES => Reply::String(text.into()),
                length => Reply::TooLarge(length),
            };
            let items = vec![Reply::Integer(-7), Reply::Nil, error, last];
            prop_assert_eq!(parser.take(&mut input), Ok(Some(Reply::Array(items))));
            prop_assert_eq!(&input[..], b"+OK");
        }
    }

    #[test]
    fn parses_resp3_pushes_and_maps_as_arrays() {
        let pair = Reply::Array(vec![Reply::Integer(1), Reply::Integer(2)]);
        for text in [">2\r\n:1\r\n:2\r\n", "%1\r\n:1\r\n:2\r\n"] {
            assert_eq!(parse_all(text), Ok(Some(pair.clone())));
        }
    }

    #[test]
    fn strips_echoed_arguments_from_error_replies() {
        let reply = parse_all(
            "-ERR unknown command 'LPUSH', with args beginning with: 'imq:Work' '{secret}' \r\n",
        );
        assert_eq!(
            reply,
            Ok(Some(Reply::Error("ERR unknown command 'LPUSH'".into())))
        );
    }

    #[test]
    fn rejects_malformed_and_oversized_replies() {
        let endless_line = "+".repeat(5000);
        let many_elements = format!(
            "*1000\r\n{}",
            format!("*1000\r\n{}", ":1\r\n".repeat(1000)).repeat(10)
        );
        for text in [
            "HTTP",
            "*99999999999\r\n",
            "*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n",
            "$1\r\nabc",
            &endless_line,
            &many_elements,
        ] {
            assert_eq!(parse_all(text), Err(Malformed), "{text:.40}");
        }
    }

    #[test]
    fn a_reply_may_exceed_the_message_limit_by_one_megabyte() {
        let parse = |count: usize| {
            let text = format!("$100000\r\n{}\r\n", "x".repeat(100_000));
            let reply = format!("*{count}\r\n{}", text.repeat(count));
            Parser::new(1_000_000).take(&mut BytesMut::from(reply.as_bytes()))
        };
        assert!(parse(19).unwrap().is_some());
        assert!(parse(21).is_err());
    }

    #[test]
    fn skips_oversized_strings_without_buffering_them() {
        let mut parser = Parser::new(MAX_STRING_BYTES);
        let mut input = BytesMut::from("$999999999999\r\n");
        for _ in 0..10 {
            input.extend([b'x'; 1000]);
            assert_eq!((parser.take(&mut input), input.len()), (Ok(None), 0));
        }
    }
}
