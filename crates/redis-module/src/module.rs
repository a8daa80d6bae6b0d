//! Runs on Redis's main thread and records the server's state for `watch.rs` to act on.

use std::any::Any;
use std::env;
use std::error::Error;
use std::ffi::{CStr, CString};
use std::sync::{Mutex, PoisonError, TryLockError};
use std::time::{Duration, Instant};

use imqueue_common::{LEAVING_KEY, Level};
use imqueue_heartbeat::drain::{RECOVERY_INTERVAL, recover_args, recovery_report};
use imqueue_heartbeat::{HealthStatus, broker_id};
use imqueue_membership::Scheme;
use uuid::Uuid;

use crate::ffi::{ErrorReply, Server};
use crate::settings::{Options, Settings};
use crate::watch::{Audience, Handle, State, StopReason, Watch};

/// The parts that differ between modules: the name, and where heartbeats go.
pub trait ModuleKind: Sized + Send + 'static {
    /// The name shown in `MODULE LIST`.
    const NAME: &'static CStr;
    /// Where the module's heartbeats go.
    const AUDIENCE: Audience;

    /// Reads module-specific settings and starts looking for hosts to announce to. The result is
    /// dropped on Redis's main thread when the module is unloaded.
    ///
    /// # Errors
    ///
    /// Any error prevents the module from loading.
    fn start(options: &mut Options, handle: Handle) -> Result<Self, Box<dyn Error>>;
}

/// The loaded module. Statics survive `MODULE UNLOAD`, so the next load has to be able to replace
/// it.
static MODULE: Mutex<Option<Module>> = Mutex::new(None);

/// How often to read Redis's state. Each read takes tens of microseconds.
const PERIOD: Duration = Duration::from_millis(200);

struct Module {
    // Fields are dropped in declaration order.
    _kind: Box<dyn Any + Send>,
    watch: Watch,
    settings: Settings,
    state_read_at: Option<Instant>,
    recover_at: Instant,
    recovery_cursor: String,
    last_recovery_report: Option<String>,
}

/// Starts the module. Redis doesn't send any events until this returns.
pub(crate) fn load<K: ModuleKind>(
    server: &Server<'_>,
    arguments: &[String],
) -> Result<(), Box<dyn Error>> {
    let environment = |name: &str| Some(env::var_os(name)?.to_string_lossy().into_owned());
    let mut options = Options::new(arguments, environment);
    let settings = Settings::read(&mut options);
    let [run_id] = server.info(c"server", [c"run_id"]);
    let watch = Watch::start(
        &settings,
        K::AUDIENCE,
        broker_id(run_id.as_deref(), Uuid::nil()),
    );
    let watch = watch.map_err(|error| format!("cannot start a thread: {error}"))?;
    let kind = K::start(&mut options, watch.handle())?;
    for warning in options.finish() {
        server.log(Level::Warn, &warning);
    }
    let module = Module {
        _kind: Box::new(kind),
        watch,
        settings,
        state_read_at: None,
        recover_at: Instant::now(),
        recovery_cursor: "0".to_owned(),
        last_recovery_report: None,
    };
    *MODULE.lock().unwrap_or_else(PoisonError::into_inner) = Some(module);
    Ok(())
}

pub(crate) fn stop(server: &Server<'_>, stop_reason: StopReason) {
    let module = MODULE.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(Module { _kind, watch, .. }) = module {
        for (level, line) in watch.stop(stop_reason) {
            server.log(level, &line);
        }
    }
}

/// Reads Redis's state if it's time to. Reentrant calls do nothing.
pub(crate) fn tick(server: &Server<'_>) {
    let mut slot = match MODULE.try_lock() {
        Ok(slot) => slot,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return,
    };
    if let Some(module) = &mut *slot {
        module.tick(server);
    }
}

