//! Validates flag combinations and turns them into sidecar or drain options.

use std::fmt::Display;
use std::net::Ipv6Addr;

use imqueue_heartbeat::RESPONSE_TIMEOUT;
use imqueue_heartbeat::settings::{DEFAULT_INTERVAL, port};
use imqueue_kubernetes::{ApiServer, PodsOptions};
use imqueue_membership::{Announcement, FleetConfig, Scheme, Signatures};
use imqueue_redis::{ConnectionAddr, ConnectionInfo, Password, RedisUrl, TlsOptions};
use imqueue_udp::{Destination, KeyFile, ListenerOptions};
use thiserror::Error;

use crate::address::{destination, host_and_port};
use crate::cli::{Command, DrainArgs, FleetArgs, PodArgs, RedisArgs, SidecarArgs};
use crate::drain::{Discovery, DrainOptions};
use crate::sidecar::{Advertiser, Audience, SidecarOptions};
use crate::{broker_list, list};

pub(crate) enum Settings {
    Sidecar(Box<SidecarOptions>),
    Drain(Box<DrainOptions>),
}

/// An invalid setting.
#[derive(Debug, Error)]
#[error("{setting}: {problem}")]
pub(crate) struct ConfigError {
    setting: &'static str,
    problem: String,
}

fn invalid(setting: &'static str, problem: impl Display) -> ConfigError {
    let problem = problem.to_string();
    ConfigError { setting, problem }
}

impl TryFrom<Command> for Settings {
    type Error = ConfigError;

    fn try_from(command: Command) -> Result<Self, ConfigError> {
        let (audience, args) = match command {
            Command::Drain(args) => return Ok(Self::Drain(drain(args)?.into())),
            Command::Broadcast(sidecar) => (Audience::Broadcast, sidecar),
            Command::Kubernetes { pods, sidecar } => {
                (Audience::Kubernetes(pod_options(pods)?.into()), sidecar)
            }
            Command::Unicast { to, sidecar } => (
                Audience::Unicast(destinations(&to, sidecar.fleet.port)?),
                sidecar,
            ),
        };
        Ok(Self::Sidecar(sidecar(args, audience)?.into()))
    }
}

fn sidecar(args: SidecarArgs, audience: Audience) -> Result<SidecarOptions, ConfigError> {
    // Only the drain uses `--signatures`, but validating it here catches mistakes before a drain is
    // needed.
    signatures(&args.fleet)?;
    let redis = connection_info(args.redis, None)?;
    let (host, port) = advertised(args.advertise.as_deref(), &redis.addr)?;
    Ok(SidecarOptions {
        advertiser: Advertiser {
            host,
            port,
            selection: args.interfaces.unwrap_or_default(),
            broadcast: matches!(audience, Audience::Broadcast),
        },
        scheme: match args.announce_tls.unwrap_or(redis.uses_tls) {
            true => Scheme::Tls,
            false => Scheme::Plain,
        },
        audience,
        redis,
        redis_timeout: args.redis_timeout.unwrap_or(RESPONSE_TIMEOUT),
        replicas: args.replicas.unwrap_or_default(),
        name: args.fleet.name,
        port: args.fleet.port,
        interval: args.fleet.interval,
        key_file: args.fleet.key_file,
        health: args.health_port,
    })
}

fn drain(args: DrainArgs) -> Result<DrainOptions, ConfigError> {
    let discovery = match args.to {
        Some(to) => Discovery::List(
            broker_list::parse(&to)
                .map_err(|error| invalid("--to (IMQ_ANNOUNCER_DRAIN_TO)", error))?,
        ),
        None => Discovery::Heartbeats(ListenerOptions {
            port: args.fleet.port,
            fleet: FleetConfig {
                names: vec![args.fleet.name.as_str().into()],
                signatures: signatures(&args.fleet)?,
                ..FleetConfig::default()
            },
            key_file: args.fleet.key_file,
            ..ListenerOptions::default()
        }),
    };
    let tls_target = match &discovery {
        Discovery::List(entries) => entries.iter().find(|entry| entry.uses_tls),
        Discovery::Heartbeats(_) => None,
    };
    Ok(DrainOptions {
        source: connection_info(args.redis, tls_target.map(|entry| &*entry.host))?,
        discovery,
        interval: args.fleet.interval,
        timeout: args.timeout,
        prefixes: args.prefix,
        dry_run: args.dry_run,
        stopping: args.stopping,
    })
}

fn signatures(fleet: &FleetArgs) -> Result<Signatures, ConfigError> {
    match (&fleet.key_file, fleet.signatures) {
        (Some(path), mode) => {
            KeyFile::check(path)
                .map_err(|error| invalid("--key-file (IMQ_FLEET_KEY_FILE)", error))?;
            Ok(mode.unwrap_or(Signatures::Require))
        }
        (None, None) => match misspelled_variable() {
            Some(name) => Err(invalid(
                "IMQ_FLEET_KEY_FILE",
                format!("it is not set, but the unknown variable {name} is"),
            )),
            None => Ok(Signatures::NoKeys),
        },
        (None, Some(Signatures::Off)) => Ok(Signatures::Off),
        (None, Some(_)) => Err(invalid(
            "--signatures (IMQ_FLEET_SIGNATURES)",
            "requires --key-file",
        )),
    }
}

