//! Redis connections, error classification and key formats, shared by the transport, sidecar and
//! drain. The key formats are described in docs/protocol.md.

mod address;
mod connection;
mod error_kind;
pub mod keys;
mod tls;

pub use address::{ConnectionAddr, ConnectionInfo, InvalidUrl, Password, REDIS_PORT, RedisUrl};
pub use connection::{
    ClientError, Connection, Stream, backoff, secure, with_timeout, without_password,
};
pub use error_kind::RedisErrorKind;
pub use tls::{Tls, TlsError, TlsOptions, TlsPem, describe_tls_error};
