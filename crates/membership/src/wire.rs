//! Parses and formats announcement datagrams.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::ParseError;

pub(crate) mod host;

/// The maximum heartbeat interval, one day. Longer intervals are clamped to this.
///
/// It limits how long a single datagram can keep a silent broker in the fleet.
pub const MAX_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum fleet name length in bytes, matching the DNS limit (RFC 1035, section 2.3.4).
pub(crate) const MAX_NAME: usize = 255;

/// The maximum ID length in bytes. A UUID needs 36.
pub(crate) const MAX_ID: usize = 128;

/// Older Redis modules truncate datagrams to this length, because they use a 256-byte buffer with a
/// NUL terminator.
const TRUNCATED_LEN: usize = 255;

/// An endpoint's host and port, used as a map key.
pub(crate) type HostPort = (Arc<str>, u16);

/// An announcement on the wire, made up of tab-separated UTF-8 fields. The parser mirrors core's
/// `UDPWorker.parseMessage`.
///
/// ```text
/// name  id  up    host:port  interval  [transport]
/// name  id  down  host:port
/// ```
///
/// [`parse`](Self::parse) borrows from the received bytes, and [`Display`](fmt::Display) produces
/// the same format. Anything after the sixth field is ignored here, including the signature. See
/// "Wire format" in `docs/protocol.md`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Datagram<'a> {
    /// The fleet name, 1 to 255 bytes long.
    pub name: Cow<'a, str>,
    /// The broker's ID, 1 to 128 bytes long and usually a UUID.
    pub id: Cow<'a, str>,
    /// Whether the broker is available or leaving.
    pub kind: DatagramKind,
    /// The hostname or address to connect to. IPv6 addresses are unbracketed and normalized (RFC
    /// 5952), so different spellings compare equal.
    pub host: Cow<'a, str>,
    /// The port to connect to, never 0.
    pub port: u16,
    /// The time between heartbeats, capped at [`MAX_INTERVAL`]. Zero if the field is missing.
    pub interval: Duration,
    /// Whether the port uses TLS, from the optional `transport` field.
    pub scheme: Option<Scheme>,
}

impl<'a> Datagram<'a> {
    pub(crate) fn address(&self) -> HostPort {
        (Arc::from(&*self.host), self.port)
    }

    /// Parses a datagram. This only allocates to normalize an IPv6 address, or to replace invalid
    /// UTF-8 in `name` or `id` with U+FFFD.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid field. Other programs may be sending to the same
    /// port, so count these errors rather than logging each one.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, ParseError> {
        let bytes = trim_end(bytes);
        let mut fields = bytes.split(|&byte| byte == b'\t');
        let mut required = || fields.next().ok_or(ParseError::Fields);
        let (name, id, kind, address) = (required()?, required()?, required()?, required()?);

        let name = parse_label(name, MAX_NAME).ok_or(ParseError::Name)?;
        let id = parse_label(id, MAX_ID).ok_or(ParseError::Id)?;
        let kind = DatagramKind::parse(kind).ok_or(ParseError::Kind)?;
        let (host, port) = parse_address(address).ok_or(ParseError::Address)?;
        let interval = match fields.next() {
            Some(field) => parse_interval(field),
            // An older Redis module truncated this datagram, so the port may be incomplete.
            None if bytes.len() == TRUNCATED_LEN => None,
            None => Some(Duration::ZERO),
        };
        let interval = match kind {
            // A `down` doesn't need an interval, so tolerate a bad one.
            DatagramKind::Down => interval.unwrap_or_default(),
            DatagramKind::Up => interval.ok_or(ParseError::Interval)?,
        };
        let scheme = fields.next().and_then(text).and_then(Scheme::parse);

        Ok(Self {
            name,
            id,
            kind,
            host,
            port,
            interval,
            scheme,
        })
    }
}

impl fmt::Display for Datagram<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            id,
            host,
            port,
            ..
        } = self;
        let (kind, address) = (self.kind.as_str(), join_host_port(host, *port));
        write!(f, "{name}\t{id}\t{kind}\t{address}")?;
        if self.kind == DatagramKind::Down {
            // Older listeners would read a fifth field as the interval.
            return Ok(());
        }
        write!(f, "\t{}", self.interval.as_secs_f64())?;
        match self.scheme {
            Some(scheme) => write!(f, "\t{}", scheme.as_str()),
            None => Ok(()),
        }
    }
}

