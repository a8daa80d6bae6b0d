//! A thread that announces Redis. Redis' main thread records the state of Redis, and this thread reads it. If
//! the state is old, the main thread hangs, and this thread sends `down`.

use std::io::{self, Read, Write};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use imqueue_broker::{
    Address, AddressError, Broker, Selection, address_towards, broadcast_addresses, is_listened_on,
};
use imqueue_udp_core::Transport;
use imqueue_udp_net::{Destination, Level, spawn_without_signals};
use signal_hook_registry::SigId;

use crate::settings::Settings;

/// Where announcements go.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Audience {
    /// To the network of the announced address, by broadcast.
    Networks,
    /// To the hosts that [`Handle::set_destinations`] names.
    Hosts,
}

/// A line for Redis' log.
pub(crate) type Line = (Level, String);

/// The state of Redis.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// It serves clients on this port.
    Serving(u16, Transport),
    /// Its messages are being moved to another Redis.
    Leaving,
    /// Services cannot use it, for this reason.
    Silent(Level, String),
}

/// The signals that stop Redis. Its own handlers get them, too, and act up to 0.1 s later.
const SIGNALS: [i32; 2] = [libc::SIGTERM, libc::SIGINT];

/// How often the thread looks whether this host has other addresses now.
const PERIOD: Duration = Duration::from_millis(250);

/// If Redis saves or loads data for this time, it is no longer announced.
const MAX_BUSY: Duration = Duration::from_millis(20);

/// The main thread records the state five times a second. If it has not done so for this time, it hangs.
const HANGING: Duration = Duration::from_secs(5);

/// How long Redis may take to stop after a signal. If it still serves clients later, it is announced again.
const STOPS_WITHIN: Duration = Duration::from_secs(1);

/// Before Redis stops, `down` is sent three times, or less often if that takes longer than this.
const REPEATED: Duration = Duration::from_millis(50);

/// How long Redis waits for the last `down`, in case the network thread does not run.
const PATIENCE: Duration = Duration::from_millis(500);

/// With this, the main thread controls the announcing thread.
#[derive(Debug)]
pub(crate) struct Watch {
    shared: Arc<Shared>,
    signals: Vec<SigId>,
    thread: JoinHandle<()>,
}

/// A [`ModuleKind`](crate::ModuleKind) uses it to name hosts and to write to Redis' log, from any thread.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    notes: Mutex<Notes>,
    /// A byte that is written here wakes the thread.
    wake_socket: UnixStream,
    was_signaled: AtomicBool,
}

#[derive(Debug)]
struct Notes {
    state: State,
    /// When the main thread last recorded the state.
    recorded_at: Instant,
    /// Since when the main thread has been saving or loading data.
    busy_since: Option<Instant>,
    /// The hosts to announce to, if they have changed.
    hosts: Option<Vec<IpAddr>>,
    lines: Vec<Line>,
    must_stop: bool,
}

