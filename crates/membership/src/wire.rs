//! Reads and writes datagrams.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::ParseError;

pub(crate) mod host;

/// The longest interval between two heartbeats: one day. A longer interval counts as one day.
///
/// The limit bounds how long a single datagram can keep a silent broker in the fleet.
pub const MAX_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest announcement name in bytes, as long as a DNS name on the wire (RFC 1035, section 2.3.4).
pub(crate) const MAX_NAME: usize = 255;

/// The longest id in bytes; a UUID has 36.
pub(crate) const MAX_ID: usize = 128;

/// Old Redis modules write into a buffer of 256 bytes that ends with a NUL. So these modules truncate a longer
/// datagram to this length.
const TRUNCATED_LEN: usize = 255;

/// The host and port of an endpoint, as a key for maps.
pub(crate) type HostPort = (Arc<str>, u16);

/// One announcement on the wire: UTF-8 text, whose fields are separated by tabs and identified by position. The
/// parser mirrors `UDPWorker.parseMessage` of `@imqueue/core`.
///
/// ```text
/// name  id  up    host:port  interval  [transport]
/// name  id  down  host:port
/// ```
///
/// [`parse`](Self::parse) borrows from the received bytes; [`Display`](fmt::Display) writes the same
/// line. Fields after the sixth are ignored here. The seventh is the signature (docs/protocol.md, "Wire
/// format").
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Datagram<'a> {
    /// The name of the fleet, 1 to 255 bytes.
    pub name: Cow<'a, str>,
    /// The broker's id, 1 to 128 bytes, usually a UUID.
    pub id: Cow<'a, str>,
    /// Whether the broker is there or leaves.
    pub kind: DatagramKind,
    /// The host name or address to connect to. An IPv6 address has no brackets, and is in its canonical form (RFC
    /// 5952), so that all spellings of an address are equal.
    pub host: Cow<'a, str>,
    /// The port to connect to, never 0.
    pub port: u16,
    /// How often the broker announces itself, at most [`MAX_INTERVAL`]. Zero if the datagram has no interval.
    pub interval: Duration,
    /// Whether the port uses TLS, if the announcer says so.
    pub transport: Option<Transport>,
}

impl<'a> Datagram<'a> {
    /// The endpoint that the datagram announces.
    pub(crate) fn address(&self) -> HostPort {
        (Arc::from(&*self.host), self.port)
    }

    /// Parses a datagram. Allocates only to replace undecodable bytes in `name` or `id` by U+FFFD, and for an IPv6
    /// address that is not in its canonical form.
    ///
    /// # Errors
    ///
    /// Names the first field that cannot be read. Other programs may send to the same port, so count these errors
    /// instead of logging each error.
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
            // An old Redis module has truncated the datagram, so the port may be incomplete.
            None if bytes.len() == TRUNCATED_LEN => None,
            None => Some(Duration::ZERO),
        };
        let interval = match kind {
            // A `down` needs no interval, so a bad interval does not reject a `down`.
            DatagramKind::Down => interval.unwrap_or_default(),
            DatagramKind::Up => interval.ok_or(ParseError::Interval)?,
        };
        let transport = fields.next().and_then(text).and_then(Transport::parse);

        Ok(Self {
            name,
            id,
            kind,
            host,
            port,
            interval,
            transport,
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
            // Old listeners read a fifth field of a `down` as an interval.
            return Ok(());
        }
        write!(f, "\t{}", self.interval.as_secs_f64())?;
        match self.transport {
            Some(transport) => write!(f, "\t{}", transport.as_str()),
            None => Ok(()),
        }
    }
}

/// `host:port`, with an IPv6 address in brackets.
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
    /// The broker leaves, and should get no more messages.
    Down,
    /// The broker is there, and will announce itself again after its interval.
    Up,
}

impl DatagramKind {
    /// The word on the wire: `down` or `up`.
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

/// Whether the announced port uses TLS.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Transport {
    /// Redis protocol straight over TCP.
    Plain,
    /// Redis protocol over TLS.
    Tls,
}

impl Transport {
    /// The word on the wire: `plain` or `tls`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Tls => "tls",
        }
    }

    /// Parses `plain` or `tls`. Capital letters and spaces around the word are fine.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Plain, Self::Tls]
            .into_iter()
            .find(|transport| name.trim().eq_ignore_ascii_case(transport.as_str()))
    }
}

/// Whether `text` can be a name or an id. Names and ids appear in logs, so characters that end a line or reverse the
/// direction of text are forbidden.
pub(crate) fn is_label(text: &str, max_len: usize) -> bool {
    let is_forbidden = |char: char| {
        char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    (1..=max_len).contains(&text.len()) && !text.contains(is_forbidden)
}

/// Removes the NULs and line ends that some senders leave at the end of a datagram.
pub(crate) fn trim_end(mut bytes: &[u8]) -> &[u8] {
    while let [rest @ .., b'\0' | b'\n' | b'\r'] = bytes {
        bytes = rest;
    }
    bytes
}

/// Parses a name or an id. `max_len` applies to the bytes as sent. The result can be longer, because an undecodable
/// byte becomes U+FFFD, which has three bytes.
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

/// Accepts digits only. `parse` alone would also accept a plus sign.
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

/// The part of `text` that JavaScript's `parseFloat` would read as a number. `@imqueue/core` reads intervals with
/// that function.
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
