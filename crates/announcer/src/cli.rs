//! Command-line flags and environment variables.

use std::env;
use std::ffi::OsString;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use imqueue_heartbeat::Selection;
use imqueue_heartbeat::settings::{DEFAULT_NAME, interval, name, port, selection, yes_or_no};
use imqueue_membership::{MAX_INTERVAL, Signatures};
use imqueue_udp::DEFAULT_PORT;

use crate::log::LogFormat;

/// A sidecar for a Redis broker in an @imqueue fleet.
///
/// The sidecar monitors Redis and sends the UDP heartbeats that services use to discover it.
/// Run `imq-announcer COMMAND --help` for a command's flags. IMQ_ANNOUNCER_COMMAND sets the default
/// command.
#[derive(Parser)]
#[command(name = "imq-announcer", version, after_help = EXAMPLES, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,

    /// Check all settings, print them and exit
    #[arg(long, global = true, help_heading = "Output")]
    pub(crate) print_config: bool,

    /// Log format (logs go to standard error)
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_LOG_FORMAT",
        global = true,
        help_heading = "Output",
        default_value = "text",
        value_name = "FORMAT"
    )]
    pub(crate) log_format: LogFormat,

    /// Minimum log level
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_LOG_LEVEL",
        global = true,
        help_heading = "Output",
        default_value = "info",
        value_name = "info|warn|error"
    )]
    pub(crate) log_level: tracing::Level,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Announce Redis on all of this host's networks, such as a LAN or a Docker bridge
    Broadcast(SidecarArgs),

    /// Announce Redis to every pod in a Kubernetes namespace
    ///
    /// The service account needs `list` on pods, and ideally `watch` too.
    Kubernetes {
        #[command(flatten)]
        pods: PodArgs,
        #[command(flatten)]
        sidecar: SidecarArgs,
    },

    /// Announce Redis to a list of hosts
    Unicast {
        /// Comma-separated host or host:port entries. A headless Service expands to all its pods
        #[arg(long, env = "IMQ_ANNOUNCER_TO", value_name = "HOSTS")]
        to: String,
        #[command(flatten)]
        sidecar: SidecarArgs,
    },

    /// Move all messages to the other brokers so that Redis can be stopped
    ///
    /// Exits with 0 if Redis is empty and no more messages are arriving, 1 if something is left
    /// (see the log), or 2 if a setting is invalid.
    Drain(DrainArgs),
}

#[derive(Args)]
pub(crate) struct SidecarArgs {
    /// Address that services use to reach Redis: host, host:port or :port [default: --redis or, if
    /// that is loopback or a socket, this host's address on the services' network]
    #[arg(long, env = "IMQ_ANNOUNCER_ADVERTISE", value_name = "ADDRESS")]
    pub(crate) advertise: Option<String>,

    /// Comma-separated local networks to use, such as 192.168. or 172.16.0.0/12
    /// [default: all but loopback]
    #[arg(long, env = "SELECTED_INTERFACES", value_parser = selection, value_name = "NETWORKS")]
    pub(crate) interfaces: Option<Selection>,

    /// Whether services use TLS to connect to Redis [default: same as the sidecar]
    #[arg(long, env = "REDIS_BROADCAST_TLS", value_parser = yes_or_no, value_name = "yes|no")]
    pub(crate) announce_tls: Option<bool>,

    /// Pause heartbeats if Redis does not respond for this long [default: 5]
    #[arg(long, env = "IMQ_ANNOUNCER_REDIS_TIMEOUT", value_parser = seconds, value_name = "SECONDS")]
    pub(crate) redis_timeout: Option<Duration>,

    /// Announce Redis even if it is a replica, which rejects writes
    #[arg(long, env = "REDIS_BROADCAST_REPLICAS", value_parser = yes_or_no, num_args = 0..=1, default_missing_value = "yes", require_equals = true, value_name = "yes|no")]
    pub(crate) replicas: Option<bool>,

    /// TCP port, or address:port, for /healthz (liveness), /readyz (Redis is announced) and
    /// /metrics
    #[arg(long, env = "IMQ_ANNOUNCER_HEALTH_PORT", value_parser = listen_address, value_name = "PORT")]
    pub(crate) health_port: Option<SocketAddr>,

    #[command(flatten)]
    pub(crate) redis: RedisArgs,
    #[command(flatten)]
    pub(crate) fleet: FleetArgs,
}