/// Formats `host:port`, adding brackets around an IPv6 address.
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// What a datagram announces.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum DatagramKind {
    /// The broker is leaving and shouldn't be sent any more messages.
    Down,
    /// The broker is available, and will send another heartbeat after its interval.
    Up,
}

impl DatagramKind {
    /// Returns the wire value, `down` or `up`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Up => "up",
        }
    }

    fn parse(field: &[u8]) -> Option<Self> {
        [Self::Down, Self::Up]
            .into_iter()
            .find(|kind| field.eq_ignore_ascii_case(kind.as_str().as_bytes()))
    }
}

/// Whether the announced port uses TLS. The wire format calls this field `transport`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Scheme {
    /// Unencrypted TCP.
    Plain,
    /// TLS over TCP.
    Tls,
}

impl Scheme {
    /// Returns the wire value, `plain` or `tls`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Tls => "tls",
        }
    }

    /// Parses `plain` or `tls`, ignoring case and surrounding whitespace.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Plain, Self::Tls]
            .into_iter()
            .find(|scheme| name.trim().eq_ignore_ascii_case(scheme.as_str()))
    }
}

/// Whether `text` is a valid name or ID. Both appear in logs, so they can't contain control
/// characters, line separators or bidirectional overrides.
pub(crate) fn is_label(text: &str, max_len: usize) -> bool {
    let is_forbidden = |char: char| {
        char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    (1..=max_len).contains(&text.len()) && !text.contains(is_forbidden)
}

/// Strips the trailing NULs and line endings that some senders add.
pub fn trim_end(mut bytes: &[u8]) -> &[u8] {
    while let [rest @ .., b'\0' | b'\n' | b'\r'] = bytes {
        bytes = rest;
    }
    bytes
}

/// Parses a name or ID. `max_len` applies to the raw bytes, so the result can be longer if invalid
/// UTF-8 is replaced with the three-byte U+FFFD.
fn parse_label(field: &[u8], max_len: usize) -> Option<Cow<'_, str>> {
    if field.len() > max_len {
        return None;
    }
    let label = String::from_utf8_lossy(field);
    is_label(&label, usize::MAX).then_some(label)
}

fn parse_address(field: &[u8]) -> Option<(Cow<'_, str>, u16)> {
    let (host, port) = text(field)?.rsplit_once(':')?;
    let (host, port) = (host.trim(), port.trim());
    let host = match host.strip_prefix('[') {
        Some(rest) => host::parse_ipv6(rest.strip_suffix(']')?),
        None => host::is_name(host).then_some(Cow::Borrowed(host)),
    }?;
    Some((host, parse_port(port)?))
}

/// Only accepts digits, unlike `str::parse`, which also allows a leading plus sign.
fn parse_port(port: &str) -> Option<u16> {
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    port.parse().ok().filter(|&port| port != 0)
}

fn parse_interval(field: &[u8]) -> Option<Duration> {
    let text = field.utf8_chunks().next()?.valid();
    let seconds: f64 = leading_number(text.trim_start()).parse().ok()?;
    if !seconds.is_finite() || seconds < 0.0 {
        return None;
    }
    Some(Duration::from_secs_f64(
        seconds.min(MAX_INTERVAL.as_secs_f64()),
    ))
}

/// Returns the prefix that JavaScript's `parseFloat` would read, since that's how core parses
/// intervals.
fn leading_number(text: &str) -> &str {
    let mut rest = skip_digits(skip_sign(text));
    rest = rest.strip_prefix('.').map_or(rest, skip_digits);
    if let Some(exponent) = rest.strip_prefix(['e', 'E']).map(skip_sign)
        && exponent.starts_with(|char: char| char.is_ascii_digit())
    {
        rest = skip_digits(exponent);
    }
    &text[..text.len() - rest.len()]
}

fn skip_sign(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn skip_digits(text: &str) -> &str {
    text.trim_start_matches(|char: char| char.is_ascii_digit())
}

fn text(field: &[u8]) -> Option<&str> {
    str::from_utf8(field).ok()
}

#[cfg(test)]
mod tests;
