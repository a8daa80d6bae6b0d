//! JavaScript bindings for the listener.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use imqueue_membership::{Change, FleetConfig, Scheme, Server, Signatures};
use imqueue_transport::HeartbeatAge;
use imqueue_udp as udp;
use napi::Result;
use napi::bindgen_prelude::{FnArgs, Function};
use napi_derive::napi;

use crate::environment::{Environment, Owned};
use crate::error::{failed, invalid, unknown};
use crate::stats;

/// `(kind, id, name, host, port, heartbeat interval in ms, transport, detail)`. The detail is the
/// previous ID for an `update`, or the reason for a `remove`: `unauthenticated`, `lapsed`,
/// `leaving` or `replaced`.
type ChangeArgs<'a> = (
    &'a str,
    &'a str,
    &'a str,
    &'a str,
    u16,
    f64,
    Option<&'a str>,
    Option<&'a str>,
);

/// `(level, code, message)`.
type LogArgs<'a> = (&'a str, &'a str, &'a str);

/// `(id, name, host, port, transport, last heartbeat in Unix milliseconds, source)`.
type ServerArgs<'a> = (
    &'a str,
    &'a str,
    &'a str,
    u16,
    Option<&'a str>,
    f64,
    &'a str,
);

/// The servers that have been reported to JavaScript, by host and port.
type KnownServers = BTreeMap<(Arc<str>, u16), Arc<Server>>;

/// Options for a [`Listener`], already validated by `lib/options.js`. See `index.d.ts` for details.
#[napi(object, object_to_js = false, use_nullable = true)]
#[derive(Debug)]
pub struct ListenerOptions {
    /// The UDP port.
    pub port: u16,
    /// The broadcast address of the network to listen on.
    pub address: String,
    /// Whether to relay unicasts to other processes on this host.
    pub relay: bool,
    /// Whether to leave unicasts to other processes on this host.
    pub passive: bool,
    /// How late a heartbeat can be, in milliseconds. If null, brokers never time out.
    pub correction: Option<f64>,
    /// The maximum fleet size.
    pub max_brokers: u32,
    /// The fleet names to accept, or empty to accept any name.
    pub names: Vec<String>,
    /// The path to the key file.
    pub key_file: Option<String>,
    /// `off`, `warn` or `require`.
    pub signatures: String,
    /// Whether `signatures` is only `off` because there are no keys.
    pub is_unsigned_by_default: bool,
}

/// Tracks the fleet until `close` is called.
#[napi]
pub struct Listener {
    native: Rc<Owned<udp::Listener>>,
    pending: RefCell<VecDeque<Change>>,
    known: Arc<Mutex<KnownServers>>,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").finish_non_exhaustive()
    }
}

#[napi]
impl Listener {
    /// Starts listening.
    #[napi(constructor, catch_unwind)]
    pub fn new(environment: &Environment, options: ListenerOptions) -> Result<Self> {
        let from_ms = |ms| Duration::from_secs_f64(ms / 1000.0);
        let signatures = match Signatures::parse(&options.signatures) {
            Some(Signatures::Off) if options.is_unsigned_by_default => Signatures::NoKeys,
            Some(signatures) => signatures,
            None => {
                return Err(unknown(
                    "signatures",
                    &options.signatures,
                    "off, warn or require",
                ));
            }
        };
        let options = udp::ListenerOptions {
            port: options.port,
            address: options.address.parse().map_err(invalid)?,
            relay: options.relay,
            passive: options.passive,
            key_file: options.key_file.map(Into::into),
            fleet: FleetConfig {
                alive_check: options.correction.map(from_ms),
                max_brokers: options.max_brokers as usize,
                names: options.names.into_iter().map(Into::into).collect(),
                signatures,
            },
        };
        let native = udp::Listener::start(options, environment.waker()).map_err(failed)?;
        Ok(Self {
            native: environment.own(native),
            pending: RefCell::default(),
            known: Arc::default(),
        })
    }

