//! Helpers for the background threads that we run inside other programs.

use std::any::Any;
use std::future::{self, Future};
use std::io;
use std::net::SocketAddr;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::thread::{Builder, JoinHandle};

use tokio::net::ToSocketAddrs;

/// A callback with which a background thread signals that it has updates for you to take.
///
/// A waker must not block or call back into the object that woke it. It can take a lock, as long as
/// that lock is never held while dropping the object, because dropping a listener or an announcer
/// waits for its waker to return.
pub type Waker = Arc<dyn Fn() + Send + Sync>;

/// Resolves a hostname, like [`tokio::net::lookup_host`].
///
/// # Errors
///
/// Fails if the lookup does, or if the system refuses a thread for it. Tokio panics in that case.
#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
pub async fn lookup_host(host: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let result = catch_panic(tokio::net::lookup_host(host)).await;
    result.unwrap_or_else(|_| Err(io::Error::other("no thread for the DNS lookup")))
}

/// Runs `future`, converting a panic into an error.
///
/// # Errors
///
/// Returns the panic's payload.
pub async fn catch_panic<F: Future>(future: F) -> std::thread::Result<F::Output> {
    let mut future = pin!(future);
    future::poll_fn(|context| {
        match panic::catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    })
    .await
}

/// Extracts the message from a panic caught by [`std::panic::catch_unwind`].
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// Spawns a thread with signals blocked, so that it never runs the process's signal handlers. Any
/// threads that it spawns inherit the mask.
///
/// # Errors
///
/// Fails if the OS can't create a thread.
pub fn spawn_without_signals<F>(name: &str, body: F) -> io::Result<JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    let body = move || {
        #[cfg(unix)]
        block_signals();
        body()
    };
    Builder::new().name(name.to_owned()).spawn(body)
}

/// Blocks signals on the current thread, except for faults such as SIGSEGV, so that the process can
/// still report a crash here.
#[cfg(unix)]
fn block_signals() {
    use nix::sys::signal::{SigSet, Signal};

    let mut signals = SigSet::all();
    for fault in [
        Signal::SIGBUS,
        Signal::SIGFPE,
        Signal::SIGILL,
        Signal::SIGSEGV,
    ] {
        signals.remove(fault);
    }
    // This only fails on an invalid argument.
    signals.thread_block().ok();
}

#[cfg(all(test, unix))]
mod tests {
    use std::sync::mpsc as events;

    use super::*;

    #[test]
    fn spawned_threads_block_all_but_fault_signals() {
        use nix::sys::signal::{SigSet, Signal};

        let is_blocked = |signal| SigSet::thread_get_mask().unwrap().contains(signal);
        let (reports, events) = events::channel();
        let thread = spawn_without_signals("quiet", move || {
            let signals = [
                Signal::SIGTERM,
                Signal::SIGINT,
                Signal::SIGALRM,
                Signal::SIGSEGV,
            ];
            reports.send(signals.map(is_blocked)).unwrap();
        });
        thread.unwrap().join().unwrap();
        // SIGSEGV stays unblocked so that crashes are still reported.
        assert_eq!(events.recv().unwrap(), [true, true, true, false]);
    }
}