impl Watch {
    pub(crate) fn start(settings: &Settings, audience: Audience) -> io::Result<Self> {
        let (wake_socket, wakeups) = UnixStream::pair()?;
        wake_socket.set_nonblocking(true)?;
        let shared = Arc::new(Shared {
            notes: Mutex::new(Notes {
                state: State::Silent(Level::Info, "it is starting".to_owned()),
                recorded_at: Instant::now(),
                busy_since: None,
                hosts: None,
                lines: Vec::new(),
                must_stop: false,
            }),
            wake_socket,
            was_signaled: AtomicBool::new(false),
        });
        let to_wake = Arc::clone(&shared);
        let waker = Arc::new(move || to_wake.wake());
        let mut announcer = AnnouncerThread {
            broker: Broker::new(
                settings.name.clone(),
                settings.interval,
                settings.key_file.clone(),
                waker,
            ),
            audience,
            port: settings.port,
            selection: settings.selection.clone(),
            hosts: Vec::new(),
            signaled_at: None,
            last_line: Some((Level::Info, "not announced: it is starting".to_owned())),
            shared: Arc::clone(&shared),
        };
        if audience == Audience::Networks {
            let everybody = SocketAddr::from(([255; 4], settings.port));
            announcer.broker.set_destinations(vec![everybody.into()]);
        }
        let thread = spawn_without_signals("imq-watch", move || announcer.run(wakeups))?;
        let signals = SIGNALS.iter().filter_map(|it| wake_on(*it, &shared).ok());
        Ok(Self {
            signals: signals.collect(),
            shared,
            thread,
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        Handle(Arc::clone(&self.shared))
    }

    /// Records the state of Redis.
    pub(crate) fn set_state(&self, state: State) {
        let mut notes = self.shared.notes();
        (notes.recorded_at, notes.busy_since) = (Instant::now(), None);
        if notes.state != state {
            notes.state = state;
            self.shared.wake();
        }
    }

    /// The main thread begins with something that may take long.
    pub(crate) fn busy(&self) {
        self.shared.notes().busy_since = Some(Instant::now());
        self.shared.wake();
    }

    /// The main thread has ended that.
    pub(crate) fn done(&self) {
        self.shared.notes().busy_since = None;
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        mem::take(&mut self.shared.notes().lines)
    }

    /// Sends `down`, and ends the thread.
    pub(crate) fn end(self) -> Vec<Line> {
        for signal in &self.signals {
            signal_hook_registry::unregister(*signal);
        }
        self.shared.notes().must_stop = true;
        self.shared.wake();
        self.thread.join().ok();
        mem::take(&mut self.shared.notes().lines)
    }
}

impl Handle {
    /// From now on, Redis is announced only to these hosts. New ones get an announcement at once.
    pub fn set_destinations(&self, hosts: Vec<IpAddr>) {
        self.0.notes().hosts = Some(hosts);
        self.0.wake();
    }

    /// Adds a line to Redis' log.
    pub fn log(&self, level: Level, message: String) {
        self.0.notes().lines.push((level, message));
    }
}

impl Shared {
    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self) {
        // If the socket is full, the thread is awake.
        (&self.wake_socket).write_all(&[0]).ok();
    }
}

/// Wakes the thread when this signal comes.
fn wake_on(signal: i32, shared: &Arc<Shared>) -> io::Result<SigId> {
    let (shared, process) = (Arc::clone(shared), process::id());
    let action = move || {
        // A child process, which saves data, has the same handlers.
        if process::id() == process {
            shared.was_signaled.store(true, Ordering::SeqCst);
            shared.wake();
        }
    };
    // SAFETY: the action stores a bool, asks for the process id and writes a byte, which a signal
    // handler may do. The module is linked so that it is never unmapped.
    unsafe { signal_hook_registry::register(signal, action) }
}

struct AnnouncerThread {
    broker: Broker,
    audience: Audience,
    /// The UDP port of the services.
    port: u16,
    selection: Selection,
    hosts: Vec<IpAddr>,
    /// When a signal came.
    signaled_at: Option<Instant>,
    /// The last line in the log that says whether Redis is announced.
    last_line: Option<Line>,
    shared: Arc<Shared>,
}

impl AnnouncerThread {
    fn run(mut self, mut wakeups: UnixStream) {
        loop {
            self.update(Instant::now());
            let notes = self.shared.notes();
            let (must_stop, is_busy) = (notes.must_stop, notes.busy_since.is_some());
            drop(notes);
            if must_stop {
                break;
            }
            let pause = if is_busy { MAX_BUSY } else { PERIOD };
            wakeups.set_read_timeout(Some(pause)).ok();
            wait(&mut wakeups);
        }
        let now = Instant::now();
        self.broker.stop(Some(now + REPEATED));
        while !self.broker.is_gone() && now.elapsed() < PATIENCE {
            wait(&mut wakeups);
            self.report();
        }
    }

    fn update(&mut self, now: Instant) {
        if self.shared.was_signaled.swap(false, Ordering::SeqCst) {
            self.signaled_at = Some(now);
        }
        let mut notes = self.shared.notes();
        if let Some(hosts) = notes.hosts.take() {
            let to = |ip: &IpAddr| Destination::from(SocketAddr::new(*ip, self.port));
            self.broker.set_destinations(hosts.iter().map(to).collect());
            self.hosts = hosts;
        }
        let state = current_state(&notes, now, self.signaled_at);
        drop(notes);
        let result = match state {
            State::Leaving => {
                self.broker.leave();
                Err((Level::Info, "it is being drained".to_owned()))
            }
            State::Silent(level, reason) => {
                self.broker.stop(None);
                Err((level, reason))
            }
            State::Serving(port, transport) => self.announce(port, transport),
        };
        let line = match result {
            Ok(()) if self.broker.addresses().is_empty() => None,
            Ok(()) => {
                let (addresses, id) = (self.broker.addresses().join(", "), self.broker.id());
                Some((Level::Info, format!("announced at {addresses} as {id}")))
            }
            Err((level, reason)) => Some((level, format!("not announced: {reason}"))),
        };
        if self.last_line != line {
            self.shared.notes().lines.extend(line.clone());
            self.last_line = line;
        }
        self.report();
    }

