//! The callbacks that Redis invokes.

use std::ffi::{CStr, c_int, c_void};
use std::panic::{self, AssertUnwindSafe};

use imqueue_common::{Level, panic_text};

use crate::ffi::{Arguments, Context, InfoReply, OK, RawEvent, Server, add_info};
use crate::module::{self, ModuleKind};
use crate::watch::{StopReason, is_announcing};

const ERROR: c_int = 1;

/// IDs of the server events that we subscribe to.
const LOADING: u64 = 3;
const SHUTDOWN: u64 = 5;
/// Fires ten times a second by default.
const CRON: u64 = 8;

/// Implements `RedisModule_OnLoad` for [`export!`](crate::export).
///
/// # Safety
///
/// The arguments must be the ones that Redis passed to `RedisModule_OnLoad`.
pub unsafe fn load<K: ModuleKind>(
    context: *mut Context,
    arguments: Arguments,
    count: c_int,
) -> c_int {
    // SAFETY: guaranteed by the caller.
    let Some(server) = (unsafe { Server::new(context) }) else {
        // This Redis is too old to have the API that we need, so we can't even log.
        return ERROR;
    };
    guarded(&server, ERROR, || {
        if !server.register(K::NAME) {
            // Redis fails to start if a module is loaded twice, but doesn't say why.
            server.log(Level::Error, &duplicate_message(K::NAME));
            return ERROR;
        }
        // SAFETY: guaranteed by the caller.
        let arguments = unsafe { server.strings(arguments, count) };
        // Subscribe last, because old Redis versions keep a module's subscriptions if it fails to
        // load.
        if let Err(error) = module::load::<K>(&server, &arguments) {
            server.log(Level::Error, &format!("not loaded: {error}"));
            return ERROR;
        }
        for event in [LOADING, SHUTDOWN, CRON] {
            server.subscribe(event, on_event);
        }
        server.register_info(on_info);
        OK
    })
}

/// Implements `RedisModule_OnUnload` for [`export!`](crate::export).
///
/// # Safety
///
/// `context` must be the one that Redis passed to `RedisModule_OnUnload`.
pub unsafe fn unload(context: *mut Context) -> c_int {
    // SAFETY: guaranteed by the caller.
    if let Some(server) = unsafe { Server::new(context) } {
        guarded(&server, (), || module::stop(&server, StopReason::Unload));
    }
    OK
}

unsafe extern "C" fn on_event(
    context: *mut Context,
    event: RawEvent,
    _kind: u64,
    _data: *mut c_void,
) {
    // SAFETY: Redis passed `context` to this callback.
    if let Some(server) = unsafe { Server::new(context) } {
        guarded(&server, (), || match event.id {
            SHUTDOWN => module::stop(&server, StopReason::Shutdown),
            LOADING if !server.is_loading() => {}
            _ => module::tick(&server),
        });
    }
}

unsafe extern "C" fn on_info(reply: *mut InfoReply, _for_crash_report: c_int) {
    // SAFETY: Redis passed `reply` to this callback.
    unsafe { add_info(reply, c"announcing", is_announcing().into()) }
}

/// Calls `action`. If it panics, logs the panic and returns `fallback` rather than crashing Redis.
fn guarded<T>(server: &Server<'_>, fallback: T, action: impl FnOnce() -> T) -> T {
    catch_panic(action).unwrap_or_else(|message| {
        server.log(
            Level::Error,
            &format!("this module hit a bug but is still running. Please report this: {message}"),
        );
        fallback
    })
}

fn catch_panic<T>(action: impl FnOnce() -> T) -> Result<T, String> {
    // We accept that a panic may leave the module's state partly updated.
    panic::catch_unwind(AssertUnwindSafe(action)).map_err(|panic| panic_text(&*panic).to_owned())
}

fn duplicate_message(name: &CStr) -> String {
    let name = name.to_string_lossy();
    format!(
        "{name} is not loaded: Redis already has a module of that name. Keep only one `loadmodule` \
        of {name} in redis.conf and on the command line. Before `MODULE LOAD`, call \
        `MODULE UNLOAD {name}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catch_panic_returns_the_panic_message() {
        assert_eq!(catch_panic(|| 7), Ok(7));
        assert_eq!(
            catch_panic(|| panic!("on {}", "purpose")),
            Err::<(), _>("on purpose".to_owned())
        );
    }
}
