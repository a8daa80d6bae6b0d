//! Writes an event's ID as trailing whitespace, which JSON parsers skip.

/// JSON's four whitespace characters, which serve as base-4 digits.
const DIGITS: [u8; 4] = *b" \t\n\r";

/// Sets an ID apart from padding or blank lines.
const MARK: &str = "\r\t\r";

/// The width of the stream and of the number. At a million events per second, the numbers last for
/// almost nine years.
const FIELD_DIGITS: usize = 24;

const LENGTH: usize = MARK.len() + 2 * FIELD_DIGITS + 1;

// A subscriber only allows this much beyond `maxMessageBytes`.
const _: () = assert!(LENGTH <= crate::packet::MAX_MARKER as usize);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct EventId {
    /// Chosen at random. Only the low 48 bits are written.
    pub(super) stream: u64,
    /// Counts the stream's events from 0.
    pub(super) number: u64,
    /// Whether the event is sent through more than one broker.
    pub(super) has_copies: bool,
}

impl EventId {
    pub(crate) fn append_to(self, payload: &mut String) {
        let digits = |value: u64, count: usize| {
            let digit = move |place| DIGITS[(value >> (2 * place)) as usize % DIGITS.len()];
            (0..count).rev().map(digit).map(char::from)
        };
        payload.reserve_exact(LENGTH);
        payload.push_str(MARK);
        payload.extend(digits(self.stream, FIELD_DIGITS));
        payload.extend(digits(self.number, FIELD_DIGITS));
        payload.extend(digits(self.has_copies.into(), 1));
    }

    /// Splits a payload into the event and its ID. Returns `None` if it has no ID.
    pub(super) fn split(payload: &[u8]) -> Option<(&[u8], Self)> {
        let (event, id) = payload.split_last_chunk::<LENGTH>()?;
        let (stream, rest) = id.strip_prefix(MARK.as_bytes())?.split_at(FIELD_DIGITS);
        let (number, has_copies) = rest.split_at(FIELD_DIGITS);
        let id = Self {
            stream: parse(stream)?,
            number: parse(number)?,
            has_copies: parse(has_copies)? > 0,
        };
        Some((event, id))
    }
}

fn parse(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |value, byte| {
        let digit = DIGITS.iter().position(|digit| digit == byte)?;
        Some(value << 2 | digit as u64)
    })
}