    fn announce(&mut self, port: u16, transport: Transport) -> Result<(), Line> {
        let addresses = match self.addresses(port) {
            Ok(addresses) => addresses,
            // If the addresses cannot be found out now, keep the announced ones.
            Err(error) if error.keeps_old_addresses() && !self.broker.addresses().is_empty() => {
                return Ok(());
            }
            Err(error) => {
                self.broker.stop(None);
                return Err((Level::Warn, error.to_string()));
            }
        };
        let announced = self.broker.announce(&addresses, transport);
        announced.map(drop).map_err(|error| (Level::Error, error))
    }

    /// Where services reach this Redis.
    fn addresses(&self, port: u16) -> Result<Vec<Address>, AddressError> {
        /// How many hosts are tried. If none of them can be reached, the others cannot either.
        const TRIED: usize = 10;

        let own: Vec<_> = match self.audience {
            Audience::Networks => {
                let own = broadcast_addresses(&self.selection)?;
                own.into_iter().map(|it| (it.into(), Some(it))).collect()
            }
            Audience::Hosts => {
                let hosts = self.hosts.iter().take(TRIED);
                let towards =
                    |it: &IpAddr| address_towards((*it, self.port).into(), &self.selection);
                let found = hosts.map(towards).reduce(Result::or);
                found
                    .transpose()?
                    .map(|own| (own, None))
                    .into_iter()
                    .collect()
            }
        };
        let (open, closed): (Vec<_>, Vec<_>) = own
            .into_iter()
            .map(|(host, interface): (IpAddr, _)| (SocketAddr::new(host, port), interface))
            .partition(|(address, _)| is_listened_on(*address) != Some(false));
        if open.is_empty() && !closed.is_empty() {
            let closed: Vec<_> = closed.iter().map(|it| it.0.to_string()).collect();
            return Err(AddressError::NotListening(closed.join(", ")));
        }
        let address = |(address, interface): (SocketAddr, _)| Address {
            host: address.ip().to_string(),
            port,
            interface,
        };
        Ok(open.into_iter().map(address).collect())
    }

    /// Writes what the announcers report to Redis' log.
    fn report(&mut self) {
        let lines = self.broker.lines().into_iter();
        let lines = lines.map(|(level, _, line)| (level, line));
        self.shared.notes().lines.extend(lines);
    }
}

/// Waits until the thread is woken, or its time is up.
fn wait(wakeups: &mut UnixStream) {
    // If the buffer is full, there may be more to read.
    while matches!(wakeups.read(&mut [0; 64]), Ok(64)) {}
}

/// The state of Redis now, from what the main thread has recorded.
fn current_state(notes: &Notes, now: Instant, signaled_at: Option<Instant>) -> State {
    let silent = |level, reason: &str| State::Silent(level, reason.to_owned());
    if signaled_at.is_some_and(|at| notes.recorded_at < at + STOPS_WITHIN) {
        return silent(Level::Info, "it got a signal to stop");
    }
    if notes
        .busy_since
        .is_some_and(|since| now - since >= MAX_BUSY)
    {
        return silent(Level::Info, "it is saving or loading its data");
    }
    if now.saturating_duration_since(notes.recorded_at) >= HANGING {
        return silent(Level::Warn, "it hangs");
    }
    notes.state.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redis_that_does_not_serve_is_not_announced() {
        let start = Instant::now();
        let serving = State::Serving(6379, Transport::Plain);
        let mut notes = Notes {
            state: serving.clone(),
            recorded_at: start,
            busy_since: None,
            hosts: None,
            lines: Vec::new(),
            must_stop: false,
        };
        let ms = Duration::from_millis;
        let is_serving =
            |notes: &Notes, now, signal| current_state(notes, start + ms(now), signal) == serving;

        assert!(is_serving(&notes, 4_999, None));
        assert!(!is_serving(&notes, 5_000, None));

        notes.busy_since = Some(start);
        assert!(is_serving(&notes, 19, None));
        assert!(!is_serving(&notes, 20, None));

        // After a signal it is not announced, unless it still serves clients after a second.
        notes.busy_since = None;
        assert!(!is_serving(&notes, 100, Some(start)));
        notes.recorded_at = start + ms(1000);
        assert!(is_serving(&notes, 1000, Some(start)));
    }
}
