//! What both discovery and delivery need, so that neither has to depend on the other.
//!
//! Something belongs here only if both sides use it, and it knows nothing about UDP or Redis
//! connections. Every binary links this crate, including the small promoter module, so keep its
//! dependencies light.

#![forbid(unsafe_code)]
#![warn(clippy::missing_errors_doc)]

mod clock;
mod keys;
mod level;
mod secret_file;
mod thread;

pub use clock::unix_millis;
pub use keys::{DRAINED_KEY, LEAVING_KEY};
pub use level::Level;
pub use secret_file::{
    is_invisible, open_regular_file, secret_ambiguity, secret_lines, trim_blanks,
};
pub use thread::{Waker, catch_panic, lookup_host, panic_text, spawn_without_signals};