#[derive(Args)]
pub(crate) struct DrainArgs {
    /// Print the plan without changing anything. Exits with 1 if something would be left
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Assume that Redis will stop regardless, as it does after a preStop hook. Wait until
    /// --timeout for brokers with room, use their headroom as a last resort, and keep announcing
    /// `down` after a failure
    #[arg(long, env = "IMQ_ANNOUNCER_STOPPING", value_parser = yes_or_no)]
    pub(crate) stopping: bool,

    /// Comma-separated brokers to move the messages to: host:port, dns+name:port for all
    /// addresses of a name, or redis:// and rediss:// (TLS) with credentials for that broker
    /// alone [default: all announced brokers]
    #[arg(long, env = "IMQ_ANNOUNCER_DRAIN_TO", value_name = "BROKERS")]
    pub(crate) to: Option<String>,

    /// Give up after this long. In Kubernetes, keep it below terminationGracePeriodSeconds
    #[arg(long, env = "IMQ_ANNOUNCER_TIMEOUT", value_parser = seconds, default_value = "60", value_name = "SECONDS")]
    pub(crate) timeout: Duration,

    /// Treat every list with one of these prefixes as a queue. Queues with other prefixes are
    /// detected by their content
    #[arg(long, env = "IMQ_ANNOUNCER_PREFIX", value_parser = prefix, value_delimiter = ',', default_value = "imq,imq-job", value_name = "PREFIXES")]
    pub(crate) prefix: Vec<String>,

    #[command(flatten)]
    pub(crate) redis: RedisArgs,
    #[command(flatten)]
    pub(crate) fleet: FleetArgs,
}

// Values that may contain secrets are parsed later, because clap would echo them in its errors.
#[derive(Args)]
#[command(next_help_heading = "Redis")]
pub(crate) struct RedisArgs {
    /// host:port, redis://, rediss:// (TLS) or unix:///path. A URL can include credentials
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_REDIS",
        default_value = "127.0.0.1:6379",
        value_name = "ADDRESS"
    )]
    pub(crate) redis: String,

    /// ACL user. It needs ~* +@read +@write +@transaction +ping +info +eval +client
    #[arg(long, env = "IMQ_ANNOUNCER_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,

    /// Password. Flags are visible to other users on this host, so prefer the variable or a file
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_PASSWORD",
        allow_hyphen_values = true,
        // Otherwise, a UTF-16 file's byte order mark gets an error that doesn't name the password.
        value_parser = OsStringValueParser::new().map(|text| text.to_string_lossy().into_owned()),
        value_name = "TEXT"
    )]
    pub(crate) password: Option<String>,

    /// File containing the password, reread for each connection unless it's a pipe
    #[arg(long, env = "IMQ_ANNOUNCER_PASSWORD_FILE", value_name = "PATH")]
    pub(crate) password_file: Option<PathBuf>,

    /// Use TLS, like rediss://
    #[arg(long, env = "IMQ_ANNOUNCER_TLS", value_parser = yes_or_no, num_args = 0..=1, default_missing_value = "yes", require_equals = true, value_name = "yes|no")]
    pub(crate) tls: Option<bool>,

    /// Certificate authorities to trust, PEM [default: the system trust store]
    #[arg(long, env = "IMQ_ANNOUNCER_TLS_CA", value_name = "PATH")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Client certificate with its chain, PEM
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_TLS_CERT",
        requires = "tls_key",
        value_name = "PATH"
    )]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key of the client certificate, PEM
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_TLS_KEY",
        requires = "tls_cert",
        value_name = "PATH"
    )]
    pub(crate) tls_key: Option<PathBuf>,

    /// Name to expect in every broker's certificate [default: the broker's host]
    #[arg(long, env = "IMQ_ANNOUNCER_TLS_NAME", value_name = "NAME")]
    pub(crate) tls_name: Option<String>,
}

#[derive(Args)]
#[command(next_help_heading = "Fleet")]
pub(crate) struct FleetArgs {
    /// Name of the fleet, which services can filter by
    #[arg(long, env = "REDIS_BROADCAST_NAME", value_parser = name, default_value = DEFAULT_NAME)]
    pub(crate) name: String,

    /// UDP port for heartbeats
    #[arg(long, env = "REDIS_BROADCAST_PORT", value_parser = port, default_value_t = DEFAULT_PORT)]
    pub(crate) port: u16,

    /// Time between heartbeats
    #[arg(long, env = "REDIS_BROADCAST_INTERVAL", value_parser = interval, default_value = "1", value_name = "SECONDS")]
    pub(crate) interval: Duration,

