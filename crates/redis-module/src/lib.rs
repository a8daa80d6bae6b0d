//! The common code of the Redis modules `promoter` and `unicaster`. Each module announces the Redis in which it runs.
//!
//! A module implements [`ModuleKind`], which says where the heartbeats go. [`export!`] defines the two functions that
//! Redis looks for in a module. This crate does the rest:
//!
//! - `ffi.rs`: the functions of Redis; `entry.rs`: the functions that Redis calls;
//! - `module.rs`: runs on Redis' main thread, and records the state of Redis five times a second;
//! - `watch.rs`: a thread that reads this state, and announces Redis while Redis is usable. The thread can send `down`
//!   even if the main thread hangs;
//! - `settings.rs`: the environment and the arguments of `loadmodule`.
//!
//! # Replacing a module
//!
//! Restart Redis, or unload the module and load the new file from another path. From the same path, Redis would get the
//! old code again. The old code stays in memory after `MODULE UNLOAD`, since other modules may have chained their
//! signal handlers to our handler.
//!
//! # Settings
//!
//! Each setting has an environment variable and an argument of `loadmodule`. The argument is the variable's name in
//! lower case, with dashes, and without a prefix such as `REDIS_BROADCAST_`: for example `interval` or `key-file`. An
//! argument overrides its variable. If a value is invalid, Redis' log names the value and the default that is used
//! instead. `docs/settings.md` lists all settings.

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

/// The level of a line in Redis' log.
pub use imqueue_udp_net::Level as LogLevel;

/// Defines the functions that Redis looks for in a module, for a type that implements [`ModuleKind`].
#[macro_export]
macro_rules! export {
    ($kind:ty) => {
        /// Redis has loaded the module.
        ///
        /// # Safety
        ///
        /// Only Redis may call this function, as its module API describes.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnLoad(
            context: *mut $crate::Context,
            arguments: $crate::Arguments,
            count: ::std::ffi::c_int,
        ) -> ::std::ffi::c_int {
            // SAFETY: Redis passes valid arguments.
            unsafe { $crate::load::<$kind>(context, arguments, count) }
        }

        /// Redis is about to unload the module.
        ///
        /// # Safety
        ///
        /// Only Redis may call this function, as its module API describes.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnUnload(
            context: *mut $crate::Context,
        ) -> ::std::ffi::c_int {
            // SAFETY: Redis passes valid arguments.
            unsafe { $crate::unload(context) }
        }
    };
}
