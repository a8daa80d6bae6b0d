//! The Node.js addon: translates between JavaScript and the crates, and decides nothing.
//!
//! JavaScript makes one [`Environment`] for each loaded copy of `lib/`, and gives it
//! to every [`Listener`], [`Announcer`] and [`Transport`]. When one of them has news, its thread calls the
//! environment's wake function. JavaScript then calls `takeEvents` on all of them.
//!
//! JavaScript creates the objects that users see: that is faster, and
//! they belong to the right realm.

mod announcer;
mod cleanup_hook;
mod environment;
mod error;
mod listener;
mod stats;
mod transport;

use napi_derive::napi;

pub use announcer::Announcer;
pub use environment::Environment;
pub use listener::Listener;
pub use transport::{
    BrokerOptions, LoginOptions, ReadOptions, TlsOptions, Transport, TransportOptions,
    decompress_zstd,
};

/// The version of this binary. `lib/native/load.js` refuses a binary of another version.
#[napi]
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
