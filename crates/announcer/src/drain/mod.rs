//! `imq-announcer drain` moves a broker's messages to the other brokers. `plan.rs` makes the
//! decisions, and this file carries them out:
//!
//! 1. Take the lock, then find the queues and brokers with room for them. If there's no room, stop
//!    without changing anything.
//! 2. *Stage* the queues by renaming their keys, since core 2.x's manager deletes queues on `down`.
//! 3. Write the key that makes the sidecar or module announce `down`.
//! 4. Move batches (`turns.rs`), scan, and stage new messages. Repeat this *pass* until Redis is
//!    empty and no more messages arrive. A snapshot of the keys has the last word.
//! 5. Write the key that tells rpc clients the drain succeeded, and give them a moment to see it.
//!
//! The broker being drained is the *source*, and the others are *targets*. A batch is only deleted
//! from the source once its target confirms the write, so a failure can duplicate one batch but
//! can't lose it.

mod blockers;
mod error;
mod keys;
mod list;
mod peers;
mod plan;
mod report;
mod scan;
mod source;
mod target;
mod turns;

use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};
use std::mem;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

use imqueue_redis::{ConnectionInfo, with_timeout};
use indicatif::HumanBytes;
use tokio::time::{sleep, timeout, timeout_at};
use tracing::{error, info, warn};

use self::blockers::Blockers;
use self::error::DrainError;
pub(crate) use self::list::{Credentials, ListEntry};
pub(crate) use self::peers::Discovery;
use self::peers::Peers;
use self::plan::{Fill, Plan, QUIET_PERIOD, Reclaim};
use self::source::{Phase, RESPONSE_TIMEOUT, Source, SourceError};
use self::target::CHECK_TIMEOUT;
use crate::log::{self, PROGRESS};
use crate::signals::Signals;

/// Minimum length of a pass, except during [`HANDOVER`].
const PASS: Duration = Duration::from_millis(100);

/// How long to run much shorter passes after requesting `down`. When core 2.x's manager receives
/// the `down`, it deletes any messages that we haven't staged yet.
const HANDOVER: Duration = Duration::from_secs(3);

/// How long a pass may spend moving messages, as a multiple of the last scan's duration. This keeps
/// slow scans from taking up most of the drain.
const MOVE_TO_SCAN_RATIO: u32 = 10;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// With `--stopping`, how long before the timeout we stop waiting for running jobs and move their
/// leases.
const FORCE_MOVE_WINDOW: Duration = Duration::from_secs(2);

/// Grace period for the in-flight batch after a timeout or signal. It also limits each cleanup
/// step.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to keep announcing `down` after the drain, so there's time to stop Redis.
const TIME_TO_STOP: Duration = Duration::from_secs(60);

/// How long to wait after a successful drain so that rpc clients notice it. Clients with in-flight
/// calls poll four times a second, and would resend those calls if Redis stopped first.
const REPORT_TIME: Duration = Duration::from_secs(1);

pub(crate) struct DrainOptions {
    pub(crate) source: ConnectionInfo,
    pub(crate) discovery: Discovery,
    /// The brokers' heartbeat interval.
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
    pub(crate) prefixes: Vec<String>,
    pub(crate) dry_run: bool,
    /// Whether Redis will stop even if the drain fails, as it does after a preStop hook.
    pub(crate) stopping: bool,
}

type Result<T> = std::result::Result<T, DrainError>;

