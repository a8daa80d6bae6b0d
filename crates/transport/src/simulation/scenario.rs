//! What a seed chooses: the settings, the special calls, and the faults.

use std::time::Duration;

use fastrand::Rng;

use super::bug::Bug;
use super::{ms, seconds};

pub(super) const BROKERS: [&str; 3] = ["broker0", "broker1", "broker2"];
pub(super) const SERVICES: [&str; 2] = ["service0", "service1"];
/// The client that faults hit.
pub(super) const CLIENT: &str = "client";
/// A client whose calls must keep working while a fault affects the first client.
pub(super) const SECOND_CLIENT: &str = "client2";

/// The default `maxOutboxBytes`. The small size below fits about five messages.
const OUTBOX_BYTES: usize = 64_000_000;
const SMALL_OUTBOX_BYTES: usize = 5000;

pub(super) type Host = &'static str;

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) at_least_once: bool,
    /// Implied by `at_least_once`. On its own, this stands for core's `safeDelivery`.
    pub(super) has_leases: bool,
    /// Whether brokers are discovered through heartbeats rather than from a list.
    pub(super) has_heartbeats: bool,
    /// Whether the brokers allow only the commands of core's published ACL.
    pub(super) has_core_acl: bool,
    /// Whether core refuses a reply after `destroy()`, as it does from version 3.5.2.
    pub(super) refuses_late_replies: bool,
    pub(super) concurrency: Option<usize>,
    pub(super) call_timeout: Option<Duration>,
    pub(super) outbox_bytes: usize,
    /// Whether pages, rounds and searches are so small that a few messages exceed them.
    pub(super) has_small_limits: bool,
    pub(super) has_second_client: bool,
    pub(super) lease_ttl: Duration,
    pub(super) handler_timeout: Duration,
    /// Calls that start before the first fault. Ordinary traffic runs alongside them throughout.
    pub(super) special_calls: Vec<Work>,
    /// The number of calls sent at startup to a second queue, where they have to wait their turn.
    pub(super) backlog: usize,
    /// This many jobs and calls are scheduled at the start, to run long after the first fault.
    pub(super) scheduled: usize,
    /// Who calls `clear()` on a queue of scheduled messages, before the first fault.
    pub(super) cleared_by: Option<Host>,
    /// Whether the client publishes events in such quick succession that any detour reorders them.
    pub(super) has_event_stream: bool,
    /// The faults, each followed by a pause. A fault begins once the previous one has healed and
    /// its pause has elapsed.
    pub(super) faults: Vec<(Fault, Duration)>,
    /// Whether faults overlap. If so, each pause is measured from the start of the preceding fault,
    /// and each fault may delay a message for longer.
    pub(super) faults_overlap: bool,
    /// The bug to plant. Only used to test the checker.
    pub(super) bug: Option<Bug>,
}

/// What the handler of a message does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Work {
    Takes(Duration),
    /// Calls its own service, and waits for the answer.
    CallsOwnService,
    NeverEnds,
    /// Blocks the event loop of its process.
    Blocks(Duration),
    KillsProcess(Death),
    /// The packet cannot be decoded.
    Undecodable,
}

impl Work {
    /// How long the handler takes by itself. `None` if it never ends.
    pub(super) fn duration(self) -> Option<Duration> {
        match self {
            Self::Takes(time) | Self::Blocks(time) => Some(time),
            Self::CallsOwnService => Some(ms(300)),
            Self::NeverEnds | Self::KillsProcess(_) | Self::Undecodable => None,
        }
    }
}

/// Which directions of a link are blocked.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Cut {
    Both,
    /// Replies to earlier commands, and heartbeats, still arrive.
    ToBroker,
    /// Commands still run.
    FromBroker,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Death {
    /// The process is killed, as if by SIGKILL or the OOM killer.
    Killed,
    /// The process calls `process.exit(1)`, which runs the exit hook.
    ExitWithError,
    /// A listener for uncaught exceptions calls `destroy()`, and then exits.
    ShutdownAfterException,
}

/// Why some processes don't use a broker that the others do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Miss {
    Undiscovered,
    Unreachable,
}

