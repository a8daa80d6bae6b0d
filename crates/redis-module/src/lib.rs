//! What the Redis modules `promoter` and `unicaster` have in common: they announce the Redis that loads
//! them.
//!
//! A module implements [`ModuleKind`], which says where the announcements go. [`export!`] gives Redis the
//! two functions that it looks for in a module. The rest is here:
//!
//! - `ffi.rs`: the functions of Redis; `entry.rs`: the functions that Redis calls;
//! - `module.rs`: runs on Redis' main thread, and records the state of Redis five times a second;
//! - `watch.rs`: a thread that reads this state, and announces Redis if it can be used. It can send `down`
//!   even if the main thread hangs;
//! - `settings.rs`: the environment and the arguments of `loadmodule`.
//!
//! # Replacing a module
//!
//! Restart Redis, or unload the module and load the new file from another path. From the same path, Redis
//! gets the old module again: it stays in memory after `MODULE UNLOAD`, since other modules may have chained
//! their signal handlers to its own.
//!
//! # Settings
//!
//! Each has an environment variable and an argument of `loadmodule`. The argument is the variable's name in
//! lower case, with dashes, and without its prefix, such as `REDIS_BROADCAST_`: `interval`, `key-file`.
//! Arguments win. If a value is invalid, Redis' log says so, and which default is used instead.
//! `docs/settings.md` lists them.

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

/// How much a line in Redis' log matters.
pub use imqueue_udp_net::Level as LogLevel;

/// Gives Redis the functions that it looks for in a module, for a type that implements [`ModuleKind`].
#[macro_export]
macro_rules! export {
    ($kind:ty) => {
        /// Redis has loaded the module.
        ///
        /// # Safety
        ///
        /// Only Redis may call this, as its module API says.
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
        /// Only Redis may call this, as its module API says.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnUnload(
            context: *mut $crate::Context,
        ) -> ::std::ffi::c_int {
            // SAFETY: Redis passes valid arguments.
            unsafe { $crate::unload(context) }
        }
    };
}
