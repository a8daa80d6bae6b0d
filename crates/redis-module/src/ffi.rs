//! The parts of the Redis module API (redismodule.h) that we use. The `redis-module` crate would
//! require libclang.
//!
//! Redis passes every module callback a context, whose first field is a function that looks up the
//! rest of the API by name. Valkey uses the same names. Only call these functions on the Redis main
//! thread.

use std::ffi::{CStr, CString, c_char, c_int};
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::{ptr, slice};

use imqueue_common::Level;

use self::functions::{EventFn, Functions, InfoFn, RedisString, Reply};
pub(crate) use self::functions::{InfoReply, OK, RawEvent};

pub use self::functions::{Arguments, Context};

mod functions;

const API_VERSION: c_int = 1;

const IS_REPLICA: c_int = 1 << 3;
const IS_LOADING: c_int = 1 << 13;
/// Added in Redis 7.0.
const IS_ASYNC_LOADING: c_int = 1 << 23;

/// Redis ignores `repl-diskless-load swapdb` unless every module sets this option.
const HANDLES_ASYNC_LOADING: c_int = 1 << 2;

/// `REDISMODULE_REPLY_ERROR`.
const ERROR_REPLY: c_int = 1;

/// The API function pointers, which never change while Redis is running.
static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

#[derive(Debug, Eq, PartialEq)]
pub(crate) struct ErrorReply(pub(crate) String);

/// A handle to Redis that's valid for the duration of one callback.
pub(crate) struct Server<'a> {
    context: *mut Context,
    functions: &'static Functions,
    _call: PhantomData<&'a Context>,
}

