//! A minimal Redis client: connections, credentials, replies and DNS.

pub(crate) mod connection;
pub(crate) mod credentials;
mod pending_auth;
pub(crate) mod reply_errors;
pub(crate) mod resolver;
pub(crate) mod resp;
