//! The thread that announces Redis, based on the state recorded by the main thread. A stale record
//! means that the main thread is hung, so heartbeats pause.

use std::io::{self, Read, Write};
use std::mem;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use imqueue_common::{Level, spawn_without_signals};
use imqueue_heartbeat::{
    Address, AddressError, HealthStatus, LogLine, PortStatus, RESPONSE_TIMEOUT, RedisAnnouncer,
    Selection, address_towards_any, broadcast_addresses, port_status,
};
use imqueue_membership::Scheme;
use imqueue_udp::Destination;
use signal_hook_registry::SigId;
use uuid::Uuid;

use crate::settings::Settings;

/// Where heartbeats go.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Audience {
    /// Broadcast on each announced address's network.
    Networks,
    /// Sent to the hosts passed to [`Handle::set_destinations`].
    Hosts,
}

/// Redis's state, as seen by the main thread.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// Redis is serving clients on this port.
    Serving {
        port: u16,
        scheme: Scheme,
        /// Whether protected mode refuses connections from other hosts.
        is_protected: bool,
    },
    NotReady(HealthStatus),
}

/// Why the module is stopping.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum StopReason {
    /// Redis is shutting down, so we send `down`.
    Shutdown,
    /// The module is being unloaded but Redis keeps running, so we don't send `down`.
    Unload,
}

/// The signals that stop Redis. Its own handlers still run, but it can take 100 ms to act on them.
const SIGNALS: [i32; 2] = [libc::SIGTERM, libc::SIGINT];

/// How often to recheck local addresses and whether the main thread is hung.
const PERIOD: Duration = Duration::from_millis(250);

/// How long Redis has to stop after a signal. If it's still serving clients by then, we announce it
/// again.
const SIGNAL_GRACE: Duration = Duration::from_secs(1);

/// Time budget for repeating `down` at shutdown. It's sent up to three times.
const DOWN_BUDGET: Duration = Duration::from_millis(50);

/// How long to hold up shutdown for the final `down`, in case the network thread is stuck.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

const PROTECTED_MODE_WARNING: &str = "Redis is in protected mode, so it only accepts connections to 127.0.0.1. \
    To serve other hosts, set requirepass in redis.conf and the \"password\" option in your services";

/// Reported in `INFO`. A lock wouldn't be safe, because Redis also builds `INFO` from within our
/// own calls and while crashing.
static IS_ANNOUNCING: AtomicBool = AtomicBool::new(false);

/// Whether heartbeats are going out to at least one host or network.
pub(crate) fn is_announcing() -> bool {
    IS_ANNOUNCING.load(Ordering::Relaxed)
}

/// The main thread's handle to the announcer thread.
#[derive(Debug)]
pub(crate) struct Watch {
    shared: Arc<Shared>,
    signals: Vec<SigId>,
    thread: JoinHandle<()>,
}

/// Lets a [`ModuleKind`](crate::ModuleKind) set heartbeat destinations and write to the Redis log
/// from any thread.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    mailbox: Mutex<Mailbox>,
    /// Writing a byte here wakes the thread.
    wake_socket: UnixStream,
    was_signaled: AtomicBool,
}

#[derive(Debug)]
struct Mailbox {
    state: State,
    /// When the main thread last recorded the state.
    recorded_at: Instant,
    /// New destinations that the announcer thread hasn't applied yet.
    hosts: Option<Vec<IpAddr>>,
    lines: Vec<LogLine>,
    stop_reason: Option<StopReason>,
}

