//! The crate on real sockets. All traffic stays on the loopback interface. Tests wait for events, and fail
//! if an event does not come within `TIMEOUT`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod announcer;
// Only Linux prefers a socket that is bound to the address.
mod common;
#[cfg(target_os = "linux")]
mod core_interop;
mod listener;
mod relay;
