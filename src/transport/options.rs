//! The objects that JavaScript passes to a transport, and what they become in Rust.

use std::collections::HashMap;
use std::time::Duration;

use imqueue_redis::{Tls, TlsPem};
use imqueue_transport::{
    BrokerAddress, Config, Credentials, CredentialsQuery, HeartbeatAge, LeaseLimits, Login,
    Settings,
};
use napi::Result;
use napi_derive::napi;

use crate::error::invalid;

/// What all queues of a transport share.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a private key")]
pub struct TransportOptions {
    /// This process, as `pid:N:host:NAME`.
    pub owner: String,
    /// The key of a queue of this process. The writer connections carry that key in their client name.
    pub first_queue: String,
    /// The settings for the brokers that use TLS.
    pub tls: Option<TlsOptions>,
    /// The limit for one message, in bytes. A larger message is not read into memory.
    pub max_message_bytes: u32,
    /// The limit of the outbox, in bytes. It is set only with `atLeastOnce`.
    pub outbox_bytes: Option<i64>,
    /// The timings that differ from their defaults, in ms. index.d.ts explains them.
    pub routing: HashMap<String, f64>,
}

/// The TLS settings. Certificates and keys are in PEM format.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a private key")]
pub struct TlsOptions {
    /// The authorities to trust.
    pub ca: String,
    /// The certificate of this client.
    pub cert: Option<String>,
    /// The private key of this client, without encryption.
    pub key: Option<String>,
    /// The name in the certificates of all brokers.
    pub servername: Option<String>,
    /// Whether the certificates of brokers are checked.
    pub reject_unauthorized: bool,
    /// Whether TLS 1.2 may be used.
    pub allows_tls12: bool,
    /// Whether TLS 1.3 may be used.
    pub allows_tls13: bool,
}

/// How a queue is read. Times are in ms.
#[napi(object, object_to_js = false)]
#[derive(Debug)]
pub struct ReadOptions {
    /// The `sender` that this queue passes to `send`.
    pub sender: u32,
    /// The prefix of all keys.
    pub prefix: String,
    /// The TTL of a lease. Without it, messages are not leased.
    pub lease_ttl: Option<f64>,
    /// The most handlers that run at once.
    pub concurrency: Option<u32>,
    /// After this time, a handler loses its slot and its lease.
    pub handler_timeout: f64,
    /// Whether a leased message runs again if its handler exceeds `handlerTimeout`.
    pub retries_after_timeout: bool,
    /// Whether each read also asks for the length of the queue.
    pub watches_length: bool,
    /// The pattern of the keys to clean up. It is set only with `cleanup`.
    pub cleanup_filter: Option<String>,
    /// The time between two searches for abandoned leases and keys.
    pub sweep_interval: f64,
}

/// Where a broker listens, and how to connect to it.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a password")]
pub struct BrokerOptions {
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The name that the broker's certificate must have.
    pub server_name: String,
    /// Whether each connection has to use TLS.
    pub uses_tls: bool,
    /// A fixed login.
    pub login: Option<LoginOptions>,
    /// Whether each connection asks by `onCredentialsWanted`, if there is no fixed login.
    pub asks_for_login: bool,
}

/// A user and a password or token.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a password")]
pub struct LoginOptions {
    /// The ACL user. Without one: the default user.
    pub username: Option<String>,
    /// The password or token.
    pub password: Option<String>,
    /// For how many ms a token is still valid.
    pub lifetime: Option<f64>,
}

impl TransportOptions {
    pub(super) fn into_settings(self) -> Result<Settings> {
        let mut routing = Config {
            outbox_bytes: self.outbox_bytes.map(|bytes| bytes as usize),
            ..Config::default()
        };
        for (name, ms) in self.routing {
            let unknown = || invalid(format!("{name} is not a routing timing option"));
            *routing.timing(&name).ok_or_else(unknown)? = duration(ms);
        }
        Ok(Settings {
            routing,
            lease_limits: LeaseLimits::default(),
            owner: self.owner,
            first_queue: self.first_queue,
            max_message_bytes: self.max_message_bytes as usize,
            tls: self.tls.map(TlsOptions::load),
        })
    }
}

impl TlsOptions {
    pub(super) fn load(self) -> std::result::Result<Tls, String> {
        let pem = TlsPem {
            ca: self.ca,
            client: (self.cert.is_some() || self.key.is_some())
                .then(|| (self.cert.unwrap_or_default(), self.key.unwrap_or_default())),
            name: self.servername,
            verifies: self.reject_unauthorized,
            allows_tls12: self.allows_tls12,
            allows_tls13: self.allows_tls13,
        };
        pem.load().map_err(|error| error.to_string())
    }
}

impl BrokerOptions {
    pub(super) fn into_address(self, heartbeat_age: Option<HeartbeatAge>) -> BrokerAddress {
        let login = match self.login {
            Some(login) => Login::Fixed(login.into()),
            None if self.asks_for_login => Login::Provided(CredentialsQuery {
                host: self.host.clone(),
                port: self.port,
                server_name: self.server_name.clone(),
            }),
            None => Login::None,
        };
        BrokerAddress {
            host: self.host,
            port: self.port,
            server_name: self.server_name,
            uses_tls: self.uses_tls,
            login,
            heartbeat_age,
        }
    }
}

impl From<LoginOptions> for Credentials {
    fn from(login: LoginOptions) -> Self {
        Self {
            user: login.username,
            password: login.password.unwrap_or_default(),
            lifetime: login.lifetime.map(duration),
        }
    }
}

pub(super) fn duration(ms: f64) -> Duration {
    Duration::from_millis(ms.ceil() as u64)
}