    /// File of keys, one per line. The first is used for signing. Changes apply without a restart
    #[arg(long, env = "IMQ_FLEET_KEY_FILE", value_name = "PATH")]
    pub(crate) key_file: Option<PathBuf>,

    /// Whether drain targets must sign their heartbeats. `off` trusts everyone [default: require
    /// with --key-file, or else only trust the local segment and private networks]
    #[arg(long, env = "IMQ_FLEET_SIGNATURES", value_parser = signatures, value_name = "off|warn|require")]
    pub(crate) signatures: Option<Signatures>,
}

#[derive(Args)]
pub(crate) struct PodArgs {
    /// Namespace to find pods in [default: this pod's namespace]
    #[arg(long, env = "DEPLOYMENT_ENV", value_parser = namespace, value_name = "NAME")]
    pub(crate) namespace: Option<String>,

    /// Label selector for the pods [default: all]
    #[arg(long, env = "IMQ_ANNOUNCER_SELECTOR", value_name = "LABELS")]
    pub(crate) selector: Option<String>,

    /// How often to list pods if `watch` is not allowed
    #[arg(long, env = "REDIS_BROADCAST_PODS_REFRESH", value_parser = seconds, default_value = "5", value_name = "SECONDS")]
    pub(crate) pods_refresh: Duration,

    /// Timeout for API requests
    #[arg(long, env = "REDIS_BROADCAST_PODS_TIMEOUT", value_parser = seconds, default_value = "5", value_name = "SECONDS")]
    pub(crate) pods_timeout: Duration,

    /// How long to keep the last known pods while the API is down. 0 means forever
    #[arg(long, env = "REDIS_BROADCAST_PODS_MAX_AGE", value_parser = seconds_or_zero, default_value = "0", value_name = "SECONDS")]
    pub(crate) pods_max_age: Duration,

    /// API server URL [default: the in-cluster address]
    #[arg(long, env = "IMQ_ANNOUNCER_API_SERVER", value_name = "URL")]
    pub(crate) api_server: Option<String>,

    /// Certificate authority for --api-server
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_API_CA",
        requires = "api_server",
        value_name = "PATH"
    )]
    pub(crate) api_ca: Option<PathBuf>,

    /// File containing the token for --api-server
    #[arg(
        long,
        env = "IMQ_ANNOUNCER_API_TOKEN_FILE",
        requires = "api_server",
        value_name = "PATH"
    )]
    pub(crate) api_token_file: Option<PathBuf>,
}

const EXAMPLES: &str = "\
Examples:
  imq-announcer broadcast
  imq-announcer kubernetes --health-port 63001
  imq-announcer unicast --to workers.default.svc --redis rediss://cache.example.com:6379
  imq-announcer drain --dry-run

Stopping the sidecar does not take a running Redis out of the fleet. To do that, drain it.";

impl Cli {
    /// Parses flags and environment variables, exiting on error. Also returns the `--print-config`
    /// output.
    pub(crate) fn read() -> (Self, String) {
        let mut args: Vec<_> = env::args_os().collect();
        let mut parser = Self::command()
            .mut_args(prepare_variable)
            .mut_subcommands(|command| command.mut_args(prepare_variable));
        let default = env::var_os("IMQ_ANNOUNCER_COMMAND").filter(|command| !command.is_empty());
        // Flags can come before the command, as they do in a container's entrypoint.
        let is_command = |arg: &OsString| parser.find_subcommand(arg).is_some();
        let position = (1..args.len())
            .find(|index| is_command(&args[*index]) && !takes_value(&parser, &args[index - 1]));
        let wants_help = args.get(1).is_some_and(|arg| {
            ["help", "-h", "--help", "-V", "--version"]
                .iter()
                .any(|flag| arg == flag)
        });
        if !wants_help && let Some(command) = position.map(|index| args.remove(index)).or(default) {
            args.insert(1, command);
        }
        let parsed = parser.try_get_matches_from_mut(args).and_then(|matches| {
            Ok((
                Self::from_arg_matches(&matches)?,
                config_summary(&parser, &matches).unwrap_or_default(),
            ))
        });
        parsed.unwrap_or_else(|error| hide_values(blame_variable(error, &parser)).exit())
    }
}

fn takes_value(parser: &clap::Command, flag: &OsString) -> bool {
    let arg = flag
        .to_str()
        .and_then(|flag| find_flag(parser, flag.strip_prefix("--")?));
    arg.is_some_and(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set())
}

