//! Reads and checks all settings.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use imqueue_broker::settings::{self, port, yes_or_no};
use imqueue_udp_core::{Announcement, MAX_INTERVAL, Signatures, Transport};
use imqueue_udp_net::{DEFAULT_PORT, KeyFile};

use crate::advertise::Plan;
use crate::cli::Cli;
use crate::command::Command;
use crate::drain::DrainOptions;
use crate::given::{ConfigError, Given};
use crate::redis::{self, Address, Login, Password, Place, Target, Tls, TlsFiles, host_and_port};

const DEFAULT_REDIS: &str = "127.0.0.1:6379";

/// Saving much data, or a slow command, can keep a Redis from answering for seconds.
const DEFAULT_REDIS_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of all commands but `drain`.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) target: Target,
    /// How long the Redis may take to answer.
    pub(crate) redis_timeout: Duration,
    /// Whether to announce a replica, too.
    pub(crate) replicas: bool,
    pub(crate) name: String,
    pub(crate) interval: Duration,
    /// The file with the keys of the fleet.
    pub(crate) key_file: Option<PathBuf>,
    /// Whether services use TLS to connect to the Redis.
    pub(crate) transport: Transport,
    pub(crate) plan: Plan,
    pub(crate) command: Command,
    /// Where to answer probes and Prometheus.
    pub(crate) health: Option<SocketAddr>,
}

impl Settings {
    /// Reads all settings. An empty value counts as not given, since templates produce empty values.
    ///
    /// # Errors
    ///
    /// The first setting that is wrong.
    pub(crate) fn read(cli: &Cli) -> Result<Self, ConfigError> {
        let address = address(cli)?;
        let port = optional(&cli.port, port)?.unwrap_or(DEFAULT_PORT);
        let interval = optional(&cli.interval, settings::interval)?;
        let target = target(cli, &address)?;
        let announced_tls = optional(&cli.announce_tls, yes_or_no)?;
        let transport = match announced_tls.unwrap_or(target.tls.is_some()) {
            true => Transport::Tls,
            false => Transport::Plain,
        };
        let command = Command::read(cli, port)?;
        let plan = plan(cli, &address.place, &command)?;
        check(cli, &plan)?;
        let name = optional(&cli.name, settings::name)?;
        // Only `drain` uses it. But if it is wrong, this should show before `drain` has to run.
        optional(&cli.signatures, signatures)?;
        Ok(Self {
            target,
            redis_timeout: optional(&cli.redis_timeout, seconds)?.unwrap_or(DEFAULT_REDIS_TIMEOUT),
            replicas: optional(&cli.replicas, yes_or_no)?.unwrap_or(false),
            name: name.unwrap_or_else(|| settings::DEFAULT_NAME.to_owned()),
            interval: interval.unwrap_or(settings::DEFAULT_INTERVAL),
            key_file: key_file(cli)?,
            transport,
            plan,
            command,
            health: optional(&cli.health_port, listen_address)?,
        })
    }
}

impl Settings {
    /// Reads the settings of `drain`.
    ///
    /// # Errors
    ///
    /// The first setting that is wrong.
    pub(crate) fn drain(cli: &Cli) -> Result<DrainOptions, ConfigError> {
        let address = address(cli)?;
        let to = optional(&cli.to, host_and_port)?;
        let default_prefixes = || vec!["imq".to_owned(), "imq-job".to_owned()];
        let name = optional(&cli.name, settings::name)?;
        let key_file = key_file(cli)?;
        let signatures = match (optional(&cli.signatures, signatures)?, &key_file) {
            (None, Some(_)) => Signatures::Require,
            (None | Some(Signatures::Off), _) => Signatures::Off,
            (Some(signatures), Some(_)) => signatures,
            (Some(_), None) => {
                return Err(ConfigError::new("--signatures", "it needs --key-file"));
            }
        };
        Ok(DrainOptions {
            signatures,
            key_file,
            source: target(cli, &address)?,
            files: tls_files(cli)?,
            to: to.map(|(host, port)| Place::Host(host, port.unwrap_or(redis::DEFAULT_PORT))),
            timeout: optional(&cli.timeout, seconds)?.unwrap_or(Duration::from_secs(60)),
            prefixes: optional(&cli.prefix, prefixes)?.unwrap_or_else(default_prefixes),
            port: optional(&cli.port, port)?.unwrap_or(DEFAULT_PORT),
            name: name.unwrap_or_else(|| settings::DEFAULT_NAME.to_owned()),
        })
    }
}

