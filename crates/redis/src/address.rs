//! A Redis server's address and credentials.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, fs, io};

use imqueue_common::{secret_ambiguity, secret_lines};
use thiserror::Error;

use crate::tls::TlsOptions;

/// Redis's default port.
pub const REDIS_PORT: u16 = 6379;

/// Everything needed to open a [`Connection`](crate::Connection).
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The server's address.
    pub addr: ConnectionAddr,
    /// The ACL user, or `None` for the default user.
    pub user: Option<String>,
    /// If `None`, the connection skips `AUTH`.
    pub password: Option<Password>,
    /// Whether to connect with TLS.
    pub uses_tls: bool,
    /// Certificate settings, used if `uses_tls` is set.
    pub tls: TlsOptions,
}

impl ConnectionInfo {
    /// Copies these settings for another broker. Its heartbeat can enable TLS, but never disable
    /// it.
    pub fn for_peer(&self, addr: ConnectionAddr, announces_tls: bool) -> Self {
        Self {
            addr,
            uses_tls: self.uses_tls || announces_tls,
            ..self.clone()
        }
    }
}

/// A Redis server's address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ConnectionAddr {
    /// A host and port. The host is a name or an IP address, without brackets for IPv6.
    Tcp(String, u16),
    /// A Unix socket.
    Unix(PathBuf),
}

impl ConnectionAddr {
    /// Whether the address is only reachable from this host.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Unix(_) => true,
            Self::Tcp(host, _) => match host.parse::<IpAddr>() {
                Ok(address) => address.is_loopback() || address.is_unspecified(),
                Err(_) => host == "localhost" || host.ends_with(".localhost"),
            },
        }
    }
}

impl fmt::Display for ConnectionAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// A Redis password.
#[derive(Clone)]
pub enum Password {
    /// The password itself.
    Text(String),
    /// A file that's reread for each connection.
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Password {
    /// Checks a password file. One that can only be read once, such as a pipe, becomes its text.
    pub fn from_file(path: PathBuf) -> io::Result<Self> {
        let is_regular = path.is_file();
        let file = Self::File(path);
        match file.read()? {
            _ if is_regular => Ok(file),
            text if text.is_empty() => Err(io::Error::other("the password file: it is empty")),
            text => Ok(Self::Text(text)),
        }
    }

    /// Returns the password. Errors leave out a file's path, which could be a misplaced password.
    pub fn read(&self) -> io::Result<String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => fs::read(path)
                .and_then(|bytes| only_line(&bytes).map_err(io::Error::other))
                .map_err(|error| io::Error::other(format!("the password file: {error}"))),
        }
    }
}

/// Returns the one line of a password file. It has no comments, since a password can start with `#`.
fn only_line(bytes: &[u8]) -> Result<String, String> {
    let lines = secret_lines(bytes).into_iter().zip(1..);
    let mut lines = lines.filter(|(line, _)| !line.is_empty());
    let (password, number) = lines.next().unwrap_or_default();
    if let Some(cause) = secret_ambiguity(&password) {
        return Err(format!(
            "line {number} {cause}. If the password is right, pass it in a variable instead"
        ));
    }
    match lines.next() {
        Some((_, other)) => Err(format!(
            "lines {number} and {other} both have text. It must only hold the password, with no comments"
        )),
        None => Ok(password),
    }
}

/// The value of `--redis`, or a URL in `drain --to`.
#[expect(missing_debug_implementations, reason = "contains a password")]
pub struct RedisUrl {
    /// The server's address.
    pub addr: ConnectionAddr,
    /// Whether the scheme is `rediss`.
    pub uses_tls: bool,
    /// The ACL user.
    pub user: Option<String>,
    /// The percent-decoded password.
    pub password: Option<String>,
}