fn find_flag<'a>(parser: &'a clap::Command, long: &str) -> Option<&'a Arg> {
    let mut args = parser
        .get_subcommands()
        .flat_map(clap::Command::get_arguments);
    args.find(|arg| arg.get_long() == Some(long))
}

/// Treats an empty variable as unset, since deployment templates often leave them blank. Also keeps
/// values out of `--help`, since any of them could be a misplaced secret.
fn prepare_variable(arg: Arg) -> Arg {
    let arg = arg.hide_env_values(true);
    match arg.get_env().and_then(env::var_os) {
        Some(value) if value.is_empty() => arg.env(None),
        _ => arg,
    }
}

/// If the invalid value came from an environment variable, names it in the error instead of the
/// flag.
fn blame_variable(mut error: clap::Error, parser: &clap::Command) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (flag, value) = (
        text(ContextKind::InvalidArg),
        text(ContextKind::InvalidValue),
    );
    let long = flag.trim_start_matches('-').split([' ', '[']).next();
    if let Some(variable) = long.and_then(|long| find_flag(parser, long)?.get_env())
        && env::var(variable).is_ok_and(|variable_value| variable_value == value)
    {
        error.insert(
            ContextKind::InvalidArg,
            ContextValue::String(variable.display().to_string()),
        );
    }
    error
}

/// Stops clap from echoing user input, which could be a misplaced secret. Flag names are kept.
fn hide_values(mut error: clap::Error) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let is_flag = |text: &str| {
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        kind == ContextKind::InvalidArg && text.strip_prefix("--").is_some_and(is_name)
    };
    // An empty string is how clap recognizes a missing value, which gets its own error message.
    if let Some(ContextValue::String(text)) = error.get(kind)
        && !text.is_empty()
        && !is_flag(text)
    {
        let placeholder = match env::args_os().position(|arg| arg == **text) {
            Some(position) => format!("<argument {position}>"),
            None => "<hidden>".to_owned(),
        };
        error.insert(kind, ContextValue::String(placeholder));
    }
    error
}

/// Masks the credentials in a valid URL or address.
fn mask_credentials(entry: &str) -> String {
    match entry.split_once("://").zip(entry.rsplit_once('@')) {
        Some(((scheme, _), (_, address))) => format!("{scheme}://***@{address}"),
        None => entry.to_owned(),
    }
}

/// Formats the settings for `--print-config`, one per line, with secrets masked.
fn config_summary(parser: &clap::Command, matches: &ArgMatches) -> Option<String> {
    let (command, matches) = matches.subcommand()?;
    let line = |arg: &Arg| {
        let values = matches.try_get_raw(arg.get_id().as_str()).ok()??;
        let value = values
            .map(|value| value.to_string_lossy())
            .collect::<Vec<_>>()
            .join(",");
        let value = match arg.get_long()? {
            "print-config" => return None,
            "password" => "***".to_owned(),
            "redis" => value
                .parse::<imqueue_redis::RedisUrl>()
                .ok()?
                .addr
                .to_string(),
            "to" => Vec::from_iter(value.split(',').map(mask_credentials)).join(","),
            "api-server" => mask_credentials(&value),
            _ => value,
        };
        Some(format!("{:<16}{value}\n", arg.get_long()?))
    };
    let lines: String = parser
        .find_subcommand(command)?
        .get_arguments()
        .filter_map(line)
        .collect();
    Some(format!("{:<16}{command}\n{lines}", "command"))
}

fn seconds_or_zero(text: &str) -> Result<Duration, &'static str> {
    let time = text
        .parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.filter(|time| *time <= MAX_INTERVAL)
        .ok_or("expected seconds, at most 86400")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let time = seconds_or_zero(text).ok().filter(|time| !time.is_zero());
    time.ok_or("expected seconds, more than 0 and at most 86400")
}

fn signatures(text: &str) -> Result<Signatures, &'static str> {
    Signatures::parse(text).ok_or("expected off, warn or require")
}

fn namespace(text: &str) -> Result<String, &'static str> {
    imqueue_kubernetes::is_label(text)
        .then(|| text.to_owned())
        .ok_or("expected a valid namespace")
}

fn prefix(text: &str) -> Result<String, &'static str> {
    match text.trim().trim_end_matches(':') {
        "" => Err("expected a comma-separated list of non-empty prefixes"),
        prefix => Ok(format!("{prefix}:")),
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    let on_all = |_| port(text).map(|port| (Ipv6Addr::UNSPECIFIED, port).into());
    text.parse()
        .or_else(on_all)
        .or(Err("expected a port from 1 to 65535, or address:port"))
}
