//! The options that JavaScript passes to a transport, and their conversions to Rust types.

use std::collections::HashMap;
use std::time::Duration;

use imqueue_redis::{Tls, TlsPem};
use imqueue_transport::{
    Auth, BrokerAddress, Credentials, CredentialsQuery, HeartbeatAge, LeaseLimits, RoutingConfig,
    Settings,
};
use napi::Result;
use napi_derive::napi;

use crate::error::invalid;

/// Settings shared by all of a transport's queues.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a private key")]
pub struct TransportOptions {
    /// Identifies this process, as `pid:N:host:NAME`.
    pub owner: String,
    /// The key of one of this process's queues, which goes in each writer's client name.
    pub first_queue: String,
    /// Settings for brokers that use TLS.
    pub tls: Option<TlsOptions>,
    /// The maximum message size. Larger messages aren't read into memory.
    pub max_message_bytes: u32,
    /// How many bytes of memory the process may use.
    pub memory_limit: Option<f64>,
    /// The outbox's size limit. Only set with `atLeastOnce`.
    pub outbox_bytes: Option<i64>,
    /// Overrides for the routing timings, in milliseconds. See index.d.ts.
    pub routing: HashMap<String, f64>,
}

/// TLS settings. Certificates and keys are in PEM format.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a private key")]
pub struct TlsOptions {
    /// The certificate authorities to trust.
    pub ca: String,
    /// The client certificate.
    pub cert: Option<String>,
    /// The client's private key, unencrypted.
    pub key: Option<String>,
    /// Overrides the name that every broker's certificate is verified against.
    pub servername: Option<String>,
    /// Whether to verify broker certificates.
    pub reject_unauthorized: bool,
    /// Whether TLS 1.2 may be used.
    pub allows_tls12: bool,
    /// Whether TLS 1.3 may be used.
    pub allows_tls13: bool,
}

/// Options for reading a queue. Times are in milliseconds.
#[napi(object, object_to_js = false)]
#[derive(Debug)]
pub struct ReadOptions {
    /// The `sender` that this queue passes to `send`.
    pub sender: u32,
    /// The key prefix.
    pub prefix: String,
    /// The lease TTL. If omitted, messages aren't leased.
    pub lease_ttl: Option<f64>,
    /// The maximum number of concurrent handlers.
    pub concurrency: Option<u32>,
    /// Core's `readBatchSize`, which is 1 if it isn't set.
    pub read_batch_size: u32,
    /// How long a handler can run before it times out and loses its concurrency slot.
    pub handler_timeout: f64,
    /// Whether a leased message is retried if its handler exceeds `handlerTimeout`.
    pub retries_after_timeout: bool,
    /// Whether the queue has jobs that are retried if their handlers fail.
    pub retries_failed_jobs: bool,
    /// The minimum wait before each retry of a job whose handler failed.
    pub retry_delays: Vec<f64>,
    /// Whether each read also fetches the queue's length.
    pub watches_length: bool,
    /// The pattern of keys to clean up. Only set with `cleanup`.
    pub cleanup_filter: Option<String>,
    /// How often to sweep for abandoned leases and keys.
    pub sweep_interval: f64,
    /// Whether a sweep may list clients to find out if a stock lease's owner is gone.
    pub lists_clients: bool,
    /// Whether a sweep looks up the owner's alive key instead, if it has one.
    pub checks_alive_keys: bool,
}

/// Where a broker listens, and how to connect to it.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a password")]
pub struct BrokerOptions {
    /// A hostname or IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The name to verify the broker's certificate against.
    pub server_name: String,
    /// Whether to connect with TLS.
    pub uses_tls: bool,
    /// Fixed credentials, if any.
    pub credentials: Option<CredentialsOptions>,
    /// Whether connections without fixed credentials request them through `onCredentialsWanted`.
    pub uses_credentials_provider: bool,
}

/// A username and a password or token.
#[napi(object, object_to_js = false)]
#[expect(missing_debug_implementations, reason = "it has a password")]
pub struct CredentialsOptions {
    /// The ACL user. Omit it for the default user.
    pub username: Option<String>,
    /// The password or token.
    pub password: Option<String>,
    /// How much longer the token is valid, in milliseconds.
    pub lifetime: Option<f64>,
}

impl TransportOptions {
    pub(super) fn into_settings(self) -> Result<Settings> {
        let mut routing = RoutingConfig {
            outbox_bytes: self.outbox_bytes.map(|bytes| bytes as usize),
            is_write_timeout_set: self.routing.contains_key("writeTimeout"),
            ..RoutingConfig::for_memory_limit(
                self.memory_limit.map_or(usize::MAX, |bytes| bytes as usize),
            )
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
        let auth = match self.credentials {
            Some(credentials) => Auth::Fixed(credentials.into()),
            None if self.uses_credentials_provider => Auth::Provided(CredentialsQuery {
                host: self.host.clone(),
                port: self.port,
                server_name: self.server_name.clone(),
            }),
            None => Auth::None,
        };
        BrokerAddress {
            host: self.host,
            port: self.port,
            server_name: self.server_name,
            uses_tls: self.uses_tls,
            auth,
            heartbeat_age,
        }
    }
}

impl From<CredentialsOptions> for Credentials {
    fn from(options: CredentialsOptions) -> Self {
        Self {
            user: options.username,
            password: options.password.unwrap_or_default(),
            lifetime: options.lifetime.map(duration),
        }
    }
}

pub(super) fn duration(ms: f64) -> Duration {
    Duration::from_millis(ms.ceil() as u64)
}