/// Looks for a variable that was probably meant to enable signatures. Ignoring the typo would leave
/// the drain trusting unsigned brokers.
fn misspelled_variable() -> Option<String> {
    std::env::vars_os()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, _)| name.into_string().ok())
        .find(|name| name.starts_with("IMQ_FLEET_KEY") || name.starts_with("IMQ_FLEET_SIGN"))
}

/// Builds the connection settings for `--redis`. `tls_target` is the host of a `rediss://` entry in
/// `drain --to`, which uses the TLS flags even if `--redis` doesn't.
fn connection_info(
    args: RedisArgs,
    tls_target: Option<&str>,
) -> Result<ConnectionInfo, ConfigError> {
    let url = args.redis.parse::<RedisUrl>();
    let url = url.map_err(|error| invalid("--redis (IMQ_ANNOUNCER_REDIS)", error))?;
    let password = args
        .password
        .filter(|password| !password.is_empty())
        .or(url.password);
    let password = match (password, args.password_file) {
        (Some(_), Some(_)) => {
            return Err(invalid(
                "--password-file",
                "a password is already set in --password or --redis",
            ));
        }
        (None, Some(path)) => {
            Some(Password::from_file(path).map_err(|error| invalid("--password-file", error))?)
        }
        (text, None) => text.map(Password::Text),
    };
    let user = args.user.or(url.user);
    if user.is_some() && password.is_none() {
        return Err(invalid("--user", "a user needs a password"));
    }
    let tls = TlsOptions {
        ca: args.tls_ca,
        client: args.tls_cert.zip(args.tls_key),
        name: args.tls_name,
    };
    let uses_tls = args.tls.unwrap_or(url.uses_tls);
    let tls_host = match &url.addr {
        ConnectionAddr::Tcp(host, _) if uses_tls => Some(host.as_str()),
        _ => tls_target,
    };
    match (tls_host, &url.addr) {
        (Some(host), _) => {
            let connector = tls.load().and_then(|tls| tls.connector(host));
            connector.map_err(|error| invalid("TLS", error))?;
        }
        (None, ConnectionAddr::Tcp(..)) if tls != TlsOptions::default() => {
            return Err(invalid(
                "--tls-ca, --tls-cert, --tls-name",
                "these flags require --tls or rediss://",
            ));
        }
        // A Unix socket doesn't use TLS, but the flags still apply to heartbeats and drain targets.
        _ => {}
    }
    Ok(ConnectionInfo {
        addr: url.addr,
        user,
        password,
        uses_tls,
        tls,
    })
}

/// Returns the host and port to advertise. If the host is `None`, a local address is chosen later.
fn advertised(
    text: Option<&str>,
    redis: &ConnectionAddr,
) -> Result<(Option<String>, u16), ConfigError> {
    const FLAG: &str = "--advertise (IMQ_ANNOUNCER_ADVERTISE)";
    let (redis_host, redis_port) = match redis {
        ConnectionAddr::Tcp(host, port) => ((!redis.is_local()).then(|| host.clone()), *port),
        ConnectionAddr::Unix(_) => (None, 0),
    };
    let (host, port) = match text {
        None => (redis_host, redis_port),
        Some(text) if text.parse::<Ipv6Addr>().is_ok() => (Some(text.to_owned()), redis_port),
        Some(text) => match text.strip_prefix(':') {
            Some(number) => (
                redis_host,
                port(number).map_err(|error| invalid(FLAG, error))?,
            ),
            None => {
                let (host, port) =
                    host_and_port(text, redis_port).map_err(|error| invalid(FLAG, error))?;
                (Some(host), port)
            }
        },
    };
    if port == 0 {
        return Err(invalid(
            FLAG,
            "services cannot use a Unix socket: set the TCP port, such as --advertise :6379",
        ));
    }
    if let Some(host) = &host {
        Announcement::new("name", "id", host, port, DEFAULT_INTERVAL, None)
            .map_err(|error| invalid(FLAG, error))?;
    }
    Ok((host, port))
}

fn pod_options(args: PodArgs) -> Result<PodsOptions, ConfigError> {
    let options = PodsOptions {
        namespace: args.namespace,
        selector: args.selector,
        refresh: args.pods_refresh,
        timeout: args.pods_timeout,
        max_age: Some(args.pods_max_age).filter(|age| !age.is_zero()),
        server: args.api_server.map(|url| ApiServer {
            url,
            ca_file: args.api_ca,
            token_file: args.api_token_file,
        }),
    };
    options
        .check()
        .map_err(|error| invalid("--api-server", error))?;
    Ok(options)
}

/// Parses the value of `unicast --to`.
fn destinations(text: &str, port: u16) -> Result<Vec<Destination>, ConfigError> {
    let parse = |host: &str| destination(host, port).map_err(|error| error.to_string());
    let destinations = list::parse(text, parse).map_err(|error| invalid("--to", error))?;
    if destinations.is_empty() {
        return Err(invalid("--to", "expected a comma-separated list of hosts"));
    }
    Ok(destinations)
}