impl Server<'_> {
    /// # Safety
    ///
    /// `context` must come from the current callback, and the result must not outlive that
    /// callback.
    pub(crate) unsafe fn new(context: *mut Context) -> Option<Self> {
        let find = || {
            // SAFETY: guaranteed by the caller.
            let found = unsafe { Functions::find(context) }?;
            Some(FUNCTIONS.get_or_init(|| found))
        };
        let functions = FUNCTIONS.get().or_else(find)?;
        Some(Self {
            context,
            functions,
            _call: PhantomData,
        })
    }

    /// Writes a line to the Redis log.
    pub(crate) fn log(&self, level: Level, message: &str) {
        let level = match level {
            Level::Error | Level::Warn => c"warning",
            Level::Info => c"notice",
        };
        let message = CString::new(message.replace('\0', " ")).unwrap_or_default();
        // SAFETY: the format takes one string, and we pass one.
        unsafe {
            (self.functions.log)(
                self.context,
                level.as_ptr(),
                c"%s".as_ptr(),
                message.as_ptr(),
            );
        }
    }

    /// Runs `CONFIG GET`. Returns `None` if the command or the setting doesn't exist.
    pub(crate) fn config(&self, name: &CStr) -> Option<String> {
        // SAFETY: the format takes two strings. A non-null reply is valid until `free_reply`, and
        // we only read it before that. These functions accept any reply type.
        unsafe {
            let reply = (self.functions.call)(
                self.context,
                c"CONFIG".as_ptr(),
                c"cc".as_ptr(),
                c"GET".as_ptr(),
                name.as_ptr(),
            );
            if reply.is_null() {
                return None;
            }
            let value = self.text((self.functions.reply_element)(reply, 1));
            (self.functions.free_reply)(reply);
            value
        }
    }

    /// Whether the default user can connect without a password. Returns `false` if `ACL` is
    /// unavailable.
    pub(crate) fn default_user_has_no_password(&self) -> bool {
        // SAFETY: the format takes two strings. The reply is handled as in `config`, and
        // `reply_element` returns null past the end of an array.
        unsafe {
            let (acl, format) = (c"ACL".as_ptr(), c"cc".as_ptr());
            let reply = (self.functions.call)(
                self.context,
                acl,
                format,
                c"GETUSER".as_ptr(),
                c"default".as_ptr(),
            );
            if reply.is_null() {
                return false;
            }
            // The reply starts with "flags", followed by the array of flags.
            let flags = (self.functions.reply_element)(reply, 1);
            let has_no_password = !flags.is_null()
                && (0..)
                    .map_while(|index| self.text((self.functions.reply_element)(flags, index)))
                    .any(|flag| flag == "nopass");
            (self.functions.free_reply)(reply);
            has_no_password
        }
    }

    pub(crate) fn is_redis_6(&self) -> bool {
        let [version] = self.info(c"server", [c"redis_version"]);
        version.is_some_and(|version| version.starts_with("6."))
    }

    /// Runs `GET`. Returns `None` unless the key holds a string.
    pub(crate) fn get(&self, key: &CStr) -> Option<String> {
        // SAFETY: the format takes one string. The reply is handled as in `config`.
        unsafe {
            let (get, format) = (c"GET".as_ptr(), c"c".as_ptr());
            let reply = (self.functions.call)(self.context, get, format, key.as_ptr());
            let value = self.text(reply);
            if !reply.is_null() {
                (self.functions.free_reply)(reply);
            }
            value
        }
    }

    /// Runs a script that returns two strings. Its writes propagate to the AOF and replicas.
    pub(crate) fn eval(&self, args: [&str; 6]) -> Result<[String; 2], ErrorReply> {
        let args = args.map(|arg| CString::new(arg).unwrap_or_default());
        let [a, b, c, d, e, f] = args.each_ref().map(|arg| arg.as_ptr());
        let is_redis_6 = self.is_redis_6();
        // SAFETY: the format takes six strings. A thread-safe context requires the global lock,
        // which the main thread already holds, and we free it after the reply. The reply is handled
        // as in `config`.
        unsafe {
            // Without a thread-safe context, Redis 6 replicates MULTI twice and crashes.
            let own = is_redis_6.then(|| (self.functions.thread_safe_context)(ptr::null_mut()));
            let (context, eval, format) = (
                own.unwrap_or(self.context),
                c"EVAL".as_ptr(),
                c"!cccccc".as_ptr(),
            );
            let reply = (self.functions.call)(context, eval, format, a, b, c, d, e, f);
            let result = self.take_pair(reply);
            own.inspect(|own_context| (self.functions.free_thread_safe_context)(*own_context));
            result
        }
    }

    /// # Safety
    ///
    /// `reply` must be null or a live reply, which this function frees.
    unsafe fn take_pair(&self, reply: *mut Reply) -> Result<[String; 2], ErrorReply> {
        // SAFETY: guaranteed by the caller.
        unsafe {
            if reply.is_null() {
                return Err(ErrorReply("EVAL is not available".to_owned()));
            }
            let text = |reply| self.text(reply).unwrap_or_default();
            let result = match (self.functions.reply_type)(reply) {
                ERROR_REPLY => Err(ErrorReply(text(reply))),
                _ => Ok([0, 1].map(|index| text((self.functions.reply_element)(reply, index)))),
            };
            (self.functions.free_reply)(reply);
            result
        }
    }

    /// Whether it's safe to write. Writing during `CLIENT PAUSE` or a failover would crash Redis.
    pub(crate) fn may_write(&self) -> bool {
        // SAFETY: the function takes no arguments.
        !self.is_replica() && unsafe { (self.functions.is_paused)() } == 0
    }

    /// # Safety
    ///
    /// `reply` must be null or a live reply.
    unsafe fn text(&self, reply: *mut Reply) -> Option<String> {
        if reply.is_null() {
            return None;
        }
        let mut length = 0;
        // SAFETY: guaranteed by the caller. Redis returns null if the reply isn't a string.
        unsafe {
            let text = (self.functions.reply_string)(reply, &raw mut length);
            to_string(text, length)
        }
    }

    /// Whether Redis is loading data and can't serve clients. That excludes a replica using
    /// `repl-diskless-load swapdb`, which keeps serving its old data.
    pub(crate) fn is_loading(&self) -> bool {
        self.flags() & (IS_LOADING | IS_ASYNC_LOADING) == IS_LOADING
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.flags() & IS_REPLICA != 0
    }

    fn flags(&self) -> c_int {
        // SAFETY: the context is valid.
        unsafe { (self.functions.flags)(self.context) }
    }

    /// Reads `fields` from one section of `INFO`.
    pub(crate) fn info<const COUNT: usize>(
        &self,
        section: &CStr,
        fields: [&CStr; COUNT],
    ) -> [Option<String>; COUNT] {
        // SAFETY: the context is valid, and we copy every field before freeing `info`. Redis
        // returns null for missing fields.
        unsafe {
            let info = (self.functions.info)(self.context, section.as_ptr());
            let values = fields.map(|field| {
                let text = (self.functions.info_text)(info, field.as_ptr());
                (!text.is_null()).then(|| CStr::from_ptr(text).to_string_lossy().into_owned())
            });
            (self.functions.free_info)(self.context, info);
            values
        }
    }

    /// Registers the module. Returns `false` if Redis already has a module with this name.
    pub(crate) fn register(&self, name: &'static CStr) -> bool {
        // SAFETY: the context belongs to a module that's being loaded, and the name is static.
        unsafe {
            let is_free = (self.functions.is_name_busy)(name.as_ptr()) == 0;
            if is_free {
                let set_attributes = self.functions.set_attributes;
                set_attributes(self.context, name.as_ptr(), module_version(), API_VERSION);
                (self.functions.set_options)(self.context, HANDLES_ASYNC_LOADING);
            }
            is_free
        }
    }

    pub(crate) fn subscribe(&self, id: u64, on_event: EventFn) -> bool {
        let event = RawEvent { id, version: 1 };
        // SAFETY: `on_event` has the signature of an event callback.
        unsafe { (self.functions.subscribe)(self.context, event, on_event) == OK }
    }

    /// Registers a callback that adds fields to `INFO`.
    pub(crate) fn register_info(&self, on_info: InfoFn) {
        // SAFETY: the context belongs to a module that's being loaded.
        unsafe { (self.functions.register_info)(self.context, on_info) };
    }

    /// # Safety
    ///
    /// `arguments` must point to `count` valid Redis strings.
    pub(crate) unsafe fn strings(&self, arguments: Arguments, count: c_int) -> Vec<String> {
        let count = usize::try_from(count).unwrap_or(0);
        if count == 0 {
            return Vec::new();
        }
        // SAFETY: guaranteed by the caller.
        let arguments = unsafe { slice::from_raw_parts(arguments, count) };
        let text = |argument: &*mut RedisString| {
            let mut length = 0;
            // SAFETY: `argument` is a Redis string that stays valid until the callback returns.
            unsafe {
                let text = (self.functions.string)(*argument, &raw mut length);
                to_string(text, length).unwrap_or_default()
            }
        };
        arguments.iter().map(text).collect()
    }
}

/// Adds a section with one field to `INFO`. Redis prefixes both with the module's name.
///
/// # Safety
///
/// `reply` must come from the current callback.
pub(crate) unsafe fn add_info(reply: *mut InfoReply, field: &CStr, value: i64) {
    if let Some(functions) = FUNCTIONS.get() {
        // SAFETY: guaranteed by the caller. `add_section` fails if our section wasn't requested.
        unsafe {
            if (functions.add_section)(reply, c"".as_ptr()) == OK {
                (functions.add_field)(reply, field.as_ptr(), value);
            }
        }
    }
}

/// # Safety
///
/// `text` must be null or point to `length` bytes.
unsafe fn to_string(text: *const c_char, length: usize) -> Option<String> {
    if text.is_null() {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    let bytes = unsafe { slice::from_raw_parts(text.cast(), length) };
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// Encodes the crate version as an integer, so 1.2.3 becomes 10203.
fn module_version() -> c_int {
    let parts = env!("CARGO_PKG_VERSION").split('.');
    parts.fold(0, |sum, part| {
        sum * 100 + part.parse::<c_int>().unwrap_or(0)
    })
}
