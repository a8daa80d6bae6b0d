//! The record of a run: what happened to each message, what each fault did, and a readable trace.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;
use std::{env, fmt};

use super::scenario::{CLIENT, Host, Work};
use super::{Time, now};
use crate::log_code::LogCode;

/// The index of a job in the history. Its packet has this number.
pub(super) type JobId = usize;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// An rpc call of a client. It is done when the client has the reply.
    Call,
    /// A call that a handler makes. Its caller may end, and is promised an answer only while it lives.
    InnerCall,
    /// A message without a reply. It is done when a handler has finished.
    Plain,
    /// It is done when a subscriber has it.
    Event,
}

/// One message, and what became of it.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) kind: Kind,
    pub(super) work: Work,
    pub(super) delay: Duration,
    /// Of padding, in its packet and in that of its reply.
    pub(super) bytes: usize,
    /// Whether it goes to the queue that has a backlog.
    pub(super) is_in_backlog: bool,
    pub(super) sender: Host,
    pub(super) sender_pid: u32,
    /// The `callTimeout` of its sender.
    pub(super) timeout: Option<Duration>,
    pub(super) sent_at: Time,
    pub(super) runs: Vec<Run>,
    pub(super) done_at: Option<Time>,
    /// How many replies its caller has got.
    pub(super) replies: usize,
    /// Whether one of them says that the request is a dead letter.
    pub(super) has_error_reply: bool,
    /// When its sender got an error from the transport, as when all brokers are full or dead.
    pub(super) rejected_at: Option<Time>,
}

/// A handler has begun.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) at: Time,
    pub(super) host: Host,
    pub(super) pid: u32,
    /// The endpoint that the message was read from.
    pub(super) broker: String,
}

/// A consumer has ended, or could not write its heartbeats. Its leases may run again.
#[derive(Clone, Debug)]
pub(super) struct Interruption {
    pub(super) host: Host,
    /// The process that has ended. `None` if the processes of the host were frozen or cut off.
    pub(super) ended_pid: Option<u32>,
    pub(super) from: Time,
    pub(super) until: Time,
    pub(super) is_crash: bool,
}

impl Interruption {
    /// Whether the process of this run was interrupted after its start, or at that time.
    pub(super) fn hits(&self, run: &Run) -> bool {
        match self.ended_pid {
            Some(pid) => run.pid == pid,
            None => run.host == self.host && run.at <= self.until,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Drain {
    pub(super) from: Time,
    pub(super) until: Time,
}

/// Senders have lost a broker, for a moment or for good.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) broker: Host,
    /// The only host that has lost the broker. `None` if all have.
    pub(super) sender: Option<Host>,
    pub(super) from: Time,
    pub(super) until: Time,
    /// Whether the broker has restarted, or was away for 10 s or more. Only that may repeat a call that has started.
    pub(super) is_loss: bool,
    /// Whether the broker came back with all its data, while nothing else went wrong.
    pub(super) is_clean_restart: bool,
    /// The backlog and the delayed messages that the broker had then.
    pub(super) waiting: Vec<JobId>,
}

impl Job {
    pub(super) fn new(kind: Kind, work: Work) -> Self {
        Self {
            kind,
            work,
            delay: Duration::ZERO,
            bytes: 0,
            is_in_backlog: false,
            sender: CLIENT,
            sender_pid: 0,
            timeout: None,
            sent_at: now(),
            runs: Vec::new(),
            done_at: None,
            replies: 0,
            has_error_reply: false,
            rejected_at: None,
        }
    }
}

/// The period in which a fault may delay messages, and by how much.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Disturbance {
    pub(super) from: Time,
    pub(super) until: Time,
    /// The broker that the fault disturbs.
    pub(super) broker: Option<Host>,
    /// The only host whose messages the fault may delay or lose.
    pub(super) only_sender: Option<Host>,
    /// From this time on, senders avoid the fault. So even a weak setting loses no message that is sent later.
    pub(super) noticed_at: Time,
    /// For a message whose handler had started when the fault began.
    pub(super) delay_of_started: Duration,
    /// For a call that a broker had confirmed then, and that had not started.
    pub(super) delay_of_confirmed: Duration,
    /// For any other message that was on its way then.
    pub(super) delay_in_flight: Duration,
    /// For a message that was sent later, while the fault lasted.
    pub(super) delay_of_new: Duration,
    /// Whether the fault counts as a crash for the messages that it hits.
    pub(super) is_crash: bool,
    /// Whether the setting of the run leaves these messages unprotected.
    pub(super) may_lose: bool,
    /// Whether even the safest setting protects only calls. A plain message has no reply that would prove its end.
    pub(super) may_lose_plain: bool,
    /// No setting protects an event.
    pub(super) may_lose_events: bool,
}

pub(super) struct Line {
    pub(super) at: Time,
    pub(super) job: Option<JobId>,
    pub(super) text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:9.3}  {}", self.at.as_secs_f64(), self.text)
    }
}

