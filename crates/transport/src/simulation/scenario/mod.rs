//! Generates the settings, special calls and faults for a seed.

mod fault;

use std::time::Duration;

use fastrand::Rng;

pub(super) use self::fault::{Data, Death, Direction, Fault, MissCause, OutageKind};
use super::bug::Bug;
use super::{ms, seconds};

pub(super) const BROKERS: [&str; 3] = ["broker0", "broker1", "broker2"];
pub(super) const SERVICES: [&str; 2] = ["service0", "service1"];
/// The client that faults are injected into.
pub(super) const CLIENT: &str = "client";
/// A client whose calls must keep working while a fault affects the first client.
pub(super) const SECOND_CLIENT: &str = "client2";

/// The default `maxOutboxBytes`.
const OUTBOX_BYTES: usize = 64_000_000;
/// Enough for about five messages.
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
    /// Whether the brokers only allow the commands in core's published ACL.
    pub(super) has_core_acl: bool,
    /// Whether core rejects replies after `destroy()`, as it has since 3.5.2.
    pub(super) rejects_late_replies: bool,
    pub(super) concurrency: Option<usize>,
    pub(super) call_timeout: Option<Duration>,
    pub(super) outbox_bytes: usize,
    /// Whether to shrink the page, round and poll limits so that a few messages can exceed them.
    pub(super) has_small_limits: bool,
    pub(super) has_second_client: bool,
    pub(super) lease_ttl: Duration,
    pub(super) handler_timeout: Duration,
    /// Slow or broken calls that start before the first fault, alongside the ordinary traffic.
    pub(super) special_calls: Vec<Work>,
    /// The number of calls sent at startup to a second queue, where they have to wait their turn.
    pub(super) backlog: usize,
    /// The number of delayed jobs and calls sent at startup. They come due long after the first
    /// fault.
    pub(super) scheduled: usize,
    /// The host that calls `clear()` on a queue of delayed messages before the first fault.
    pub(super) cleared_by: Option<Host>,
    /// Whether the client publishes events so rapidly that switching brokers would reorder them.
    pub(super) has_event_stream: bool,
    /// Whether some jobs have handlers that fail. Requires `at_least_once`.
    pub(super) has_failing_jobs: bool,
    /// The faults, each followed by a pause. A fault begins once the previous one has healed and
    /// its pause has elapsed.
    pub(super) faults: Vec<(Fault, Duration)>,
    /// Whether faults overlap. If so, each pause is measured from the start of the preceding fault,
    /// and each fault may delay a message for longer.
    pub(super) faults_overlap: bool,
    /// The bug to plant. Only used to test the checker.
    pub(super) bug: Option<Bug>,
}

/// What a message's handler does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Work {
    Takes(Duration),
    /// Calls its own service and waits for the reply.
    CallsOwnService,
    Hangs,
    /// Fails this many times, and then succeeds.
    Fails(usize),
    /// Blocks the event loop.
    Blocks(Duration),
    KillsProcess(Death),
    /// Never runs, because the packet can't be decoded.
    Undecodable,
}

impl Work {
    /// Returns the handler's duration in the absence of faults, or `None` if it never finishes.
    pub(super) fn duration(self) -> Option<Duration> {
        match self {
            Self::Takes(time) | Self::Blocks(time) => Some(time),
            Self::CallsOwnService => Some(ms(300)),
            Self::Fails(_) => Some(Duration::ZERO),
            Self::Hangs | Self::KillsProcess(_) | Self::Undecodable => None,
        }
    }
}

impl Scenario {
    pub(super) fn read_batch_size(&self) -> usize {
        if self.seed % 7 == 3 { 16 } else { 1 }
    }

    /// Returns a scenario with `atLeastOnce`, ordinary traffic and no faults.
    pub(super) fn recommended(seed: u64) -> Self {
        Self {
            seed,
            at_least_once: true,
            has_leases: true,
            has_heartbeats: true,
            has_core_acl: false,
            rejects_late_replies: false,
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
            has_failing_jobs: false,
            faults: Vec::new(),
            faults_overlap: false,
            bug: None,
        }
    }

    /// Returns a scenario in which the fault hits every broker at once, and the outbox is small.
    pub(super) fn overflowing(fault: fn(Host) -> Fault) -> Self {
        Self {
            outbox_bytes: SMALL_OUTBOX_BYTES,
            faults: BROKERS.map(|broker| (fault(broker), ms(0))).into(),
            faults_overlap: true,
            ..Self::recommended(1)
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
            rejects_late_replies: random.bool(),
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
            if at_least_once || !fault.loses_last_second() {
                // A dead process counts as an active fault until its leases are taken over. If
                // their broker failed before then, they'd be stuck for the whole outage.
                let shortest_pause = seconds(if fault.stops_process() { 7 } else { 3 });
                scenario
                    .faults
                    .push((fault, shortest_pause + between(random, ms(0), seconds(5))));
            }
        }
        // Delayed messages make a run longer, so only add them if it has a clean restart.
        if at_least_once
            && scenario.has_fault(Fault::is_clean_restart)
            && !scenario.has_fault(|fault| matches!(fault, Fault::ClockSkew(..)))
        {
            scenario.scheduled = 12;
        }
        if at_least_once && random.u8(..4) == 0 {
            scenario.cleared_by = Some(pick(random, [CLIENT, SERVICES[0]]));
        }
        scenario.has_failing_jobs = at_least_once && random.u8(..3) == 0;
        if !at_least_once && random.u8(..3) == 0 {
            let duration = between(random, seconds(1), seconds(40));
            let fault = Fault::CutOffClient(duration, between(random, ms(0), duration));
            scenario.faults.push((fault, seconds(3)));
        }
        scenario
    }

    /// Returns a scenario with `atLeastOnce` and two to five faults that start seconds apart.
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
            | Fault::CutOffClient(..)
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

    /// Whether senders keep a copy of every message. A small outbox only keeps unconfirmed jobs.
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
        work == Work::Hangs || matches!(work, Work::Takes(time) if time >= self.handler_timeout)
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
        // Keep these rare, since they make a run much longer.
        match random.u8(..100) {
            0 => self.special_calls.push(Work::Takes(seconds(600))),
            1..5 => {
                self.handler_timeout = seconds(25);
                self.special_calls
                    .push(pick(random, [Work::Hangs, Work::Takes(seconds(30))]));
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