impl Watch {
    pub(crate) fn start(settings: &Settings, audience: Audience, id: Uuid) -> io::Result<Self> {
        let (wake_socket, wakeups) = UnixStream::pair()?;
        wake_socket.set_nonblocking(true)?;
        let shared = Arc::new(Shared {
            mailbox: Mutex::new(Mailbox {
                state: State::NotReady(HealthStatus::Starting),
                recorded_at: Instant::now(),
                hosts: None,
                lines: Vec::new(),
                stop_reason: None,
            }),
            wake_socket,
            was_signaled: AtomicBool::new(false),
        });
        let to_wake = Arc::clone(&shared);
        let waker = Arc::new(move || to_wake.wake());
        let mut thread = AnnouncerThread {
            announcer: RedisAnnouncer::new(
                settings.name.clone(),
                settings.interval,
                settings.key_file.clone(),
                waker,
            ),
            audience,
            id,
            port: settings.port,
            selection: settings.selection.clone(),
            hosts: Vec::new(),
            signaled_at: None,
            last_line: None,
            was_protected: false,
            shared: Arc::clone(&shared),
        };
        if audience == Audience::Networks {
            let broadcast = SocketAddr::from(([255; 4], settings.port));
            thread.announcer.set_destinations(vec![broadcast.into()]);
        }
        let thread = spawn_without_signals("imq-watch", move || thread.run(wakeups))?;
        let signals = SIGNALS
            .iter()
            .filter_map(|signal| wake_on(*signal, &shared).ok());
        Ok(Self {
            signals: signals.collect(),
            shared,
            thread,
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        Handle(Arc::clone(&self.shared))
    }

    /// Records Redis's state, and wakes the thread if it changed.
    pub(crate) fn set_state(&self, state: State) {
        let mut mailbox = self.shared.mailbox();
        mailbox.recorded_at = Instant::now();
        if mailbox.state != state {
            mailbox.state = state;
            self.shared.wake();
        }
    }

    pub(crate) fn take_log_lines(&self) -> Vec<LogLine> {
        mem::take(&mut self.shared.mailbox().lines)
    }

    /// Stops the thread and returns its remaining log lines.
    pub(crate) fn stop(self, stop_reason: StopReason) -> Vec<LogLine> {
        for signal in &self.signals {
            signal_hook_registry::unregister(*signal);
        }
        self.shared.mailbox().stop_reason = Some(stop_reason);
        self.shared.wake();
        self.thread.join().ok();
        mem::take(&mut self.shared.mailbox().lines)
    }
}

impl Handle {
    /// Replaces the hosts that receive heartbeats. New ones get a heartbeat immediately.
    pub fn set_destinations(&self, hosts: Vec<IpAddr>) {
        self.0.mailbox().hosts = Some(hosts);
        self.0.wake();
    }

    /// Queues a line for the Redis log.
    pub fn log(&self, level: Level, message: String) {
        self.0.mailbox().lines.push((level, message));
    }
}

impl Shared {
    fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.mailbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self) {
        // If the socket is full, the unread bytes will wake the thread anyway.
        (&self.wake_socket).write_all(&[0]).ok();
    }
}

/// Registers a handler that wakes the thread on `signal`.
fn wake_on(signal: i32, shared: &Arc<Shared>) -> io::Result<SigId> {
    let (shared, process) = (Arc::clone(shared), process::id());
    let action = move || {
        // Redis forks to save its data, and the child inherits this handler, so ignore its signals.
        if process::id() == process {
            shared.was_signaled.store(true, Ordering::SeqCst);
            shared.wake();
        }
    };
    // SAFETY: the handler only stores an atomic, gets the process ID and writes a byte, all of
    // which are async-signal-safe. The linker option in `link/module.rs` keeps its code in memory.
    unsafe { signal_hook_registry::register(signal, action) }
}

struct AnnouncerThread {
    announcer: RedisAnnouncer,
    id: Uuid,
    audience: Audience,
    /// The UDP port that services listen on.
    port: u16,
    selection: Selection,
    hosts: Vec<IpAddr>,
    /// When we last received one of the [`SIGNALS`].
    signaled_at: Option<Instant>,
    /// The last status line we logged, to avoid repeating it.
    last_line: Option<LogLine>,
    was_protected: bool,
    shared: Arc<Shared>,
}

impl AnnouncerThread {
    fn run(mut self, mut wakeups: UnixStream) {
        wakeups.set_read_timeout(Some(PERIOD)).ok();
        loop {
            self.update(Instant::now());
            let stop_reason = self.shared.mailbox().stop_reason;
            match stop_reason {
                None => wait(&mut wakeups),
                Some(StopReason::Unload) => return,
                Some(StopReason::Shutdown) => break,
            }
        }
        let now = Instant::now();
        self.announcer.stop(Some(now + DOWN_BUDGET));
        while !self.announcer.is_stopped() && now.elapsed() < SHUTDOWN_TIMEOUT {
            wait(&mut wakeups);
            self.forward_log_records();
        }
    }

