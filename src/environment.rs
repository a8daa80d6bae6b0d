//! Ties native objects to the lifetime of their JavaScript environment, and wakes JavaScript.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::c_void;
use std::panic;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use imqueue_common::Waker;
use napi::bindgen_prelude::Function;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Env, Result, Status};
use napi_derive::napi;

use crate::cleanup_hook;

/// Connects a group of native objects to one JavaScript thread.
///
/// It holds an event loop handle until [`close`](Self::close) is called.
#[napi]
#[derive(Debug)]
pub struct Environment {
    id: u32,
    /// Whether a wakeup is queued but hasn't started running yet. It's outside the lock, which the
    /// waking thread often still holds when JavaScript runs.
    is_pending: Arc<AtomicBool>,
}

#[napi]
impl Environment {
    /// Registers `wake`, which is called whenever one of this environment's listeners, announcers
    /// or transports has something to report.
    #[napi(constructor, catch_unwind)]
    pub fn new(env: &Env, wake: Function<'_, (), ()>) -> Result<Self> {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let is_pending = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_pending);
        let function = wake
            .build_threadsafe_function::<()>()
            .weak::<true>()
            .callee_handled::<false>()
            .build_callback(move |_| {
                // From now on, an update needs another wakeup.
                shared.store(false, Ordering::SeqCst);
                Ok(())
            })?;
        wake_functions().insert(id, Wake(function));

        // Hooks run in reverse order, so when a worker thread exits, ours runs before the one that
        // Node.js uses to close the wake function.
        cleanup_hook::add(env, CLEANUP, id).inspect_err(|_| close_all(id))?;
        Ok(Self { id, is_pending })
    }

    /// Keeps the event loop alive until [`unrefer`](Self::unrefer) is called.
    #[napi(catch_unwind)]
    pub fn refer(&self, env: &Env) -> Result<()> {
        wake_functions()
            .get_mut(&self.id)
            .map_or(Ok(()), |wake| wake.keep_alive(env, true))
    }

    /// Lets the event loop exit even if listeners are still open.
    #[napi(catch_unwind)]
    pub fn unrefer(&self, env: &Env) -> Result<()> {
        wake_functions()
            .get_mut(&self.id)
            .map_or(Ok(()), |wake| wake.keep_alive(env, false))
    }

    /// Closes all of this environment's native objects and releases its handle. Safe to call more
    /// than once.
    #[napi(catch_unwind)]
    pub fn close(&self, env: &Env) -> Result<()> {
        close_all(self.id);
        cleanup_hook::remove(env, CLEANUP, self.id)
    }
}

impl Environment {
    /// Returns the callback that native threads use to wake JavaScript.
    pub(crate) fn waker(&self) -> Waker {
        let (id, is_pending) = (self.id, Arc::clone(&self.is_pending));
        Arc::new(move || {
            if !is_pending.swap(true, Ordering::SeqCst)
                && let Some(wake) = wake_functions().get(&id)
            {
                // This only fails while Node.js is closing the function, and by then JavaScript has
                // stopped reading.
                wake.0.call((), ThreadsafeFunctionCallMode::NonBlocking);
            }
        })
    }

    /// Holds a native object until JavaScript closes it or the environment shuts down.
    pub(crate) fn own<T: 'static>(&self, native: T) -> Rc<Owned<T>> {
        let object = Rc::new(Owned(RefCell::new(Some(native))));
        let entry = Rc::downgrade(&object) as Weak<dyn Close>;
        OBJECTS.with_borrow_mut(|objects| {
            let own = objects.entry(self.id).or_default();
            own.retain(|other| other.strong_count() > 0);
            own.push(entry);
        });
        object
    }
}

/// A native object that's closed along with its environment, unless JavaScript closes it first.
#[derive(Debug)]
pub(crate) struct Owned<T>(RefCell<Option<T>>);

impl<T> Owned<T> {
    /// Calls `read` with the native object, or returns `None` if it's been closed.
    pub(crate) fn with<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        self.0.borrow().as_ref().map(read)
    }

    pub(crate) fn close(&self) {
        drop(self.0.take());
    }
}

trait Close {
    fn close(&self);
}

impl<T> Close for Owned<T> {
    fn close(&self) {
        Self::close(self);
    }
}

/// A weak thread-safe function, which doesn't keep the event loop alive on its own.
type WakeFunction = ThreadsafeFunction<(), (), (), Status, false, true, 0>;

struct Wake(WakeFunction);

impl Wake {
    #[expect(
        deprecated,
        reason = "napi suggests cloning instead, but that can't ref or unref the function"
    )]
    fn keep_alive(&mut self, env: &Env, on: bool) -> Result<()> {
        if on {
            self.0.refer(env)
        } else {
            self.0.unref(env)
        }
    }
}

/// Every live wake function in the process, by environment ID.
///
/// To avoid a use-after-free in Node.js, native threads must only call these while holding the
/// lock, and each one must be removed and dropped by its own JavaScript thread. Don't clone them: a
/// clone that outlived its environment would release memory that's already been freed.
static WAKE_FUNCTIONS: Mutex<BTreeMap<u32, Wake>> = Mutex::new(BTreeMap::new());

static NEXT_ID: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// This JavaScript thread's native objects, by environment ID.
    static OBJECTS: RefCell<BTreeMap<u32, Vec<Weak<dyn Close>>>> = const { RefCell::new(BTreeMap::new()) };
}

fn wake_functions() -> MutexGuard<'static, BTreeMap<u32, Wake>> {
    WAKE_FUNCTIONS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

static CLEANUP: cleanup_hook::Hook = cleanup;

extern "C" fn cleanup(id: *mut c_void) {
    // Don't let a panic unwind into Node.js.
    panic::catch_unwind(|| close_all(id.addr() as u32)).ok();
}

/// Closes an environment's native objects, then drops its wake function outside the lock.
fn close_all(id: u32) {
    let own = OBJECTS
        .with_borrow_mut(|objects| objects.remove(&id))
        .unwrap_or_default();
    for object in own.iter().filter_map(Weak::upgrade) {
        object.close();
    }
    let wake = wake_functions().remove(&id);
    drop(wake);
}
