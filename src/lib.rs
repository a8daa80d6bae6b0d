//! The Node.js addon: a thin translation layer between JavaScript and the crates.
//!
//! Every [`Listener`], [`Announcer`] and [`Transport`] belongs to an [`Environment`]. Listeners and
//! announcers share one per loaded copy of `lib/`, while each transport has its own. When an object
//! has something to report, its thread calls the environment's wake function, and JavaScript then
//! collects the updates from each object in that environment.
//!
//! User-facing objects are created in JavaScript rather than Rust. It's faster, and it puts them in
//! the user's realm, which matters under Jest and `vm`.

mod announcer;
mod cleanup_hook;
mod debug_log;
mod environment;
mod error;
mod listener;
mod stats;
mod transport;

use napi_derive::napi;

pub use announcer::Announcer;
pub use debug_log::{enable_debug_log, flush_debug_log, write_debug_line};
pub use environment::Environment;
pub use listener::Listener;
pub use transport::{
    BrokerOptions, CredentialsOptions, ReadOptions, TlsOptions, Transport, TransportOptions,
    decompress_zstd,
};

/// This binary's version. `lib/native/load.js` rejects it unless it matches the package's.
#[napi]
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Whether this is an unoptimized binary from `npm run build:debug`, which the benchmarks reject.
#[napi]
pub const IS_DEBUG_BUILD: bool = cfg!(debug_assertions);

/// Reads a password file, as the sidecar does.
#[napi(catch_unwind)]
pub fn read_password_file(path: String) -> napi::Result<String> {
    let password = imqueue_redis::Password::File(path.into());
    password.read().map_err(error::failed)
}

/// Returns every code that the addon can log. A test checks these against `lib/util/codes.js`.
#[napi(catch_unwind)]
pub fn log_codes() -> Vec<&'static str> {
    imqueue_udp::LogCode::names()
        .chain(imqueue_transport::LogCode::names())
        .collect()
}