pub(super) struct History {
    pub(super) jobs: Vec<Job>,
    pub(super) disturbances: Vec<Disturbance>,
    pub(super) outages: Vec<Outage>,
    pub(super) interruptions: Vec<Interruption>,
    pub(super) drains: Vec<Drain>,
    /// The start and end of each period in which some processes missed a broker.
    pub(super) partial_fleets: Vec<(Time, Time)>,
    /// The periods in which the process of a host was frozen, and so could not poll its backlogs.
    pub(super) freezes: Vec<(Host, RangeInclusive<Time>)>,
    /// When the last call that blocks an event loop ends.
    pub(super) blocked_until: Time,
    /// The periods whose writes a broker has forgotten in a restart.
    pub(super) forgotten_periods: Vec<RangeInclusive<Time>>,
    /// The polls that could not locate their marker, because it was in the middle of a long queue.
    pub(super) blind_polls: Vec<(Host, Time)>,
    /// When a sender tried to remove stranded messages from a broker.
    pub(super) removals: Vec<(Host, Time)>,
    /// The events in their order of arrival, each with the pid of its subscriber.
    pub(super) received_events: Vec<(u32, JobId)>,
    /// The codes of all lines in the logs of the transports.
    pub(super) log_codes: BTreeSet<LogCode>,
    pub(super) lines: Vec<Line>,
    /// Each with the job that it is about.
    pub(super) violations: Vec<(Option<JobId>, String)>,
    /// With `SIMULATION_TRACE`, each line and each command of Redis is printed at once.
    is_verbose: bool,
    digest: DefaultHasher,
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            jobs: Vec::new(),
            disturbances: Vec::new(),
            outages: Vec::new(),
            interruptions: Vec::new(),
            drains: Vec::new(),
            partial_fleets: Vec::new(),
            freezes: Vec::new(),
            blocked_until: Time::ZERO,
            forgotten_periods: Vec::new(),
            blind_polls: Vec::new(),
            removals: Vec::new(),
            received_events: Vec::new(),
            log_codes: BTreeSet::new(),
            lines: Vec::new(),
            violations: Vec::new(),
            is_verbose: env::var_os("SIMULATION_TRACE").is_some(),
            digest: DefaultHasher::new(),
        }
    }

    pub(super) fn note(&mut self, job: Option<JobId>, text: String) {
        self.detail(&text, || text.clone());
        self.lines.push(Line {
            at: now(),
            job,
            text,
        });
    }

    /// For what is too frequent to keep. `summary` goes into the digest.
    #[expect(clippy::print_stdout, reason = "the user has asked for a trace")]
    pub(super) fn detail(&mut self, summary: impl Hash, text: impl FnOnce() -> String) {
        (now(), summary).hash(&mut self.digest);
        if self.is_verbose {
            println!(
                "{}",
                Line {
                    at: now(),
                    job: None,
                    text: text()
                }
            );
        }
    }

    /// Whether the process that has sent a message has ended, or is ending. Only services do.
    pub(super) fn has_sender_ended(&self, job: &Job) -> bool {
        self.interruptions
            .iter()
            .any(|end| end.ended_pid == Some(job.sender_pid) && job.kind == Kind::InnerCall)
    }

    /// The last moment up to `time` at which the process of this host was not frozen.
    pub(super) fn last_awake(&self, host: Host, time: Time) -> Time {
        let freezes = self
            .freezes
            .iter()
            .filter(|(frozen, period)| *frozen == host && period.contains(&time));
        freezes
            .map(|(_, period)| *period.start())
            .min()
            .unwrap_or(time)
    }

    pub(super) fn is_broker_disturbed(&self, broker: Host, period: &RangeInclusive<Time>) -> bool {
        self.disturbances.iter().any(|fault| {
            fault.broker == Some(broker)
                && fault.from <= *period.end()
                && *period.start() <= fault.until
        })
    }

    pub(super) fn violate(&mut self, job: Option<JobId>, text: String) {
        self.violations.push((job, text));
    }

    /// Equal for two runs only if the same things have happened at the same times.
    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }
}
