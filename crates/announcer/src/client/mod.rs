//! Connections to a Redis. The `redis` crate speaks the protocol, on a stream that is opened here.

mod connection;
mod info;
mod tls;

pub(crate) use connection::{ClientError, Connection, backoff, with_timeout};
pub(crate) use info::{ConnectionAddr, ConnectionInfo, Password, REDIS_PORT, RedisUrl};
pub(crate) use tls::TlsOptions;
