//! `imq-announcer` is both the sidecar that announces a broker (`sidecar/`) and the command that
//! empties one (`drain/`). Flags are defined in `cli.rs` and validated in `settings.rs`. Redis
//! connections come from the `imqueue-redis` crate.

#![forbid(unsafe_code)]

mod address;
mod broker_list;
mod cli;
mod drain;
mod list;
mod log;
mod settings;
mod sidecar;
mod signals;

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;

use tokio::task::spawn_blocking;

use crate::cli::Cli;
use crate::settings::Settings;
use crate::signals::Signals;

/// Exit code for startup failures. It matches the one clap uses for invalid flags.
const EXIT_CANNOT_START: u8 = 2;

fn main() -> ExitCode {
    let (cli, config_summary) = Cli::read();
    log::init(cli.log_format, cli.log_level);
    run(cli, &config_summary).unwrap_or_else(|error| {
        tracing::error!("{error}");
        ExitCode::from(EXIT_CANNOT_START)
    })
}

fn run(cli: Cli, config_summary: &str) -> Result<ExitCode, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(async {
        let mut signals = Signals::new()?;
        // A password pipe can block for good, and a container's PID 1 only gets signals it handles.
        let settings = tokio::select! {
            settings = spawn_blocking(|| Settings::try_from(cli.command)) => settings??,
            () = signals.received() => return Err("stopped by a signal while reading its files".into()),
        };
        match settings {
            _ if cli.print_config => io::stdout().write_all(config_summary.as_bytes())?,
            Settings::Drain(options) => return Ok(drain::run(*options, signals).await),
            Settings::Sidecar(options) => sidecar::run(*options, signals).await?,
        }
        Ok(ExitCode::SUCCESS)
    });
    // Dropping the runtime would block on that pipe, or on any pending DNS lookup.
    runtime.shutdown_background();
    result
}