/// Why a [`RedisUrl`] couldn't be parsed. Errors never quote the input, which may contain a
/// password.
#[derive(Debug, Eq, Error, PartialEq)]
pub enum InvalidUrl {
    /// The input doesn't match any supported format.
    #[error("expected host:port, redis://user:password@host:port, rediss://... or unix:///path")]
    Malformed,
    /// The URL selects a database other than 0, where no service would look.
    #[error(
        "only database 0 is used. To keep applications apart, give each one its own \"prefix\" \
         option"
    )]
    Database,
    /// The URL has a query or fragment. Other clients read settings from there, which we'd silently
    /// ignore.
    #[error("a URL must have no query or fragment. In a password, write ? as %3F and # as %23")]
    Query,
}

impl FromStr for RedisUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let url = match text.split_once("://") {
            // We build the `redis` crate without TLS support, so it would reject `rediss`.
            Some(("rediss", rest)) => format!("redis://{rest}"),
            Some(_) => text.to_owned(),
            None if text.starts_with('/') => format!("unix://{text}"),
            None => format!("redis://{text}"),
        };
        // Unix socket URLs pass their credentials in the query.
        if url.contains(['?', '#']) && !url.contains("unix:///") {
            return Err(InvalidUrl::Query);
        }
        let info: redis::ConnectionInfo = url.parse().or(Err(InvalidUrl::Malformed))?;
        if info.redis_settings().db() != 0 {
            return Err(InvalidUrl::Database);
        }
        Ok(Self {
            addr: match info.addr().clone() {
                redis::ConnectionAddr::Tcp(host, port @ 1..) => ConnectionAddr::Tcp(host, port),
                redis::ConnectionAddr::Unix(path) => ConnectionAddr::Unix(path),
                _ => return Err(InvalidUrl::Malformed),
            },
            uses_tls: text.starts_with("rediss://"),
            user: info.redis_settings().username().map(Into::into),
            password: info.redis_settings().password().map(Into::into),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_and_detects_local_ones() {
        for (text, addr, is_local) in [
            ("redis", "redis:6379", false),
            ("[::1]:7", "[::1]:7", true),
            ("rediss://a:p%40ss@10.0.0.1:6390/0", "10.0.0.1:6390", false),
            ("redis://localhost", "localhost:6379", true),
            ("/run/redis.sock", "/run/redis.sock", true),
        ] {
            let url: RedisUrl = text.parse().unwrap();
            assert_eq!(
                (&*url.addr.to_string(), url.addr.is_local()),
                (addr, is_local)
            );
        }
        for text in [
            "",
            "a b",
            "http://redis",
            "redis:0",
            "redis:65536",
            "fd00::1",
        ] {
            assert!(text.parse::<RedisUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn reads_a_password_however_its_file_was_saved() {
        for text in ["#p w\"", "\u{feff}#p w\" \r\n", "\n #p w\"\r\r"] {
            assert_eq!(only_line(text.as_bytes()).unwrap(), "#p w\"");
        }
        assert_eq!(only_line(b"\xff\xfep\0w\0\r\0\n\0").unwrap(), "pw");
        for (text, cause) in [
            ("\"hunter2\" \r\n", "line 1 has quotes"),
            ("\nhunter2 # old", "line 2 has a comment"),
            ("# Redis\nhunter2", "line 1 has a comment"),
            ("Redis\nhunter2", "lines 1 and 2"),
            ("h\0u\0n\0", "line 1 is not text"),
        ] {
            let error = only_line(text.as_bytes()).unwrap_err();
            assert!(error.contains(cause) && !error.contains("hun"), "{error}");
        }
    }

    #[test]
    fn rejects_urls_with_a_database_query_or_fragment() {
        for (text, error) in [
            ("redis://host/3", InvalidUrl::Database),
            ("host:1/3", InvalidUrl::Database),
            ("unix:///run/redis.sock?db=3", InvalidUrl::Database),
            ("rediss://host?ssl_cert_reqs=none", InvalidUrl::Query),
            ("rediss://host/#insecure", InvalidUrl::Query),
        ] {
            assert_eq!(text.parse::<RedisUrl>().err(), Some(error), "{text}");
        }
    }
}
