//! The replies of Redis, in RESP2.
//!
//! The connections of the `redis` crate hide how far a request has got, and its parser for streams is not
//! public. So that crate only encodes our commands.

use bytes::{Bytes, BytesMut};

/// Redis' own default limit for a string.
pub(crate) const MAX_BULK_BYTES: usize = 512 * 1024 * 1024;
const MAX_LINE_BYTES: usize = 4096;
const MAX_ARRAY_LEN: usize = 1_000_000;
/// The reply to SCAN has two levels.
const MAX_DEPTH: u8 = 2;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Reply {
    Nil,
    Integer(i64),
    /// A simple string or a bulk string.
    Text(Bytes),
    Error(String),
    Array(Vec<Self>),
}

/// The bytes are not from a Redis.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Malformed;

enum Unparsed {
    Incomplete,
    Malformed,
}

impl Reply {
    /// Takes the first reply out of the buffer, if it is complete.
    pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Self>, Malformed> {
        // The first pass only finds the end, so that the second can share the bytes.
        let mut end = 0;
        match parse(input, &mut end, MAX_DEPTH, &|_| Bytes::new()) {
            Err(Unparsed::Incomplete) => return Ok(None),
            Err(Unparsed::Malformed) => return Err(Malformed),
            Ok(_) => {}
        }
        let frame = input.split_to(end).freeze();
        let reply = parse(&frame, &mut 0, MAX_DEPTH, &|text| frame.slice_ref(text));
        reply.map(Some).or(Err(Malformed))
    }

    pub(crate) fn error(&self) -> Option<&str> {
        if let Self::Error(error) = self {
            Some(error)
        } else {
            None
        }
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.error().is_some_and(|it| it.starts_with("OOM"))
    }

    /// A field in the reply to INFO.
    pub(crate) fn info_field(&self, name: &str) -> Option<&str> {
        let mut lines = self.text()?.lines();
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
        if let Self::Text(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// `None` also if it is not UTF-8.
    pub(crate) fn text(&self) -> Option<&str> {
        str::from_utf8(self.bytes()?).ok()
    }

    /// Empty if it is no array.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self {
            items
        } else {
            &[]
        }
    }
}

fn parse(
    input: &[u8],
    at: &mut usize,
    depth: u8,
    share: &impl Fn(&[u8]) -> Bytes,
) -> Result<Reply, Unparsed> {
    let (&kind, rest) = input[*at..].split_first().ok_or(Unparsed::Incomplete)?;
    if !b"+-:$*".contains(&kind) {
        return Err(Unparsed::Malformed);
    }
    let line = match rest
        .windows(2)
        .take(MAX_LINE_BYTES)
        .position(|it| it == b"\r\n")
    {
        Some(length) => &rest[..length],
        None if rest.len() > MAX_LINE_BYTES => return Err(Unparsed::Malformed),
        None => return Err(Unparsed::Incomplete),
    };
    *at += line.len() + 3;
    let number = || {
        str::from_utf8(line)
            .ok()
            .and_then(|it| it.parse::<i64>().ok())
            .ok_or(Unparsed::Malformed)
    };
    match kind {
        b'+' => Ok(Reply::Text(share(line))),
        b'-' => Ok(Reply::Error(String::from_utf8_lossy(line).into_owned())),
        b':' => number().map(Reply::Integer),
        _ => match usize::try_from(number()?) {
            Err(_) => Ok(Reply::Nil),
            Ok(length) if kind == b'$' && length <= MAX_BULK_BYTES => {
                let bulk = input
                    .get(*at..*at + length + 2)
                    .ok_or(Unparsed::Incomplete)?;
                *at += bulk.len();
                Ok(Reply::Text(share(
                    bulk.strip_suffix(b"\r\n").ok_or(Unparsed::Malformed)?,
                )))
            }
            Ok(length) if kind == b'*' && length <= MAX_ARRAY_LEN && depth > 0 => {
                let items = (0..length).map(|_| parse(input, at, depth - 1, share));
                items.collect::<Result<_, _>>().map(Reply::Array)
            }
            Ok(_) => Err(Unparsed::Malformed),
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_reply_is_the_same_however_it_is_cut(text: Vec<u8>, cut in 0..400_usize) {
            let head = format!("*4\r\n:-7\r\n$-1\r\n*1\r\n-ERR no\r\n${}\r\n", text.len());
            let all = [head.as_bytes(), &text, b"\r\n"].concat();
            let (first, rest) = all.split_at(cut % all.len());
            let mut input = BytesMut::from(first);
            prop_assert_eq!(Reply::take(&mut input), Ok(None));

            input.extend([rest, b"+OK"].concat());
            let error = Reply::Array(vec![Reply::Error("ERR no".into())]);
            let items = vec![Reply::Integer(-7), Reply::Nil, error, Reply::Text(text.into())];
            prop_assert_eq!(Reply::take(&mut input), Ok(Some(Reply::Array(items))));
            prop_assert_eq!(&input[..], b"+OK");
        }

        #[test]
        fn any_bytes_are_a_reply_or_stay_in_the_buffer(text in "([-+:$*]{1,2}[0-9]{0,2}(\r\n)?)*") {
            let mut input = BytesMut::from(text.as_bytes());
            let is_reply = matches!(Reply::take(&mut input), Ok(Some(_)));
            prop_assert_eq!(input.len() < text.len(), is_reply);
        }
    }

    #[test]
    fn refuses_what_no_redis_sends() {
        let endless = "+".repeat(5000);
        for text in [
            "HTTP",
            "*99999999999\r\n",
            "$999999999\r\n",
            "*1\r\n*1\r\n*1\r\n",
            "$1\r\nabc",
            &endless,
        ] {
            assert_eq!(Reply::take(&mut text.into()), Err(Malformed), "{text}");
        }
    }
}
