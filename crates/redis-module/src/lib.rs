//! Code shared by the `promoter` and `unicaster` modules, which announce the Redis server they run
//! in.
//!
//! A module implements [`ModuleKind`] to choose where heartbeats go, and calls [`export!`] to
//! define its entry points. This crate does the rest:
//!
//! - `ffi.rs` wraps the Redis module API, and `entry.rs` has the callbacks that Redis invokes.
//! - `module.rs` runs on Redis's main thread and records the server's state five times a second.
//! - `watch.rs` runs a thread that announces Redis while that state is healthy. It can send `down`
//!   even if the main thread hangs.
//! - `settings.rs` reads environment variables and `loadmodule` arguments.
//!
//! # Replacing a module
//!
//! Restart Redis, or unload the module and load the new file from a different path. Reusing the
//! path would load the old code, which stays in memory after `MODULE UNLOAD` because other modules
//! may have chained their signal handlers to ours.
//!
//! # Settings
//!
//! Every setting is available as an environment variable and as a `loadmodule` argument, which
//! takes precedence. The argument is the variable name in lowercase, with dashes and without a
//! prefix such as `REDIS_BROADCAST_`: for example, `interval` or `key-file`. Invalid values are
//! logged along with the default used instead. See `docs/settings.md` for the full list.

#![cfg(unix)]

mod entry;
mod ffi;
mod module;
mod settings;
mod watch;

pub use entry::{load, unload};
pub use ffi::{Arguments, Context};
pub use module::ModuleKind;
pub use settings::Options;
pub use watch::{Audience, Handle};

/// The severity of a line in the Redis log.
pub use imqueue_common::Level as LogLevel;

/// Defines the Redis module entry points for a type that implements [`ModuleKind`].
#[macro_export]
macro_rules! export {
    ($kind:ty) => {
        /// Called by Redis when it loads the module.
        ///
        /// # Safety
        ///
        /// Must only be called by Redis, following the module API.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnLoad(
            context: *mut $crate::Context,
            arguments: $crate::Arguments,
            count: ::std::ffi::c_int,
        ) -> ::std::ffi::c_int {
            // SAFETY: Redis passes valid arguments.
            unsafe { $crate::load::<$kind>(context, arguments, count) }
        }

        /// Called by Redis before it unloads the module.
        ///
        /// # Safety
        ///
        /// Must only be called by Redis, following the module API.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnUnload(
            context: *mut $crate::Context,
        ) -> ::std::ffi::c_int {
            // SAFETY: Redis passes valid arguments.
            unsafe { $crate::unload(context) }
        }
    };
}
