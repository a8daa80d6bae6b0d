//! Announces a broker by sending `up` at every interval and `down` on shutdown.
//!
//! A *round* sends one announcement to all destinations.

use std::mem;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use imqueue_common::{Level, Waker, unix_millis};
use imqueue_membership::{Announcement, DatagramKind};
use tokio::select;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use self::destinations::Destinations;
use self::rounds::{Rounds, SendReport};
use self::signer::Signer;
use crate::clock::now;
use crate::inbox::{Inbox, LogQueue};
use crate::key_file::KeyFile;
use crate::thread::{RuntimeGuard, Task};
use crate::{LogCode, LogRecord, StartError};

pub use self::destinations::{DEFAULT_PORT, Destination};
pub use self::rounds::AnnouncerStats;

mod destinations;
mod rounds;
mod signer;
#[cfg(test)]
mod tests;

/// Options for an [`Announcer`].
#[derive(Clone, Debug)]
pub struct AnnouncerOptions {
    /// What to send, and how often.
    pub announcement: Announcement,
    /// Where to send it. This can start out empty and be filled in with
    /// [`Announcer::set_destinations`].
    ///
    /// Limited broadcasts (255.255.255.255, RFC 919) go out on every interface that's up, except
    /// for loopback and point-to-point links. Interfaces are listed again on each round. If none
    /// are suitable, or the broker's address is loopback, the broadcast only reaches this host.
    pub destinations: Vec<Destination>,
    /// If set, broadcasts to 255.255.255.255 only go out on the interface with this address. If
    /// there's no such interface, `up` fails and `down` goes out on the others.
    pub interface: Option<Ipv4Addr>,
    /// The path to the fleet's key file, or `None` to leave announcements unsigned.
    pub key_file: Option<PathBuf>,
}

/// Announces one broker until it's stopped or dropped.
#[derive(Debug)]
pub struct Announcer {
    /// Declared before the guard so that it's dropped first. The guard may wait for the task, which
    /// keeps running as long as this sender exists.
    commands: UnboundedSender<AnnouncerCommand>,
    shared: Arc<Shared>,
    _guard: RuntimeGuard,
}

#[derive(Debug)]
enum AnnouncerCommand {
    SetDestinations(Vec<Destination>),
    SetHeartbeat(Option<DatagramKind>),
    /// Sends `down` and exits. If there's a deadline, skips any repeats that would probably miss
    /// it.
    Stop(Option<Instant>),
}

/// State shared between an announcer and its task.
#[derive(Debug)]
struct Shared {
    log_records: Inbox<LogQueue>,
    status: Mutex<AnnouncerStatus>,
}

#[derive(Debug, Default)]
struct AnnouncerStatus {
    stats: AnnouncerStats,
    /// The first error from the last round, if nothing in it could be sent.
    not_ready_reason: Option<String>,
}

impl Announcer {
    /// Starts announcing immediately on the network thread. Logs `announceStarted` once the first
    /// datagram is sent.
    ///
    /// # Errors
    ///
    /// Fails without announcing anything if the key file is unusable or the thread can't be
    /// started.
    pub fn start(options: AnnouncerOptions, waker: Waker) -> Result<Self, StartError> {
        if let Some(path) = &options.key_file {
            KeyFile::check(path)?;
        }
        let guard = RuntimeGuard::acquire()?;
        let (commands, task) = AnnouncerTask::new(options, waker);
        let shared = Arc::clone(&task.shared);
        guard.spawn(task);
        Ok(Self {
            commands,
            shared,
            _guard: guard,
        })
    }

    /// Switches to sending `kind`, starting immediately. `None` pauses the heartbeats.
    pub fn set_heartbeat(&self, kind: Option<DatagramKind>) {
        self.command(AnnouncerCommand::SetHeartbeat(kind));
    }

    /// Stops the heartbeats, sends `down` to every destination three times, and then logs
    /// `announceStopped`. It's safe to drop the announcer right after calling this. If nothing was
    /// ever announced, `down` is skipped.
    pub fn stop(&self) {
        self.command(AnnouncerCommand::Stop(None));
    }

