//! What has happened in a run: to each message, by each fault, and as a readable trace.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;
use std::{env, fmt};

use super::scenario::{Host, Work};
use super::{Time, now};

/// The index of a job in the history. Its packet has this number.
pub(super) type JobId = usize;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// An rpc call of the client. It is done when the client has the reply.
    Call,
    /// A call that a handler makes. Its caller may end, so only the outer call is promised an answer.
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
    pub(super) sent_at: Time,
    pub(super) runs: Vec<Run>,
    pub(super) done_at: Option<Time>,
    /// How many replies its caller has got.
    pub(super) replies: usize,
    /// Whether one of them says that the request is a dead letter.
    pub(super) has_error_reply: bool,
    /// Whether its sender has got an error from the transport, as when all brokers are full or dead.
    pub(super) is_rejected: bool,
}

/// A handler has begun.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) at: Time,
    pub(super) pid: u32,
    /// The endpoint that the message was read from.
    pub(super) broker: String,
}

/// The client has lost a broker, for a moment or for good.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) broker: Host,
    pub(super) from: Time,
    /// Whether the broker has restarted, or was away for 10 s or more. Only that may repeat a call that has started.
    pub(super) is_loss: bool,
    /// The backlog that the broker had then.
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
            sent_at: now(),
            runs: Vec::new(),
            done_at: None,
            replies: 0,
            has_error_reply: false,
            is_rejected: false,
        }
    }
}

/// The period in which a fault may delay messages, and by how much.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Disturbance {
    pub(super) from: Time,
    pub(super) until: Time,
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
    /// The periods whose writes a broker has forgotten in a restart.
    pub(super) forgotten_periods: Vec<RangeInclusive<Time>>,
    /// The codes of all lines in the logs of the transports.
    pub(super) log_codes: BTreeSet<&'static str>,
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
            forgotten_periods: Vec::new(),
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

    pub(super) fn violate(&mut self, job: Option<JobId>, text: String) {
        self.violations.push((job, text));
    }

    /// Equal for two runs only if the same things have happened at the same times.
    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }
}