    fn update(&mut self, now: Instant) {
        if self.shared.was_signaled.swap(false, Ordering::SeqCst) {
            self.signaled_at = Some(now);
        }
        let mut mailbox = self.shared.mailbox();
        if let Some(hosts) = mailbox.hosts.take() {
            let to = |ip: &IpAddr| Destination::from(SocketAddr::new(*ip, self.port));
            self.announcer
                .set_destinations(hosts.iter().map(to).collect());
            self.hosts = hosts;
        }
        let state = current_state(&mailbox, now, self.signaled_at);
        if let State::Serving { is_protected, .. } = state {
            // Anyone who selects loopback already expects only local clients.
            if is_protected && !self.was_protected && !self.selection.allows(Ipv4Addr::LOCALHOST) {
                mailbox
                    .lines
                    .push((Level::Warn, PROTECTED_MODE_WARNING.to_owned()));
            }
            self.was_protected = is_protected;
        }
        drop(mailbox);
        let line = match state {
            State::NotReady(status) => self.announcer.withdraw(&status),
            State::Serving {
                port,
                scheme,
                is_protected,
            } => match self.addresses(port, is_protected) {
                Ok(addresses) => self.announcer.announce(self.id, &addresses, scheme),
                Err(error)
                    if error.keeps_old_addresses() && !self.announcer.addresses().is_empty() =>
                {
                    self.last_line.clone()
                }
                Err(error) => self.announcer.withdraw(&error.to_status("")),
            },
        };
        if self.last_line != line {
            self.shared.mailbox().lines.extend(line.clone());
            self.last_line = line;
        }
        let works =
            !self.announcer.addresses().is_empty() && self.announcer.not_ready_reason().is_none();
        IS_ANNOUNCING.store(works, Ordering::Relaxed);
        self.forward_log_records();
    }

    /// Returns the addresses where services can reach this Redis.
    fn addresses(&self, port: u16, is_protected: bool) -> Result<Vec<Address>, AddressError> {
        let own: Vec<_> = match self.audience {
            // Broadcast on loopback only, so that other hosts don't discover it.
            Audience::Networks if is_protected && self.selection.0.is_empty() => {
                vec![(Ipv4Addr::LOCALHOST.into(), Some(Ipv4Addr::LOCALHOST))]
            }
            Audience::Networks => {
                let own = broadcast_addresses(&self.selection)?;
                own.into_iter()
                    .map(|address| (address.into(), Some(address)))
                    .collect()
            }
            Audience::Hosts => {
                let own = address_towards_any(&self.hosts, self.port, &self.selection)?;
                Vec::from_iter(own.map(|own| (own, None)))
            }
        };
        let (open, closed): (Vec<_>, Vec<_>) = own
            .into_iter()
            .map(|(host, interface): (IpAddr, _)| (SocketAddr::new(host, port), interface))
            .partition(|(address, _)| port_status(*address) != PortStatus::Closed);
        if open.is_empty() && !closed.is_empty() {
            let closed: Vec<_> = closed
                .iter()
                .map(|(address, _)| address.to_string())
                .collect();
            return Err(AddressError::NotListening(closed.join(", ")));
        }
        let address = |(address, interface): (SocketAddr, _)| Address {
            host: address.ip().to_string(),
            port,
            interface,
        };
        Ok(open.into_iter().map(address).collect())
    }

    /// Forwards the announcers' log records to the Redis log.
    fn forward_log_records(&mut self) {
        let lines = self.announcer.take_log_records().into_iter();
        let lines = lines.map(|record| (record.level(), record.to_string()));
        self.shared.mailbox().lines.extend(lines);
    }
}

/// Blocks until the thread is woken or [`PERIOD`] elapses.
fn wait(wakeups: &mut UnixStream) {
    // A full buffer means there may be more to read.
    while matches!(wakeups.read(&mut [0; 64]), Ok(64)) {}
}

/// Returns the last recorded state, unless Redis was just signaled or the main thread is hung.
fn current_state(mailbox: &Mailbox, now: Instant, signaled_at: Option<Instant>) -> State {
    if signaled_at.is_some_and(|signaled_at| mailbox.recorded_at < signaled_at + SIGNAL_GRACE) {
        return State::NotReady(HealthStatus::Stopped(
            "it received a shutdown signal".to_owned(),
        ));
    }
    if matches!(mailbox.state, State::Serving { .. })
        && now.saturating_duration_since(mailbox.recorded_at) >= RESPONSE_TIMEOUT
    {
        return State::NotReady(HealthStatus::Hanging(RESPONSE_TIMEOUT));
    }
    mailbox.state.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stops_announcing_when_redis_hangs_or_is_signaled() {
        let start = Instant::now();
        let serving = State::Serving {
            port: 6379,
            scheme: Scheme::Plain,
            is_protected: false,
        };
        let mut mailbox = Mailbox {
            state: serving.clone(),
            recorded_at: start,
            hosts: None,
            lines: Vec::new(),
            stop_reason: None,
        };
        let ms = Duration::from_millis;
        let is_serving = |mailbox: &Mailbox, now, signal| {
            current_state(mailbox, start + ms(now), signal) == serving
        };

        assert!(is_serving(&mailbox, 4_999, None));
        assert!(!is_serving(&mailbox, 5_000, None));

        // After a signal, Redis is only announced again if it's still serving a second later.
        assert!(!is_serving(&mailbox, 100, Some(start)));
        mailbox.recorded_at = start + ms(1000);
        assert!(is_serving(&mailbox, 1000, Some(start)));
    }
}