    /// Like [`stop`](Self::stop), but skips any repeats that probably wouldn't finish by
    /// `deadline`. The first `down` always goes to every destination.
    pub fn stop_by(&self, deadline: Instant) {
        self.command(AnnouncerCommand::Stop(Some(deadline)));
    }

    /// Replaces the destinations. New ones get an announcement immediately, but removed ones aren't
    /// sent a `down`.
    pub fn set_destinations(&self, destinations: Vec<Destination>) {
        self.command(AnnouncerCommand::SetDestinations(destinations));
    }

    /// Returns a snapshot of the counters.
    pub fn stats(&self) -> AnnouncerStats {
        self.shared.status().stats
    }

    /// Returns the reason if the last round failed completely. Returns `None` if anything was sent
    /// or there are no destinations.
    pub fn not_ready_reason(&self) -> Option<String> {
        self.shared.status().not_ready_reason.clone()
    }

    /// Takes the pending log records and rearms the waker.
    pub fn take(&self) -> Vec<LogRecord> {
        self.shared.log_records.take(LogQueue::take)
    }

    fn command(&self, command: AnnouncerCommand) {
        // This only fails if the announcer has already stopped.
        self.commands.send(command).ok();
    }
}

impl Drop for Announcer {
    /// Stops the heartbeats, after which the waker is never called. Unless [`stop`](Self::stop) was
    /// called first, no `down` is sent and services have to wait for the broker to time out.
    fn drop(&mut self) {
        self.shared.log_records.close();
    }
}

impl Shared {
    fn status(&self) -> MutexGuard<'_, AnnouncerStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The part of an announcer that runs on the network thread.
#[derive(Debug)]
struct AnnouncerTask {
    signer: Signer,
    commands: UnboundedReceiver<AnnouncerCommand>,
    destinations: Destinations,
    rounds: Rounds,
    shared: Arc<Shared>,
    /// What each round sends, or `None` while paused.
    kind: Option<DatagramKind>,
    /// Whether at least one announcement has been sent.
    announced: bool,
    /// Whether any send failed in the last round.
    failing: bool,
    /// Stored here so that a stop still completes if a panic restarts the task.
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Running,
    Stopping { deadline: Option<Instant> },
}

/// How often to reload the key file.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// How many times to send `down`, in case of packet loss. If every copy is lost, the broker simply
/// times out.
const DOWN_REPEATS: usize = 3;

impl Task for AnnouncerTask {
    async fn run(&mut self) {
        self.refresh_keys();
        let mut next_refresh = rounds::every(REFRESH_INTERVAL);
        next_refresh.reset();
        let mut next_round = rounds::every(self.signer.interval());
        let deadline = loop {
            if let State::Stopping { deadline } = self.state {
                break deadline;
            }
            select! {
                biased;
                command = self.commands.recv() => match command {
                    Some(AnnouncerCommand::SetDestinations(destinations)) => {
                        self.destinations.replace(destinations);
                        self.send_to_new();
                    }
                    Some(AnnouncerCommand::SetHeartbeat(kind)) => {
                        self.kind = kind;
                        self.send_to_all();
                    }
                    Some(AnnouncerCommand::Stop(deadline)) => {
                        self.state = State::Stopping { deadline };
                    }
                    None => return,
                },
                () = self.destinations.resolved() => self.send_to_new(),
                _ = next_refresh.tick(), if self.signer.has_key_file() => {
                    if self.refresh_keys() {
                        self.send_to_all();
                    }
                }
                _ = next_round.tick() => self.send_to_all(),
            }
        };
        if self.announced {
            self.send_downs(deadline);
        }
        self.log(LogRecord::new(
            Level::Info,
            LogCode::AnnounceStopped,
            "stopped announcing",
        ));
    }