/// The data that survives a broker restart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Data {
    All,
    /// An append-only file can lose the last second of writes.
    AllButLastSecond,
    Nothing,
}

/// A fault to inject. Unless noted otherwise, the duration is how long it lasts. See `faults.rs`
/// for details.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    Crash(Host, Death),
    /// The process is killed, and the last messages that it has written never arrive.
    CrashWithUnsentReplies(Host),
    /// A call that kills each process that handles it.
    Poison(Death),
    /// Each service gets a new process, and the old one gets SIGTERM. The duration is the pause
    /// between services.
    Rollout(Duration),
    /// Like `Rollout`, but each old process gets SIGKILL after `destroy()`, as if its grace period
    /// had expired.
    RolloutWithKill(Duration),
    FreezeProcess(Host, Duration),
    /// The client is frozen for so long that the brokers close its connections, as on a paused virtual machine.
    SuspendClient(Duration),
    BlockEventLoop(Duration),
    /// The host's clock is off by this many milliseconds for the rest of the run.
    ClockSkew(Host, i64),
    /// Cuts the link between one process and one broker.
    CutLink(Host, Host, Cut, Duration),
    /// Cuts one broker off from every process.
    CutBroker(Host, Duration),
    FreezeBroker(Host, Duration),
    SlowBroker(Host, Duration),
    FullBroker(Host, Duration),
    /// For a moment, the broker closes each connection instead of replying.
    ResetConnections(Host),
    /// A firewall forgets the open connections whose names contain this string, and swallows their
    /// replies.
    SwallowReplies(Host, &'static str),
    /// The broker closes the lease connections and refuses new connections.
    MaxClients(Host, Duration),
    RestartBroker(Host, Data, Duration),
    /// Like a restart, but connections aren't closed until the host is back, and the last pops
    /// never reach a consumer.
    PowerLoss(Host, Data, Duration),
    /// A host running both this service and this broker loses power.
    LoseHost(Host, Host, Data, Duration),
    /// A firewall rejects the connections between the client and this broker. Heartbeats still arrive.
    RefuseClient(Host, Duration),
    /// The broker closes the connection that the client reads replies on, and refuses new
    /// connections.
    RefuseReplyReader(Host, Duration),
    /// The broker is drained, stops, and starts again.
    Drain(Host),
    /// The broker stops after this time, before its drain is done.
    FailedDrain(Host, Duration),
    /// The broker is drained and replaced, and these hosts miss the new one.
    MissBroker(&'static [Host], Host, Miss, Duration),
}

impl Fault {
    /// Whether service processes keep sending heartbeats and all handlers run to completion. If so,
    /// no crash may be counted, and no long handler may run twice.
    pub(super) fn spares_handlers(self) -> bool {
        !self.ends_process()
            && !matches!(self, Self::FreezeProcess(host, _) | Self::CutLink(host, ..) if host != CLIENT)
    }

    pub(super) fn ends_process(self) -> bool {
        matches!(
            self,
            Self::Crash(..)
                | Self::CrashWithUnsentReplies(_)
                | Self::Poison(_)
                | Self::LoseHost(..)
                | Self::Rollout(_)
                | Self::RolloutWithKill(_)
        )
    }

    pub(super) fn is_rollout(self) -> bool {
        matches!(self, Self::Rollout(_) | Self::RolloutWithKill(_))
    }

    /// The broker that the fault disturbs.
    pub(super) fn broker(self) -> Option<Host> {
        self.hosts().into_iter().find(|host| BROKERS.contains(host))
    }

    /// The process that loses a broker or is frozen, if the fault affects only one.
    pub(super) fn only_process(self) -> Option<Host> {
        match self {
            Self::CutLink(host, ..) | Self::FreezeProcess(host, _) => Some(host),
            Self::SuspendClient(_) | Self::RefuseClient(..) | Self::RefuseReplyReader(..) => {
                Some(CLIENT)
            }
            _ => None,
        }
    }

    /// Returns whether the outage counts as a loss of the broker, or `None` if the fault causes no
    /// outage.
    pub(super) fn outage(self) -> Option<bool> {
        match self {
            Self::RestartBroker(..)
            | Self::PowerLoss(..)
            | Self::LoseHost(..)
            | Self::FailedDrain(..)
            | Self::SuspendClient(_) => Some(true),
            Self::CutLink(.., duration)
            | Self::CutBroker(_, duration)
            | Self::FreezeBroker(_, duration)
            | Self::RefuseClient(_, duration)
            | Self::RefuseReplyReader(_, duration) => Some(duration >= seconds(10)),
            Self::SwallowReplies(..) | Self::ResetConnections(_) => Some(false),
            _ => None,
        }
    }

    /// Whether a broker comes back with all its data before senders stop waiting for it, after 30 s.
    pub(super) fn is_clean_restart(self) -> bool {
        matches!(self, Self::RestartBroker(_, Data::All, downtime) if downtime < seconds(25))
    }

    /// The hosts that the fault affects. Overlapping faults never share a host.
    pub(super) fn hosts(self) -> Vec<Host> {
        match self {
            Self::Poison(_) | Self::Rollout(_) | Self::RolloutWithKill(_) => SERVICES.into(),
            Self::BlockEventLoop(_) | Self::ClockSkew(..) => Vec::new(),
            Self::SuspendClient(_) => vec![CLIENT],
            Self::LoseHost(service, broker, ..) => vec![service, broker],
            Self::Crash(host, _)
            | Self::CrashWithUnsentReplies(host)
            | Self::FreezeProcess(host, _)
            | Self::CutLink(_, host, ..)
            | Self::CutBroker(host, _)
            | Self::FreezeBroker(host, _)
            | Self::SlowBroker(host, _)
            | Self::FullBroker(host, _)
            | Self::ResetConnections(host)
            | Self::SwallowReplies(host, _)
            | Self::MaxClients(host, _)
            | Self::RestartBroker(host, ..)
            | Self::PowerLoss(host, ..)
            | Self::RefuseClient(host, _)
            | Self::RefuseReplyReader(host, _)
            | Self::MissBroker(_, host, ..)
            | Self::Drain(host)
            | Self::FailedDrain(host, _) => vec![host],
        }
    }

    /// Whether the broker loses its last second of writes. Redis itself then redelivers whatever
    /// was popped in that second.
    pub(super) fn forgets_last_second(self) -> bool {
        matches!(
            self,
            Self::RestartBroker(_, Data::AllButLastSecond, _)
                | Self::PowerLoss(_, Data::AllButLastSecond, _)
                | Self::LoseHost(_, _, Data::AllButLastSecond, _)
        )
    }

    fn random(random: &mut Rng) -> Self {
        let broker = BROKERS[random.usize(..BROKERS.len())];
        let service = SERVICES[random.usize(..SERVICES.len())];
        let process = if random.u8(..4) == 0 { CLIENT } else { service };
        let death = pick(
            random,
            [
                Death::Killed,
                Death::Killed,
                Death::ExitWithError,
                Death::ShutdownAfterException,
            ],
        );
        let duration = match random.bool() {
            true => between(random, ms(100), seconds(3)),
            false => between(random, seconds(3), seconds(15)),
        };
        let data = pick(random, [Data::All, Data::AllButLastSecond, Data::Nothing]);
        match random.u8(..64) {
            0..3 => Self::Crash(service, death),
            3..5 => Self::CrashWithUnsentReplies(service),
            5 => Self::Poison(death),
            6..10 => Self::Rollout(between(random, ms(100), seconds(6))),
            10 => Self::RolloutWithKill(between(random, ms(100), seconds(6))),
            11..14 => Self::FreezeProcess(process, duration),
            14..17 => Self::BlockEventLoop(duration),
            17..19 => Self::ClockSkew(service, pick(random, [-600_000, -15_000, 15_000, 600_000])),
            19..22 => Self::CutLink(process, broker, Cut::Both, duration),
            22..25 => Self::CutBroker(broker, duration),
            25..27 => Self::FreezeBroker(broker, duration),
            27..29 => Self::SlowBroker(broker, duration),
            29..31 => Self::FullBroker(broker, duration),
            31..33 => Self::ResetConnections(broker),
            33 => Self::SwallowReplies(broker, pick(random, [":reader:", ":leases:", ":writer"])),
            34 => Self::MaxClients(broker, duration),
            35..39 => Self::RestartBroker(broker, data, duration),
            39..42 => Self::PowerLoss(broker, data, duration),
            42..48 => Self::LoseHost(service, broker, data, duration),
            // Occasionally, make this last longer than `cleanup` waits.
            48 if random.u8(..5) == 0 => Self::RefuseClient(broker, seconds(75)),
            48 => Self::RefuseClient(broker, duration),
            49 => Self::RefuseReplyReader(broker, 2 * duration),
            50 => Self::FailedDrain(broker, between(random, ms(100), seconds(6))),
            51 => Self::CutLink(process, broker, Cut::ToBroker, duration),
            52 => Self::CutLink(process, broker, Cut::FromBroker, duration),
            // Half of these last for longer than `cleanup` waits.
            53 => Self::SuspendClient(pick(random, [seconds(20), seconds(100)])),
            54..59 => Self::MissBroker(
                pick(random, [&SERVICES[..], &SERVICES, &[CLIENT]]),
                broker,
                pick(random, [Miss::Undiscovered, Miss::Unreachable]),
                duration,
            ),
            _ => Self::Drain(broker),
        }
    }
}

impl Scenario {
    /// The settings that the README recommends, with ordinary traffic and no faults.
    pub(super) fn recommended(seed: u64) -> Self {
        Self {
            seed,
            at_least_once: true,
            has_leases: true,
            has_heartbeats: true,
            has_core_acl: false,
            refuses_late_replies: false,
            concurrency: None,
            call_timeout: None,
            outbox_bytes: OUTBOX_BYTES,
            has_small_limits: false,
            has_second_client: false,
            lease_ttl: seconds(300),
            handler_timeout: seconds(1800),
            special_calls: Vec::new(),
            backlog: 0,
            scheduled: 0,
            cleared_by: None,
            has_event_stream: false,
            faults: Vec::new(),
            faults_overlap: false,
            bug: None,
        }
    }

    pub(super) fn random(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let (at_least_once, has_leases) = match random.u8(..10) {
            0..2 => (false, false),
            2 => (false, true),
            _ => (true, true),
        };
        let mut scenario = Self {
            at_least_once,
            has_leases,
            has_heartbeats: random.bool(),
            has_core_acl: random.u8(..10) == 0,
            refuses_late_replies: random.bool(),
            concurrency: pick(random, [None, None, Some(20), Some(50)]),
            call_timeout: pick(random, [None, None, Some(seconds(8)), Some(seconds(90))]),
            outbox_bytes: if random.u8(..10) == 0 {
                SMALL_OUTBOX_BYTES
            } else {
                OUTBOX_BYTES
            },
            has_small_limits: random.bool(),
            has_second_client: random.u8(..4) == 0,
            lease_ttl: pick(random, [seconds(5), seconds(300)]),
            backlog: pick(random, [0, 0, 10, 30]),
            ..Self::recommended(seed)
        };
        scenario.add_special_calls(random);
        let fault_count = pick(random, [1, 1, 2, 3]);
        while scenario.faults.len() < fault_count {
            let fault = Fault::random(random);
            if at_least_once || !fault.forgets_last_second() {
                // A process that has vanished counts as a fault until its leases are taken over. An earlier
                // fault of their broker would be an overlap, and would delay them for as long as it lasts.
                let shortest_pause = seconds(if fault.ends_process() { 7 } else { 3 });
                scenario
                    .faults
                    .push((fault, shortest_pause + between(random, ms(0), seconds(5))));
            }
        }
        // Scheduled messages make a run longer, so only runs with a clean restart get them.
        if at_least_once
            && scenario.has_fault(Fault::is_clean_restart)
            && !scenario.has_fault(|fault| matches!(fault, Fault::ClockSkew(..)))
        {
            scenario.scheduled = 12;
        }
        if at_least_once && random.u8(..4) == 0 {
            scenario.cleared_by = Some(pick(random, [CLIENT, SERVICES[0]]));
        }
        scenario
    }

    /// The recommended settings, with two to five faults that begin within seconds of each other.
    pub(super) fn random_with_overlaps(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed.rotate_left(32));
        let count = random.u8(2..=5);
        let faults =
            (0..count).map(|_| (Fault::random(random), between(random, ms(0), seconds(3))));
        Self {
            at_least_once: true,
            has_leases: true,
            outbox_bytes: OUTBOX_BYTES,
            faults: faults.collect(),
            faults_overlap: true,
            scheduled: 0,
            ..Self::random(seed)
        }
    }

    /// Whether these settings guarantee that no call is lost to the fault, according to
    /// docs/guarantees.md.
    pub(super) fn is_safe_against(&self, fault: Fault) -> bool {
        match fault {
            Fault::FreezeProcess(..)
            | Fault::BlockEventLoop(_)
            | Fault::ClockSkew(..)
            | Fault::SlowBroker(..)
            | Fault::FullBroker(..)
            | Fault::MaxClients(..)
            | Fault::MissBroker(..)
            | Fault::Drain(_) => true,
            Fault::Crash(..)
            | Fault::CrashWithUnsentReplies(_)
            | Fault::Poison(_)
            | Fault::Rollout(_)
            | Fault::RolloutWithKill(_) => self.has_leases,
            Fault::CutBroker(..)
            | Fault::FreezeBroker(..)
            | Fault::RestartBroker(..)
            | Fault::PowerLoss(..)
            | Fault::SuspendClient(_)
            | Fault::FailedDrain(..)
            | Fault::CutLink(..)
            | Fault::ResetConnections(_)
            | Fault::SwallowReplies(..)
            | Fault::LoseHost(..)
            | Fault::RefuseClient(..)
            | Fault::RefuseReplyReader(..) => self.keeps_copies(),
        }
    }

    /// Whether senders have a copy of each message. An outbox that overflows promises nothing.
    pub(super) fn keeps_copies(&self) -> bool {
        self.at_least_once && self.outbox_bytes == OUTBOX_BYTES
    }

    pub(super) fn clients(&self) -> &'static [Host] {
        if self.has_second_client {
            &[CLIENT, SECOND_CLIENT]
        } else {
            &[CLIENT]
        }
    }

    /// The hosts of all services and clients.
    pub(super) fn process_hosts(&self) -> Vec<Host> {
        [&SERVICES, self.clients()].concat()
    }

    pub(super) fn has_fault(&self, matches: impl Fn(Fault) -> bool) -> bool {
        self.faults.iter().any(|(fault, _)| matches(*fault))
    }

    pub(super) fn exceeds_timeout(&self, work: Work) -> bool {
        work == Work::NeverEnds || matches!(work, Work::Takes(time) if time >= self.handler_timeout)
    }

    pub(super) fn has_timeouts(&self) -> bool {
        self.special_calls
            .iter()
            .any(|work| self.exceeds_timeout(*work))
    }

    fn add_special_calls(&mut self, random: &mut Rng) {
        for _ in 0..random.u8(1..6) {
            self.special_calls
                .push(Work::Takes(between(random, seconds(3), seconds(20))));
        }
        // These make a run much longer, so they are rare.
        match random.u8(..100) {
            0 => self.special_calls.push(Work::Takes(seconds(600))),
            1..5 => {
                self.handler_timeout = seconds(25);
                self.special_calls
                    .push(pick(random, [Work::NeverEnds, Work::Takes(seconds(30))]));
            }
            5..15 => self.special_calls.push(Work::Undecodable),
            _ => {}
        }
    }
}

pub(super) fn between(random: &mut Rng, shortest: Duration, longest: Duration) -> Duration {
    ms(random.u64(shortest.as_millis() as u64..=longest.as_millis() as u64))
}

fn pick<T: Copy, const COUNT: usize>(random: &mut Rng, choices: [T; COUNT]) -> T {
    choices[random.usize(..COUNT)]
}