/// The value, unless it is missing or empty.
pub(crate) fn value(given: &Option<Given>) -> Option<&Given> {
    given.as_ref().filter(|given| !given.text().is_empty())
}

/// Reads a value, if it was given.
pub(crate) fn optional<T, E: ToString>(
    given: &Option<Given>,
    read: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, ConfigError> {
    value(given).map(|given| given.read(read)).transpose()
}

/// Reads seconds, such as `5` or `0.5`.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let number = text.parse().ok();
    let duration = number.and_then(|number| Duration::try_from_secs_f64(number).ok());
    duration
        .filter(|duration| !duration.is_zero() && *duration <= MAX_INTERVAL)
        .ok_or_else(|| "expected seconds, more than 0 and at most 86400".to_owned())
}

/// The path of the key file, which must have valid keys now.
fn key_file(cli: &Cli) -> Result<Option<PathBuf>, ConfigError> {
    let Some(given) = value(&cli.key_file) else {
        return Ok(None);
    };
    let path = PathBuf::from(given.text());
    let usable = KeyFile::check(&path);
    // The value may be the key itself instead of a path, so the error does not show it.
    usable.map_err(|error| given.secret_error(&error.to_string()))?;
    Ok(Some(path))
}

fn signatures(text: &str) -> Result<Signatures, &'static str> {
    Signatures::parse(text).ok_or("expected off, warn or require")
}

/// Reads the prefixes of queues. An empty one would match no queue.
fn prefixes(text: &str) -> Result<Vec<String>, &'static str> {
    let prefixes = text.split(',').map(|it| it.trim().trim_end_matches(':'));
    let prefixes: Vec<_> = prefixes.map(str::to_owned).collect();
    match prefixes.iter().any(String::is_empty) {
        true => Err("expected prefixes that are not empty, separated by commas"),
        false => Ok(prefixes),
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let port = port(text).map_err(|expected| format!("{expected}, or address:port"))?;
    Ok((Ipv6Addr::UNSPECIFIED, port).into())
}

/// Reads `--redis`. Errors do not show it, since it may contain a password.
pub(crate) fn address(cli: &Cli) -> Result<Address, ConfigError> {
    match value(&cli.redis) {
        None => Ok(DEFAULT_REDIS.parse().expect("the default is an address")),
        Some(given) => {
            let address = given.text().parse::<Address>();
            address.map_err(|error| given.secret_error(&error.to_string()))
        }
    }
}

pub(crate) fn target(cli: &Cli, address: &Address) -> Result<Target, ConfigError> {
    Ok(Target {
        place: address.place.clone(),
        tls: tls(cli, address)?,
        login: login(cli, address)?,
    })
}

fn login(cli: &Cli, address: &Address) -> Result<Login, ConfigError> {
    let text = value(&cli.password).map(|given| given.text().to_owned());
    let text = text.or_else(|| address.password.clone());
    let password = match value(&cli.password_file) {
        None => text.map(Password::Text),
        Some(given) if text.is_some() => {
            let problem = "set only one password: there is another one in --password or --redis";
            return Err(given.error(problem));
        }
        Some(given) => {
            let password = Password::File(given.text().into());
            given.read(|_| password.read())?;
            Some(password)
        }
    };
    let user = value(&cli.user).map(|given| given.text().to_owned());
    let user = user.or_else(|| address.user.clone());
    match value(&cli.user) {
        Some(given) if password.is_none() => {
            Err(given.error("a user needs a password: --password, --password-file or in --redis"))
        }
        _ => Ok(Login { user, password }),
    }
}

fn tls(cli: &Cli, address: &Address) -> Result<Option<Tls>, ConfigError> {
    let wanted = optional(&cli.tls, yes_or_no)?.unwrap_or(address.tls);
    let details = [&cli.tls_ca, &cli.tls_cert, &cli.tls_key, &cli.tls_name];
    if !wanted {
        return match details.into_iter().find_map(value) {
            Some(given) => Err(given.error("it needs --tls, or --redis rediss://...")),
            None => Ok(None),
        };
    }
    let Place::Host(host, _) = &address.place else {
        return Err(ConfigError::new(
            "--tls",
            "there is no TLS on a Unix socket",
        ));
    };
    let files = tls_files(cli)?;
    let name = value(&cli.tls_name).map_or(host.as_str(), Given::text);
    let tls = Tls::new(files, name).map_err(|error| ConfigError::new("TLS", &error.to_string()))?;
    Ok(Some(tls))
}