/// Runs the drain. Unless it's a dry run, success means that Redis is empty and messages have
/// stopped arriving.
pub(crate) async fn run(options: DrainOptions, mut signals: Signals) -> ExitCode {
    let addr = options.source.addr.clone();
    let drain = tokio::select! {
        drain = Drain::new(options) => drain,
        () = signals.received() => Err(DrainError::Interrupted),
    };
    let mut drain = match drain {
        Ok(drain) => drain,
        Err(error) => {
            error!("{addr} was not drained: {error}");
            return ExitCode::FAILURE;
        }
    };
    // On a signal or timeout, the drain normally stops between batches, which avoids duplicates.
    // `cut_off` only cancels it if it hangs.
    let (interrupter, deadline) = (Rc::clone(&drain.is_interrupted), drain.deadline);
    let cut_off = async {
        interrupter.set(
            timeout_at(deadline.into(), signals.received())
                .await
                .is_ok(),
        );
        sleep(SHUTDOWN_TIMEOUT).await;
        match interrupter.get() {
            true => DrainError::Interrupted,
            false => DrainError::Timeout("a Redis server is not responding"),
        }
    };
    let result = tokio::select! {
        result = drain.execute() => result,
        error = cut_off => Err(error),
    };
    if drain.options.dry_run {
        report::print_plan(&drain.plan, &drain.peers).ok();
        match &result {
            Ok(()) => {}
            Err(DrainError::Foreign) => {
                error!("{addr} would keep lists or sorted sets that are not queues")
            }
            Err(error) => error!("{addr} cannot be drained: {error}"),
        }
    } else {
        drain.clean_up(&result).await;
        let moved = drain.moved();
        match &result {
            Ok(()) => info!("{addr} is empty: {moved} messages were moved. It can be stopped"),
            Err(error) => error!("{addr} was not emptied: {error}. {moved} messages were moved"),
        }
        report::log_moved(&drain.peers);
    }
    result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

struct Drain {
    options: DrainOptions,
    source: Source,
    peers: Peers,
    /// The plan from the last scan.
    plan: Plan,
    scan_time: Duration,
    write_stats: Option<String>,
    deadline: Instant,
    is_interrupted: Rc<Cell<bool>>,
    leaving_since: Option<Instant>,
    last_arrival: Instant,
    /// When the idle targets were last checked.
    checked_at: Instant,
    /// The queue that was served last. The next pass resumes after it.
    last_turn: String,
    /// Queues that had a reader on the source when the drain started.
    read_queues: BTreeSet<String>,
    blockers: Blockers,
    /// How many of the targets' free bytes the messages don't need.
    room_for_reasons: u64,
}

impl Drain {
    async fn new(options: DrainOptions) -> Result<Self> {
        let started_at = Instant::now();
        let peers = Peers::new(
            options.source.clone(),
            options.discovery.clone(),
            options.interval,
        )
        .await?;
        let connect = async || {
            let mut source = Source::open(options.source.clone()).await?;
            Ok::<_, SourceError>((source.write_stats().await?, source))
        };
        let (write_stats, source) = loop {
            let time_left = options.timeout.saturating_sub(started_at.elapsed());
            match with_timeout(time_left.max(RETRY_DELAY), connect()).await {
                Err(error) if options.stopping && error.is_transient() && !time_left.is_zero() => {
                    log::warn_once(&format!("waiting: {error}"));
                    sleep(RETRY_DELAY).await;
                }
                result => break result?,
            }
        };
        Ok(Self {
            write_stats,
            source,
            peers,
            plan: Plan::default(),
            scan_time: Duration::ZERO,
            deadline: started_at + options.timeout,
            is_interrupted: Rc::default(),
            leaving_since: None,
            last_arrival: started_at,
            checked_at: started_at,
            last_turn: String::new(),
            read_queues: BTreeSet::new(),
            blockers: Blockers::default(),
            room_for_reasons: 0,
            options,
        })
    }

    /// Runs the drain until it finishes or hits a permanent error.
    async fn execute(&mut self) -> Result<()> {
        let mut progress_at = Instant::now();
        let mut logged = HashSet::new();
        loop {
            let moved = self.moved();
            let result = match self.leaving_since {
                None => self.prepare().await.map(|()| self.options.dry_run),
                Some(since) => self.pass(since).await,
            };
            if result.is_ok() || self.moved() > moved {
                progress_at = Instant::now();
            }
            match result {
                Ok(true) => {
                    self.source.verify_no_loss().await?;
                    return self
                        .plan
                        .foreign
                        .is_empty()
                        .then_some(())
                        .ok_or(DrainError::Foreign);
                }
                _ if self.is_interrupted.get() => return Err(DrainError::Interrupted),
                Ok(false) if self.must_stop() => return Err(self.timeout_error()),
                Ok(false) => {}
                Err(error)
                    if self.must_stop() || !self.should_retry(&error, progress_at.elapsed()) =>
                {
                    return Err(error);
                }
                Err(error) => {
                    let kind = mem::discriminant(&error);
                    if (self.options.stopping || matches!(error, DrainError::Source(_)))
                        && logged.insert(kind)
                    {
                        warn!("waiting: {error}");
                    }
                    sleep(RETRY_DELAY).await;
                    self.peers.check_all().await;
                }
            }
        }
    }

    /// Whether to retry after `error`. `stalled_for` is the time since the drain last made
    /// progress.
    fn should_retry(&self, error: &DrainError, stalled_for: Duration) -> bool {
        let has_started = self.leaving_since.is_some();
        match error {
            DrainError::Source(error) => has_started || error.is_transient(),
            _ if self.options.stopping && !self.options.dry_run => true,
            DrainError::NoTarget(_) if has_started => stalled_for < RESPONSE_TIMEOUT,
            // A heartbeat may have been lost.
            _ => stalled_for < 2 * self.options.interval + RETRY_DELAY,
        }
    }

    /// Takes the lock, finds targets, stages the queues and requests `down` (steps 1 to 3 in the
    /// module docs).
    async fn prepare(&mut self) -> Result<()> {
        if !self.options.dry_run {
            self.source.lock(Phase::Planning).await?;
        }
        let limit = Instant::now() + self.options.interval + 2 * CHECK_TIMEOUT;
        self.peers.refresh(&self.source.run_id);
        while !self.peers.is_complete() && Instant::now() < limit && !self.must_stop() {
            sleep(PASS / 10).await;
            self.peers.refresh(&self.source.run_id);
        }
        // A target's own drain may have started since we connected to it.
        self.peers.check_all().await;
        self.scan(true).await?;
        let needed = self.plan.bytes();
        let has_room = match self.free() {
            // With no targets, the last broker can still leave, provided it's empty and idle.
            None => {
                self.plan.moves.is_empty()
                    && QUIET_PERIOD.min(self.elapsed()) <= self.last_arrival.elapsed()
            }
            // If Redis is stopping anyway, saving some messages is better than saving none.
            Some(free) => {
                needed <= free || (self.options.stopping && !self.options.dry_run && free > 0)
            }
        };
        if !has_room {
            return Err(self.no_room(needed));
        }
        self.room_for_reasons = self.free().unwrap_or_default().saturating_sub(needed);
        if !self.options.dry_run {
            info!(
                "moving {} messages ({}); targets: {}",
                self.plan.messages(),
                HumanBytes(needed),
                self.peers.capacities().count()
            );
            log::show_progress();
            self.source.stage(&mut self.plan.moves).await?;
            self.source.lock(Phase::Leaving).await?;
            self.last_arrival = Instant::now();
            self.leaving_since = Some(self.last_arrival);
        }
        Ok(())
    }

    /// Runs one pass (step 4 in the module docs). Returns whether the drain is done.
    async fn pass(&mut self, leaving_since: Instant) -> Result<bool> {
        let shortest = if leaving_since.elapsed() < HANDOVER {
            PASS / 50
        } else {
            PASS
        };
        let pass_deadline = Instant::now() + shortest.max(MOVE_TO_SCAN_RATIO * self.scan_time);
        let moves = mem::take(&mut self.plan.moves);
        if moves.is_empty() {
            let until_quiet = QUIET_PERIOD.saturating_sub(self.last_arrival.elapsed());
            // This also keeps the target connections from hitting an idle timeout.
            if self.checked_at.elapsed() > RETRY_DELAY {
                self.checked_at = Instant::now();
                self.peers.check_all().await;
            }
            sleep(shortest.max(self.scan_time.min(until_quiet))).await;
        }
        let moved = self.move_batches(moves, pass_deadline).await;
        if self.must_stop() && self.scan_time > PASS {
            return moved.and(Err(DrainError::Timeout("messages may be left")));
        }
        let quiet_for = self.last_arrival.elapsed();
        let has_arrivals = self.scan(false).await?;
        self.source.stage(&mut self.plan.moves).await?;
        moved?;
        if has_arrivals || !self.plan.is_done(quiet_for) {
            return Ok(false);
        }
        let keys = scan::snapshot(&mut self.source, self.scan_time).await?;
        let clients = self.source.clients().await?;
        let prefixes = &self.options.prefixes;
        let snapshot = Plan::new(keys, clients.as_deref(), prefixes, Reclaim::None);
        Ok(self.plan.is_confirmed_by(&snapshot))
    }

    /// Scans the source and rebuilds the plan. Returns whether any new messages arrived.
    async fn scan(&mut self, measure: bool) -> Result<bool> {
        let started_at = Instant::now();
        let reclaim = if self.options.stopping
            && self.deadline < started_at + FORCE_MOVE_WINDOW
            && !self.plan.running.is_empty()
        {
            log::warn_once(
                "Redis is about to stop: moving the jobs that are still running. Jobs from stock \
                 services may run twice",
            );
            Reclaim::All
        } else if self.last_arrival.elapsed() >= QUIET_PERIOD {
            // Wait for the quiet period before moving expired leases. Old versions of core compute
            // the expiry before they block on a pop, so a new lease can look expired.
            Reclaim::ExpiredAt(imqueue_common::unix_millis())
        } else {
            Reclaim::None
        };
        self.peers.refresh(&self.source.run_id);
        let keys = scan::scan(&mut self.source, measure).await?;
        let clients = self.source.clients().await?;
        let stats = self.source.write_stats().await?;
        self.plan = Plan::new(keys, clients.as_deref(), &self.options.prefixes, reclaim);
        self.scan_time = started_at.elapsed();
        PROGRESS.set_length(self.moved() + self.plan.messages());

        let has_arrivals = self.plan.has_arrivals(stats != self.write_stats);
        self.write_stats = stats;
        if has_arrivals {
            self.last_arrival = Instant::now();
        }
        let clients = clients.unwrap_or_default();
        self.blockers
            .add_senders(mem::take(&mut self.source.senders));
        match self.leaving_since {
            None => {
                let readers = clients.into_iter().filter(|client| client.is_reader);
                self.read_queues = readers.map(|reader| reader.queue).collect();
            }
            // Until then, services are still learning that the broker is leaving.
            Some(since) if since.elapsed() > HANDOVER => {
                self.blockers
                    .report(has_arrivals, &self.plan.running, &clients);
            }
            Some(_) => {}
        }
        Ok(has_arrivals)
    }

    /// Requeues any messages that weren't moved, and logs the keys left behind.
    async fn clean_up(&mut self, result: &Result<()>) {
        PROGRESS.finish_and_clear();
        let is_drained = matches!(result, Ok(()) | Err(DrainError::Foreign));
        let keep_leaving = if is_drained || self.options.stopping || self.source.was_leaving {
            TIME_TO_STOP
        } else {
            Duration::ZERO
        };
        if let Err(error) = with_timeout(
            SHUTDOWN_TIMEOUT,
            self.source.release(keep_leaving, is_drained),
        )
        .await
        {
            warn!(
                "cannot clean up: {error}. The sidecar or module will restore the staged messages"
            );
        } else if !is_drained
            && !matches!(timeout(SHUTDOWN_TIMEOUT, self.scan(false)).await, Ok(Ok(_)))
        {
            warn!("cannot count the remaining messages");
        } else {
            report::log_left(&self.plan);
        }
        if self
            .leaving_since
            .is_some_and(|since| since.elapsed() > HANDOVER)
            && self.peers.is_source_announced()
        {
            let cause = match self.options.discovery {
                Discovery::List(_) => "in --to. If services list it too, they may send more",
                Discovery::Heartbeats(_) => {
                    "announced, so services may send more: its announcer ignores the drain"
                }
            };
            warn!("this Redis is still {cause}");
        }
        self.peers.check_all().await;
        self.peers.warn_about_unread_queues(&self.read_queues).await;
        if is_drained {
            sleep(REPORT_TIME.min(self.deadline.saturating_duration_since(Instant::now()))).await;
        }
    }

    /// How full the targets may get. With `--stopping`, we save the headroom for the second half of
    /// the timeout, in case a new broker shows up first.
    fn fill(&self) -> Fill {
        match self.options.stopping && self.elapsed() > self.options.timeout / 2 {
            true => Fill::LastResort,
            false => Fill::LeaveHeadroom,
        }
    }

    /// Total free bytes across all targets, or `None` if there are no targets.
    fn free(&self) -> Option<u64> {
        self.peers
            .capacities()
            .map(|(_, capacity)| capacity.free(self.fill()))
            .reduce(u64::saturating_add)
    }

    fn no_room(&self, needed: u64) -> DrainError {
        match self.free() {
            Some(free) => DrainError::NoRoom { needed, free },
            None => DrainError::NoTarget(report::skipped(&self.peers)),
        }
    }

    fn timeout_error(&self) -> DrainError {
        DrainError::Timeout(if !self.plan.running.is_empty() {
            "jobs are still running"
        } else if self.last_arrival.elapsed() < QUIET_PERIOD {
            "messages may still arrive: Redis has not been idle for 6 s"
        } else {
            "messages are left"
        })
    }

    fn moved(&self) -> u64 {
        self.peers.all.iter().map(|peer| peer.moved).sum()
    }

    fn elapsed(&self) -> Duration {
        (self.deadline - self.options.timeout).elapsed()
    }

    fn must_stop(&self) -> bool {
        self.is_interrupted.get() || self.deadline <= Instant::now()
    }
}