    fn report_panic(&mut self, now: Instant, message: &Arc<str>) {
        let record = LogRecord::panicked(message);
        self.shared
            .log_records
            .post(|queue| queue.push(now, record));
    }
}

impl AnnouncerTask {
    fn new(options: AnnouncerOptions, waker: Waker) -> (UnboundedSender<AnnouncerCommand>, Self) {
        let (sender, commands) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            log_records: Inbox::new(waker),
            status: Mutex::default(),
        });
        let interface = match options.announcement.is_loopback() {
            true => Some(Ipv4Addr::LOCALHOST),
            false => options.interface,
        };
        let task = Self {
            signer: Signer::new(options.announcement, options.key_file.as_deref()),
            commands,
            destinations: Destinations::new(options.destinations, interface),
            rounds: Rounds::default(),
            shared,
            kind: Some(DatagramKind::Up),
            announced: false,
            failing: false,
            state: State::Running,
        };
        (sender, task)
    }

    fn send_to_all(&mut self) {
        let Some(kind) = self.kind else { return };
        let datagram = self.signer.datagram(now(), unix_millis(), kind);
        self.send_round(kind, &datagram);
    }

    fn send_round(&mut self, kind: DatagramKind, datagram: &[u8]) {
        let routes = self.destinations.routes(kind);
        let report = self.rounds.send_to_all(datagram, routes);
        let sent_nothing = report.stats.sent == 0;
        let failure = self.report(report);
        if self.failing && failure.is_none() {
            let text = "announcements resumed";
            self.log(LogRecord::new(Level::Info, LogCode::AnnounceResumed, text));
        }
        self.failing = failure.is_some();
        self.shared.status().not_ready_reason = failure.filter(|_| sent_nothing);
    }

    /// Sends to any destinations that weren't in the last round.
    fn send_to_new(&mut self) {
        let Some(kind) = self.kind else { return };
        let routes = self.destinations.routes(kind);
        let datagram = self.signer.datagram(now(), unix_millis(), kind);
        let report = self.rounds.send_to_new(&datagram, routes);
        self.failing |= self.report(report).is_some();
    }

    /// Reloads the key file and returns whether the signing key changed.
    fn refresh_keys(&mut self) -> bool {
        let (mut problem, previous) = (None, self.signer.key());
        self.signer.refresh(|error| problem = Some(error));
        if let Some(error) = problem {
            self.log(LogRecord::key_file(&error));
        }
        let key = self.signer.key().filter(|key| Some(*key) != previous);
        if let Some(key) = key {
            let text = format!("signing with the key {key}");
            self.log(LogRecord::new(Level::Info, LogCode::KeysLoaded, text));
        }
        key.is_some()
    }

    fn send_downs(&mut self, deadline: Option<Instant>) {
        let datagram = self
            .signer
            .datagram(now(), unix_millis(), DatagramKind::Down);
        for _ in 0..DOWN_REPEATS {
            let started = now();
            self.send_round(DatagramKind::Down, &datagram);
            let finished = now();
            // Assume the next round will take as long as this one did.
            if deadline.is_some_and(|deadline| finished + (finished - started) >= deadline) {
                return;
            }
        }
    }

    /// Updates the counters and logs the outcome of a round. Returns the first failure, if any.
    fn report(&mut self, mut report: SendReport) -> Option<String> {
        for (name, error) in self.destinations.unresolved() {
            report.stats.failed += 1;
            let failure = || (name.to_string(), Arc::clone(error));
            report.failure.get_or_insert_with(failure);
        }
        self.shared.status().stats += report.stats;
        if report.stats.sent > 0 && !mem::replace(&mut self.announced, true) {
            self.log(LogRecord::new(
                Level::Info,
                LogCode::AnnounceStarted,
                "announced",
            ));
        }
        let (destination, error) = report.failure?;
        let text = format!("announcing to {destination} failed: {error}; trying again");
        self.log(LogRecord::throttled(
            Level::Warn,
            LogCode::AnnounceFailed,
            text,
        ));
        Some(format!("{destination}: {error}"))
    }

    fn log(&self, record: LogRecord) {
        let post = |queue: &mut LogQueue| queue.push(now(), record);
        self.shared.log_records.post(post);
    }
}
