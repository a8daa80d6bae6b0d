//! A Redis server's address and credentials.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, fs, io};

use thiserror::Error;

use crate::tls::TlsOptions;

/// The default port of Redis.
pub const REDIS_PORT: u16 = 6379;

/// All that is needed to open a [`Connection`](crate::Connection).
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// Where the Redis listens.
    pub addr: ConnectionAddr,
    /// The ACL user. `None`: the default user.
    pub user: Option<String>,
    /// Without a password, the connection does not log in.
    pub password: Option<Password>,
    /// Whether `tls` applies.
    pub uses_tls: bool,
    /// The certificates for TLS.
    pub tls: TlsOptions,
}

impl ConnectionInfo {
    /// The same settings for another broker. A heartbeat can switch TLS on, but never off.
    pub fn for_peer(&self, addr: ConnectionAddr, announces_tls: bool) -> Self {
        Self {
            addr,
            uses_tls: self.uses_tls || announces_tls,
            ..self.clone()
        }
    }
}

/// Where a Redis listens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ConnectionAddr {
    /// The host and the port. The host is a name or an IP address, IPv6 without brackets.
    Tcp(String, u16),
    /// A Unix socket.
    Unix(PathBuf),
}

impl ConnectionAddr {
    /// Whether only this host can reach the address.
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

/// The password of a Redis.
#[derive(Clone)]
pub enum Password {
    /// The password itself.
    Text(String),
    /// A file that is read for each login.
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Password {
    /// Returns the password. Line breaks at the end of a file are removed.
    pub fn read(&self) -> io::Result<String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => match fs::read_to_string(path) {
                Ok(text) => Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
                // The path could be a misplaced password.
                Err(error) => Err(io::Error::other(format!("the password file: {error}"))),
            },
        }
    }
}

/// The value of `--redis`, or a URL in `drain --to`.
#[expect(missing_debug_implementations, reason = "it has a password")]
pub struct RedisUrl {
    /// Where the Redis listens.
    pub addr: ConnectionAddr,
    /// Whether the scheme is `rediss`.
    pub uses_tls: bool,
    /// The ACL user.
    pub user: Option<String>,
    /// The password, with its percent-encoding decoded.
    pub password: Option<String>,
}

/// Why a text is not a valid [`RedisUrl`]. No error shows the text, which may contain a password.
#[derive(Debug, Eq, Error, PartialEq)]
pub enum InvalidUrl {
    /// The text has none of the known forms.
    #[error("expected host:port, redis://user:password@host:port, rediss://... or unix:///path")]
    Form,
    /// The URL selects a database other than 0, where no service would look.
    #[error(
        "only database 0 is used. To keep applications apart, give each one its own \"prefix\" \
         option"
    )]
    Database,
    /// The URL has a query or a fragment. Other clients read settings from there, and we would ignore those settings.
    #[error("a URL must have no query or fragment. In a password, write ? as %3F and # as %23")]
    Query,
}

impl FromStr for RedisUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let url = match text.split_once("://") {
            // The `redis` crate is built without its own TLS, so that crate would reject the scheme `rediss`.
            Some(("rediss", rest)) => format!("redis://{rest}"),
            Some(_) => text.to_owned(),
            None if text.starts_with('/') => format!("unix://{text}"),
            None => format!("redis://{text}"),
        };
        // A Unix socket has its user and its password in the query.
        if url.contains(['?', '#']) && !url.contains("unix:///") {
            return Err(InvalidUrl::Query);
        }
        let info: redis::ConnectionInfo = url.parse().or(Err(InvalidUrl::Form))?;
        if info.redis_settings().db() != 0 {
            return Err(InvalidUrl::Database);
        }
        Ok(Self {
            addr: match info.addr().clone() {
                redis::ConnectionAddr::Tcp(host, port @ 1..) => ConnectionAddr::Tcp(host, port),
                redis::ConnectionAddr::Unix(path) => ConnectionAddr::Unix(path),
                _ => return Err(InvalidUrl::Form),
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
    fn parses_addresses_and_knows_which_are_local() {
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
    fn refuses_what_it_would_ignore() {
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