impl Module {
    fn tick(&mut self, server: &Server<'_>) {
        if server.is_loading() {
            return self.watch.set_state(State::NotReady(HealthStatus::Loading));
        }
        if self
            .state_read_at
            .is_some_and(|read_at| read_at.elapsed() < PERIOD)
        {
            return;
        }
        self.state_read_at = Some(Instant::now());
        self.watch.set_state(self.state(server));
        for (level, line) in self.watch.take_log_lines() {
            server.log(level, &line);
        }
        if self.recover_at <= Instant::now() && server.may_write() {
            self.recover(server);
        }
    }

    /// Requeues any messages that a killed drain left staged.
    fn recover(&mut self, server: &Server<'_>) {
        self.recover_at = Instant::now() + RECOVERY_INTERVAL;
        let report = match server.eval(recover_args(&self.recovery_cursor)) {
            Ok([cursor, count]) => {
                self.recovery_cursor = cursor;
                recovery_report(&count)
            }
            Err(ErrorReply(error)) => Some(format!(
                "if a drain is killed, this module cannot requeue its messages: {error}"
            )),
        };
        if report != self.last_recovery_report {
            self.last_recovery_report = report.inspect(|text| server.log(Level::Warn, text));
        }
    }

    fn state(&self, server: &Server<'_>) -> State {
        let stopped = |cause: &str| State::NotReady(HealthStatus::Stopped(cause.to_owned()));
        let [id, shutdown] = server.info(c"server", [c"run_id", c"shutdown_in_milliseconds"]);
        if shutdown.is_some() {
            return stopped("it is shutting down");
        }
        let key = CString::new(LEAVING_KEY).unwrap_or_default();
        if id.is_some() && server.get(&key) == id {
            return State::NotReady(HealthStatus::Leaving);
        }
        if server.is_replica() && !self.settings.replicas {
            return State::NotReady(HealthStatus::Replica);
        }
        if rejects_writes(server) {
            let cause = "it rejects writes because it could not save its data";
            return State::NotReady(HealthStatus::Refused(cause.to_owned()));
        }
        let port = |name| server.config(name)?.parse().ok().filter(|port| *port != 0);
        let plain = port(c"port").map(|port| (port, Scheme::Plain));
        let tls = port(c"tls-port").map(|port| (port, Scheme::Tls));
        let port = match self.settings.tls {
            None => plain.or(tls),
            Some(false) => plain,
            Some(true) => tls,
        };
        match port {
            Some((port, scheme)) => State::Serving {
                port,
                scheme,
                is_protected: is_protected(server),
            },
            None => stopped(
                "CONFIG GET shows no port to announce: check port, tls-port and \
                 REDIS_BROADCAST_TLS. If CONFIG is renamed, use imq-announcer instead",
            ),
        }
    }
}

/// Whether protected mode is making Redis refuse all non-loopback connections.
fn is_protected(server: &Server<'_>) -> bool {
    // In Redis 6, setting `bind` also turns protected mode off.
    let is_exempt =
        || server.is_redis_6() && server.config(c"bind").is_some_and(|bind| !bind.is_empty());

    server.config(c"protected-mode").as_deref() == Some("yes")
        && server.default_user_has_no_password()
        && !is_exempt()
}

/// Whether Redis is rejecting writes because it couldn't save to disk. That's always the case after
/// a failed AOF write, unless the AOF has since been turned off. After a failed snapshot, it depends
/// on `stop-writes-on-bgsave-error` and `save`. `INFO` keeps reporting both errors regardless.
fn rejects_writes(server: &Server<'_>) -> bool {
    let fields = [
        c"rdb_last_bgsave_status",
        c"aof_last_write_status",
        c"aof_enabled",
    ];
    let [rdb, aof, has_aof] = server.info(c"persistence", fields);
    let needs_snapshots = || {
        server.config(c"stop-writes-on-bgsave-error").as_deref() == Some("yes")
            && server.config(c"save").is_some_and(|save| !save.is_empty())
    };
    (aof.as_deref() == Some("err") && has_aof.as_deref() == Some("1"))
        || (rdb.as_deref() == Some("err") && needs_snapshots())
}
