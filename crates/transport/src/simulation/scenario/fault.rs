//! The faults that a scenario can contain. `../faults.rs` injects them.

use std::time::Duration;

use fastrand::Rng;

use super::{BROKERS, CLIENT, Host, SERVICES, between, pick};
use crate::simulation::{ms, seconds};

/// Which directions of a link are blocked.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(in crate::simulation) enum Direction {
    Both,
    /// Heartbeats and replies to earlier commands still arrive.
    ToBroker,
    /// Commands still run, but their replies are held.
    FromBroker,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::simulation) enum Death {
    /// The process is killed, as if by SIGKILL or the OOM killer.
    Killed,
    /// The process calls `process.exit(1)`, which runs the exit hook.
    ExitWithError,
    /// An `uncaughtException` listener calls `destroy()` and then exits.
    ShutdownAfterException,
}

/// Why some processes don't use a broker that the others do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::simulation) enum MissCause {
    Undiscovered,
    Unreachable,
}

/// The data that survives a broker restart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::simulation) enum Data {
    All,
    /// An append-only file can lose the last second of writes.
    AllButLastSecond,
    Nothing,
}

/// How badly an outage affects senders.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::simulation) enum OutageKind {
    /// Too short to justify resending a call that has already started.
    Brief,
    /// The broker restarted, or was unavailable for at least 10 s.
    Loss,
}

