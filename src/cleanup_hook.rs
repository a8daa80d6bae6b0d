//! Cleans up when a JavaScript environment ends, for example with its worker thread.
//!
//! This file calls Node directly, because napi's own functions leak a little memory for each hook that is removed.
//! The leak adds up in a service that creates and destroys managers all day.

use std::ffi::c_void;
use std::ptr;

use napi::{Env, Result, check_status, sys};

/// A cleanup hook. Node passes the id of the environment in place of a pointer. The hook must not unwind.
///
/// Keep the hook in a `static`: Node finds a hook by its address, and a Rust function can have several addresses.
pub(crate) type Hook = extern "C" fn(*mut c_void);

/// Adds a hook that runs when the JavaScript environment ends. The hook that was added last
/// runs first.
pub(crate) fn add(env: &Env, hook: Hook, id: u32) -> Result<()> {
    // SAFETY: `env` belongs to the function that JavaScript is running. The argument is a number, and is not used as
    // a pointer.
    check_status!(unsafe { sys::napi_add_env_cleanup_hook(env.raw(), Some(hook), argument(id)) })
}

/// Removes the hook. Does nothing if it was removed before.
pub(crate) fn remove(env: &Env, hook: Hook, id: u32) -> Result<()> {
    // SAFETY: as above.
    check_status!(unsafe { sys::napi_remove_env_cleanup_hook(env.raw(), Some(hook), argument(id)) })
}

fn argument(id: u32) -> *mut c_void {
    ptr::without_provenance_mut(id as usize)
}
