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
    let settings = Settings::try_from(cli.command)?;
    if cli.print_config {
        io::stdout().write_all(config_summary.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(async {
        let signals = Signals::new()?;
        match settings {
            Settings::Drain(options) => Ok(drain::run(*options, signals).await),
            Settings::Sidecar(options) => {
                sidecar::run(*options, signals).await?;
                Ok(ExitCode::SUCCESS)
            }
        }
    });
    // Dropping the runtime would block on any pending DNS lookup.
    runtime.shutdown_background();
    result
}