/// A fault to inject. Unless noted otherwise, the duration is how long it lasts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::simulation) enum Fault {
    Crash(Host, Death),
    /// The process is killed, and its last few writes never reach a broker.
    CrashWithUnsentReplies(Host),
    /// A call that kills every process that handles it.
    Poison(Death),
    /// Each service gets a new process, and the old one gets SIGTERM. The duration is the pause
    /// between services.
    Rollout(Duration),
    /// Like `Rollout`, but each old process gets SIGKILL after `destroy()`, as if its grace period
    /// had expired.
    RolloutWithKill(Duration),
    FreezeProcess(Host, Duration),
    /// The client is frozen until the brokers close its connections, like a paused VM.
    SuspendClient(Duration),
    BlockEventLoop(Duration),
    /// The host's clock is off by this many milliseconds for the rest of the run.
    ClockSkew(Host, i64),
    /// Cuts the link between one process and one broker.
    CutLink(Host, Host, Direction, Duration),
    /// Cuts the client off from every broker. The writes on its old connections then wait for the
    /// second duration, as they do for TCP's next retransmission.
    CutOffClient(Duration, Duration),
    /// Cuts one broker off from every process.
    CutBroker(Host, Duration),
    FreezeBroker(Host, Duration),
    SlowBroker(Host, Duration),
    FullBroker(Host, Duration),
    /// For a moment, the broker closes connections instead of replying.
    ResetConnections(Host),
    /// Replies are silently dropped on the open connections whose names contain this string, as if
    /// by a firewall that lost track of them.
    SwallowReplies(Host, &'static str),
    /// The broker closes the lease connections and refuses new connections.
    MaxClients(Host, Duration),
    RestartBroker(Host, Data, Duration),
    /// Like a restart, but connections aren't closed until the host is back, and the last pops
    /// never reach a consumer.
    PowerLoss(Host, Data, Duration),
    /// A host running both this service and this broker loses power.
    LoseHost(Host, Host, Data, Duration),
    /// A firewall blocks the client's connections to this broker. Heartbeats still arrive.
    RefuseClient(Host, Duration),
    /// The broker closes the connection that the client reads replies on, and refuses new
    /// connections.
    RefuseReplyReader(Host, Duration),
    /// The broker is drained and restarted.
    Drain(Host),
    /// The broker is stopped after this duration, partway through a drain.
    FailedDrain(Host, Duration),
    /// The broker is drained and replaced, but these hosts can't discover or reach the new one.
    MissBroker(&'static [Host], Host, MissCause, Duration),
}

impl Fault {
    /// Whether service processes keep sending heartbeats and all handlers run to completion. If so,
    /// no failure may be counted, and no long handler may run twice.
    pub(in crate::simulation) fn spares_handlers(self) -> bool {
        !self.stops_process()
            && !matches!(self, Self::FreezeProcess(host, _) | Self::CutLink(host, ..) if host != CLIENT)
    }

    pub(in crate::simulation) fn stops_process(self) -> bool {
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

    pub(in crate::simulation) fn is_rollout(self) -> bool {
        matches!(self, Self::Rollout(_) | Self::RolloutWithKill(_))
    }

    /// Returns the affected broker, if any.
    pub(in crate::simulation) fn broker(self) -> Option<Host> {
        self.hosts().into_iter().find(|host| BROKERS.contains(host))
    }

    /// Returns the host of the frozen or disconnected process, if the fault only affects one.
    pub(in crate::simulation) fn only_process(self) -> Option<Host> {
        match self {
            Self::CutLink(host, ..) | Self::FreezeProcess(host, _) => Some(host),
            Self::SuspendClient(_)
            | Self::CutOffClient(..)
            | Self::RefuseClient(..)
            | Self::RefuseReplyReader(..) => Some(CLIENT),
            _ => None,
        }
    }

    /// Returns the kind of broker outage that senders experience, if any.
    pub(in crate::simulation) fn outage(self) -> Option<OutageKind> {
        match self {
            Self::RestartBroker(..)
            | Self::PowerLoss(..)
            | Self::LoseHost(..)
            | Self::FailedDrain(..)
            | Self::SuspendClient(_) => Some(OutageKind::Loss),
            Self::CutOffClient(duration, _)
            | Self::CutLink(.., duration)
            | Self::CutBroker(_, duration)
            | Self::FreezeBroker(_, duration)
            | Self::RefuseClient(_, duration)
            | Self::RefuseReplyReader(_, duration) => Some(if duration >= seconds(10) {
                OutageKind::Loss
            } else {
                OutageKind::Brief
            }),
            Self::SwallowReplies(..) | Self::ResetConnections(_) => Some(OutageKind::Brief),
            _ => None,
        }
    }

    /// Whether the broker comes back with all its data before senders give up on it (after 30 s).
    pub(in crate::simulation) fn is_clean_restart(self) -> bool {
        matches!(self, Self::RestartBroker(_, Data::All, downtime) if downtime < seconds(25))
    }

    /// The hosts that the fault affects. Overlapping faults never share a host.
    pub(in crate::simulation) fn hosts(self) -> Vec<Host> {
        match self {
            Self::Poison(_) | Self::Rollout(_) | Self::RolloutWithKill(_) => SERVICES.into(),
            Self::BlockEventLoop(_) | Self::ClockSkew(..) => Vec::new(),
            Self::SuspendClient(_) | Self::CutOffClient(..) => vec![CLIENT],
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

    /// Whether the broker loses any of its data.
    pub(in crate::simulation) fn loses_data(self) -> bool {
        match self {
            Self::RestartBroker(_, data, _)
            | Self::PowerLoss(_, data, _)
            | Self::LoseHost(_, _, data, _) => !matches!(data, Data::All),
            Self::FailedDrain(..) => true,
            _ => false,
        }
    }

    /// Whether the broker loses its last second of writes. Redis itself then redelivers whatever
    /// was popped in that second.
    pub(in crate::simulation) fn loses_last_second(self) -> bool {
        matches!(
            self,
            Self::RestartBroker(_, Data::AllButLastSecond, _)
                | Self::PowerLoss(_, Data::AllButLastSecond, _)
                | Self::LoseHost(_, _, Data::AllButLastSecond, _)
        )
    }

    pub(super) fn random(random: &mut Rng) -> Self {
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
            19..22 => Self::CutLink(process, broker, Direction::Both, duration),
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
            // Occasionally outlast `cleanup`'s grace period.
            48 if random.u8(..5) == 0 => Self::RefuseClient(broker, seconds(75)),
            48 => Self::RefuseClient(broker, duration),
            49 => Self::RefuseReplyReader(broker, 2 * duration),
            50 => Self::FailedDrain(broker, between(random, ms(100), seconds(6))),
            51 => Self::CutLink(process, broker, Direction::ToBroker, duration),
            52 => Self::CutLink(process, broker, Direction::FromBroker, duration),
            // Half of these outlast `cleanup`'s grace period.
            53 => Self::SuspendClient(pick(random, [seconds(20), seconds(100)])),
            54..59 => Self::MissBroker(
                pick(random, [&SERVICES[..], &SERVICES, &[CLIENT]]),
                broker,
                pick(random, [MissCause::Undiscovered, MissCause::Unreachable]),
                duration,
            ),
            _ => Self::Drain(broker),
        }
    }
}
