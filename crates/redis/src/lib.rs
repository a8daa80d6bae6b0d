//! Redis connections, error classification and key formats, shared by the transport, sidecar and
//! drain. The key formats are described in docs/protocol.md.

mod address;
mod auth_error;
mod connection;
mod error_kind;
pub mod keys;
mod tls;

pub use address::{ConnectionAddr, ConnectionInfo, InvalidUrl, Password, REDIS_PORT, RedisUrl};
pub use auth_error::describe_auth_error;
pub use connection::{ClientError, Connection, Stream, backoff, secure, with_timeout};
pub use error_kind::RedisErrorKind;
pub use tls::{Tls, TlsError, TlsOptions, TlsPem, describe_tls_error};
