//! Where a Redis is, and how to log in.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, fs, io};

use thiserror::Error;

use super::tls::TlsOptions;

pub(crate) const REDIS_PORT: u16 = 6379;

#[derive(Clone)]
pub(crate) struct ConnectionInfo {
    pub(crate) addr: ConnectionAddr,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Password>,
    pub(crate) uses_tls: bool,
    pub(crate) tls: TlsOptions,
}

impl ConnectionInfo {
    /// The same settings for another broker. A heartbeat can switch TLS on, but never off.
    pub(crate) fn for_peer(&self, addr: ConnectionAddr, announces_tls: bool) -> Self {
        Self {
            addr,
            uses_tls: self.uses_tls || announces_tls,
            ..self.clone()
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum ConnectionAddr {
    /// A name or an IP address, IPv6 without brackets.
    Tcp(String, u16),
    Unix(PathBuf),
}

impl ConnectionAddr {
    /// Whether only this host can reach it.
    pub(crate) fn is_local(&self) -> bool {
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

#[derive(Clone)]
pub(crate) enum Password {
    Text(String),
    File(PathBuf),
}

impl Password {
    /// Line breaks at the end of a file do not belong to the password.
    pub(crate) fn read(&self) -> io::Result<String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => match fs::read_to_string(path) {
                Ok(text) => Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
                Err(error) => Err(io::Error::other(format!("{}: {error}", path.display()))),
            },
        }
    }
}

/// The value of `--redis`.
pub(crate) struct RedisUrl {
    pub(crate) addr: ConnectionAddr,
    pub(crate) uses_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

/// It does not show the text, which may contain a password.
#[derive(Debug, Error)]
#[error("expected host:port, redis://user:password@host:port, rediss://... or unix:///path")]
pub(crate) struct InvalidUrl;

impl FromStr for RedisUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let url = match text.split_once("://") {
            // The crate is built without its own TLS.
            Some(("rediss", rest)) => format!("redis://{rest}"),
            Some(_) => text.to_owned(),
            None if text.starts_with('/') => format!("unix://{text}"),
            None => format!("redis://{text}"),
        };
        let info: redis::ConnectionInfo = url.parse().or(Err(InvalidUrl))?;
        Ok(Self {
            addr: match info.addr().clone() {
                redis::ConnectionAddr::Tcp(host, port @ 1..) => ConnectionAddr::Tcp(host, port),
                redis::ConnectionAddr::Unix(path) => ConnectionAddr::Unix(path),
                _ => return Err(InvalidUrl),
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
}