    /// Passes any pending log records and the next change to the callbacks. Returns whether there
    /// may be more changes.
    #[napi(
        catch_unwind,
        ts_args_type = "onChange: (kind: 'add' | 'remove' | 'update', id: string, name: string, host: string, \
                port: number, timeout: number, transport: string | null, detail: string | null) => void, \
            onLog: (level: 'info' | 'warn' | 'error', code: import('./lib/util/codes.js').LogCode, message: string) => void"
    )]
    pub fn take_notifications(
        &self,
        on_change: Function<'_, FnArgs<ChangeArgs<'_>>, ()>,
        on_log: Function<'_, FnArgs<LogArgs<'_>>, ()>,
    ) -> Result<bool> {
        // Changes that arrive while we're working through a batch won't wake JavaScript again, so
        // ask for one more call after the batch is done.
        let rest_of_batch = !self.pending.borrow().is_empty();
        if !rest_of_batch {
            let batch = self.native.with(udp::Listener::take).unwrap_or_default();
            self.pending.borrow_mut().extend(batch.changes);
            for record in batch.log_records {
                let message = record.to_string();
                let level = record.level().as_str();
                let code = record.code().as_str();
                on_log.call((level, code, &*message).into())?;
            }
        }
        let next = self.pending.borrow_mut().pop_front();
        if let Some(change) = next {
            self.remember(&change);
            if let Some(arguments) = arguments(&change) {
                on_change.call(arguments.into())?;
            }
        }
        Ok(rest_of_batch || !self.pending.borrow().is_empty())
    }

    /// Calls `each` for every server that's been reported to JavaScript.
    #[napi(
        catch_unwind,
        ts_args_type = "each: (id: string, name: string, host: string, port: number, \
            transport: string | null, lastHeard: number, source: string) => void"
    )]
    pub fn servers(&self, each: Function<'_, FnArgs<ServerArgs<'_>>, ()>) -> Result<()> {
        let known: Vec<_> = lock(&self.known).values().cloned().collect();
        for server in known {
            let source = if udp::is_relayed(server.source()) {
                "relay".to_owned()
            } else {
                server.source().to_string()
            };
            each.call(
                (
                    &*server.id,
                    &*server.name,
                    &*server.host,
                    server.port,
                    server.scheme.map(Scheme::as_str),
                    to_unix_ms(server.last_heard()),
                    &*source,
                )
                    .into(),
            )?;
        }
        Ok(())
    }

    /// Calls `each` for every counter. Grouped counters are named `group.name`.
    #[napi(
        catch_unwind,
        ts_args_type = "each: (name: string, value: number) => void"
    )]
    pub fn stats(&self, each: Function<'_, FnArgs<(&str, f64)>, ()>) -> Result<()> {
        let stats = self.native.with(udp::Listener::stats).unwrap_or_default();
        // JavaScript numbers are exact up to 2^53, which is plenty.
        stats::for_each(&stats, |name, value| each.call((name, value as f64).into()))
    }

    /// Returns the source address of the last malformed datagram.
    #[napi(catch_unwind)]
    pub fn rejected_from(&self) -> Option<String> {
        let source = self
            .native
            .with(|listener| listener.stats().rejected_from)
            .flatten()?;
        Some(source.to_string())
    }

    /// Returns the most likely reason why no broker is announced, or null if there's nothing to say.
    #[napi(catch_unwind)]
    pub fn why_no_brokers(&self, has_list: bool) -> Option<&'static str> {
        self.native
            .with(|listener| listener.why_no_brokers(has_list))
            .flatten()
    }

    /// Returns the IP address that the socket is bound to, or null if it isn't bound.
    #[napi(catch_unwind)]
    pub fn address(&self) -> Option<String> {
        self.native
            .with(udp::Listener::local_addr)
            .flatten()
            .map(|address| address.ip().to_string())
    }

    /// Stops listening and discards any pending changes.
    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.native.close();
        self.pending.borrow_mut().clear();
        lock(&self.known).clear();
    }
}

impl Listener {
    /// Returns a callback that lets the transport thread check how old a server's last heartbeat
    /// is.
    pub(crate) fn heartbeat_age(&self, host: &str, port: u16) -> HeartbeatAge {
        let known = Arc::clone(&self.known);
        let address = (Arc::from(host), port);
        HeartbeatAge(Arc::new(move || {
            Some(lock(&known).get(&address)?.last_heard().elapsed())
        }))
    }

    fn remember(&self, change: &Change) {
        let mut known = lock(&self.known);
        match change {
            Change::Added(server) | Change::Renewed(server) | Change::Updated { server, .. } => {
                known.insert((Arc::clone(&server.host), server.port), Arc::clone(server));
            }
            Change::Removed(server, _) => {
                known.remove(&(Arc::clone(&server.host), server.port));
            }
        }
    }
}

fn lock(known: &Mutex<KnownServers>) -> MutexGuard<'_, KnownServers> {
    known.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Builds the arguments for `on_change`, or returns `None` if JavaScript doesn't need this change.
fn arguments(change: &Change) -> Option<ChangeArgs<'_>> {
    let (kind, server, detail) = match change {
        Change::Added(server) => ("add", server, None),
        Change::Removed(server, reason) => ("remove", server, Some(reason.as_str())),
        Change::Renewed(_) => return None,
        Change::Updated { server, previous } => ("update", server, Some(&*previous.id)),
    };
    Some((
        kind,
        &*server.id,
        &*server.name,
        &*server.host,
        server.port,
        server.interval.as_secs_f64() * 1000.0,
        server.scheme.map(Scheme::as_str),
        detail,
    ))
}

/// Converts to Unix milliseconds, rounding down so that the result is never ahead of `Date.now()`.
#[expect(clippy::disallowed_methods, reason = "only used for display")]
fn to_unix_ms(instant: Instant) -> f64 {
    let now = SystemTime::now();
    let then = now
        .checked_sub(instant.elapsed())
        .unwrap_or(SystemTime::UNIX_EPOCH);
    let since_epoch = then
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since_epoch.as_millis() as f64
}