fn tls_files(cli: &Cli) -> Result<TlsFiles, ConfigError> {
    let client = match (value(&cli.tls_cert), value(&cli.tls_key)) {
        (Some(certificate), Some(key)) => Some((certificate.text().into(), key.text().into())),
        (None, None) => None,
        (Some(given), None) => return Err(given.error("it needs --tls-key")),
        (None, Some(given)) => return Err(given.error("it needs --tls-cert")),
    };
    Ok(TlsFiles {
        ca: value(&cli.tls_ca).map(|given| given.text().into()),
        client,
    })
}

fn plan(cli: &Cli, place: &Place, command: &Command) -> Result<Plan, ConfigError> {
    let (named, named_port) = value(&cli.advertise).map_or(Ok((None, None)), advertised)?;
    let (host, port) = match place {
        Place::Host(host, port) if !place.is_local() => (Some(host.clone()), Some(*port)),
        Place::Host(_, port) => (None, Some(*port)),
        Place::Socket(_) => (None, None),
    };
    let port = named_port.or(port).ok_or_else(|| {
        let problem = "services cannot use a Unix socket: set the TCP port of this Redis, such as \
                       --advertise :6379";
        ConfigError::new("--advertise", problem)
    })?;
    Ok(Plan {
        host: named.or(host),
        port,
        selection: optional(&cli.interfaces, settings::selection)?.unwrap_or_default(),
        broadcast: matches!(command, Command::Broadcast(_)),
    })
}

/// Reads `host`, `host:port` or `:port`. An IPv6 address without a port needs no brackets.
fn advertised(given: &Given) -> Result<(Option<String>, Option<u16>), ConfigError> {
    if let Ok(address) = given.text().parse::<Ipv6Addr>() {
        return Ok((Some(address.to_string()), None));
    }
    if let Some(text) = given.text().strip_prefix(':') {
        return Ok((None, Some(given.read(|_| port(text))?)));
    }
    let (host, port) = given.read(host_and_port)?;
    Ok((Some(host), port))
}

/// Makes an announcement as a test, so that a wrong address is an error now and not later.
fn check(cli: &Cli, plan: &Plan) -> Result<(), ConfigError> {
    let host = plan.host.as_deref().unwrap_or("redis");
    let interval = settings::DEFAULT_INTERVAL;
    let problem = match Announcement::new("name", "id", host, plan.port, interval, None) {
        Ok(_) => return Ok(()),
        Err(error) => error.to_string(),
    };
    Err(value(&cli.advertise).map_or_else(
        || ConfigError::new("--advertise", &problem),
        |given| given.error(&problem),
    ))
}

/// The output of `--print-config`, without secrets.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { target, plan, .. } = self;
        let mut line = |name: &str, value: &dyn fmt::Display| writeln!(f, "{name:<16}{value}");
        let or = |text: Option<String>, default: &str| text.unwrap_or_else(|| default.to_owned());

        line("command", &self.command.name())?;
        line("to", &self.command)?;
        line("redis", &target.place)?;
        line("user", &or(target.login.user.clone(), "default"))?;
        let password = target.login.password.as_ref();
        line(
            "password",
            &or(password.map(|password| format!("{password:?}")), "none"),
        )?;
        line(
            "tls",
            &or(target.tls.as_ref().map(ToString::to_string), "no"),
        )?;
        line("redis-timeout", &format_args!("{:?}", self.redis_timeout))?;
        line("replicas", &yes(self.replicas))?;
        line("name", &self.name)?;
        line("interval", &format_args!("{:?}", self.interval))?;
        let key_file = self
            .key_file
            .as_ref()
            .map(|path| path.display().to_string());
        line("key-file", &or(key_file, "none"))?;
        line("announce-tls", &yes(self.transport == Transport::Tls))?;
        let own = "the address of this host in the network of the services";
        line("advertise", &or(plan.host.clone(), own))?;
        line("advertised port", &plan.port)?;
        let networks = Some(plan.selection.to_string()).filter(|text| !text.is_empty());
        line("interfaces", &or(networks, "all but loopback"))?;
        let health = self.health.map(|address| address.to_string());
        line("health-port", &or(health, "none"))
    }
}

const fn yes(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn an_empty_prefix_is_an_error() {
        let drain = |prefix| {
            let cli = Cli::try_parse_from(["imq-announcer", "drain", "--prefix", prefix]).unwrap();
            let options = Settings::drain(&cli).map_err(|error| error.to_string());
            options.map(|options| options.prefixes)
        };
        for prefix in [",", ":", "imq,"] {
            let error = drain(prefix).unwrap_err();
            assert!(error.starts_with(&format!("--prefix={prefix:?}: expected prefixes")));
        }
        assert_eq!(drain("imq:, mail").unwrap(), ["imq", "mail"]);
    }
}
