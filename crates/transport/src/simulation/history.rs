//! The record of a run: what happened to each message, what each fault did, and a readable trace.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;
use std::{env, fmt};

use super::scenario::{CLIENT, Host, Work};
use super::{Time, now};
use crate::api::log_code::LogCode;

/// A message's index in the history, which is also encoded in its packet.
pub(super) type MessageId = usize;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// An rpc call made by a client. It's done when the client receives the reply.
    Call,
    /// A call made by a handler. A reply is only guaranteed if the calling process stays alive.
    InnerCall,
    /// A message that gets no reply. It's done when a handler finishes.
    Job,
    /// A published event. It's done when a subscriber receives it.
    Event,
}

/// A call, job or event, and what happened to it.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) kind: Kind,
    pub(super) work: Work,
    pub(super) delay: Duration,
    /// The number of padding bytes in the message's packet, and in its reply.
    pub(super) bytes: usize,
    /// Whether it's sent to the backlog queue instead of the work queue.
    pub(super) is_in_backlog: bool,
    pub(super) sender: Host,
    pub(super) sender_pid: u32,
    /// The sender's `callTimeout`.
    pub(super) timeout: Option<Duration>,
    pub(super) sent_at: Time,
    /// Whether `send()` has resolved without an error.
    pub(super) has_resolved: bool,
    /// Whether the sender was told that a broker confirmed the message.
    pub(super) is_confirmed: bool,
    pub(super) runs: Vec<HandlerRun>,
    /// How many of the runs ended with a failed handler.
    pub(super) failures: usize,
    pub(super) done_at: Option<Time>,
    /// The number of replies that the caller has received.
    pub(super) replies: usize,
    /// Whether any reply reported the request as a dead letter.
    pub(super) has_error_reply: bool,
    /// When the send failed, for example because every broker was full or down.
    pub(super) rejected_at: Option<Time>,
}

/// A single invocation of a handler.
#[derive(Clone, Debug)]
pub(super) struct HandlerRun {
    pub(super) at: Time,
    pub(super) host: Host,
    pub(super) pid: u32,
    /// The endpoint that the message was read from.
    pub(super) broker: String,
}

/// A period in which a consumer exited or couldn't write heartbeats, so its leased messages may
/// run again.
#[derive(Clone, Debug)]
pub(super) struct Interruption {
    pub(super) host: Host,
    /// The process that exited, or `None` if the host's processes were frozen or disconnected.
    pub(super) exited_pid: Option<u32>,
    pub(super) from: Time,
    pub(super) until: Time,
    pub(super) is_crash: bool,
}

impl Interruption {
    /// Whether this interrupted the run's process, at any point after the run started.
    pub(super) fn hits(&self, run: &HandlerRun) -> bool {
        match self.exited_pid {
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

/// A period in which senders lost a broker, either briefly or permanently.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) broker: Host,
    /// The host that lost the broker, or `None` if they all did.
    pub(super) sender: Option<Host>,
    pub(super) from: Time,
    pub(super) until: Time,
    /// Whether the broker restarted or was unavailable for at least 10 s. A shorter outage must not
    /// repeat a call that has already started.
    pub(super) is_loss: bool,
    /// Whether the broker came back with all its data, with no other fault active.
    pub(super) is_clean_restart: bool,
    /// The backlog and delayed messages that were on the broker when the outage began.
    pub(super) waiting: Vec<MessageId>,
}

impl Message {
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
            has_resolved: false,
            is_confirmed: false,
            runs: Vec::new(),
            failures: 0,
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
    /// The affected broker, if any.
    pub(super) broker: Option<Host>,
    /// If set, the fault only affects this host's messages.
    pub(super) only_sender: Option<Host>,
    /// When senders start routing around the fault. Later messages must not be lost, even without
    /// `atLeastOnce`.
    pub(super) detected_at: Time,
    /// The allowed delay for a message whose handler had started when the fault began.
    pub(super) delay_if_started: Duration,
    /// The allowed delay for a call that was confirmed but not yet started when the fault began.
    pub(super) delay_if_confirmed: Duration,
    /// The allowed delay for any other message that was in flight when the fault began.
    pub(super) delay_if_in_flight: Duration,
    /// The allowed delay for a message sent while the fault was active.
    pub(super) delay_if_new: Duration,
    /// Whether the fault is a crash, which counts as a failure against the affected messages.
    pub(super) is_crash: bool,
    /// Whether the run's settings leave the affected messages unprotected.
    pub(super) may_lose: bool,
    /// Whether jobs may be lost even with the safest settings. Unlike calls, they have no reply to
    /// prove that they completed.
    pub(super) may_lose_jobs: bool,
    /// Whether the broker loses data, which is the only copy of a job that's being retried.
    pub(super) loses_data: bool,
    /// Whether events may be lost. No setting protects them.
    pub(super) may_lose_events: bool,
}

pub(super) struct Line {
    pub(super) at: Time,
    pub(super) message_id: Option<MessageId>,
    pub(super) text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:9.3}  {}", self.at.as_secs_f64(), self.text)
    }
}

pub(super) struct History {
    pub(super) messages: Vec<Message>,
    pub(super) disturbances: Vec<Disturbance>,
    pub(super) outages: Vec<Outage>,
    pub(super) interruptions: Vec<Interruption>,
    pub(super) drains: Vec<Drain>,
    /// The start and end of each period in which only some processes could use a broker.
    pub(super) partial_fleets: Vec<(Time, Time)>,
    /// The periods in which a host's process was frozen and couldn't poll its backlogs.
    pub(super) freezes: Vec<(Host, RangeInclusive<Time>)>,
    /// The time until which some event loop is blocked.
    pub(super) blocked_until: Time,
    /// The periods whose writes a broker lost in a restart.
    pub(super) lost_write_periods: Vec<RangeInclusive<Time>>,
    /// The polls that couldn't find their anchor's position, such as in the middle of a long queue.
    pub(super) blind_polls: Vec<(Host, Time)>,
    /// Each attempt to remove stranded messages from a broker.
    pub(super) removals: Vec<(Host, Time)>,
    /// Events in arrival order, each with its subscriber's pid.
    pub(super) received_events: Vec<(u32, MessageId)>,
    /// Every code that a transport has logged.
    pub(super) log_codes: BTreeSet<LogCode>,
    pub(super) lines: Vec<Line>,
    /// The violations found, each with the message it concerns, if any.
    pub(super) violations: Vec<(Option<MessageId>, String)>,
    /// Whether to print every line and Redis command immediately. Enabled by `SIMULATION_TRACE`.
    is_verbose: bool,
    digest: DefaultHasher,
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            messages: Vec::new(),
            disturbances: Vec::new(),
            outages: Vec::new(),
            interruptions: Vec::new(),
            drains: Vec::new(),
            partial_fleets: Vec::new(),
            freezes: Vec::new(),
            blocked_until: Time::ZERO,
            lost_write_periods: Vec::new(),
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

    pub(super) fn note(&mut self, message_id: Option<MessageId>, text: String) {
        self.detail(&text, || text.clone());
        self.lines.push(Line {
            at: now(),
            message_id,
            text,
        });
    }

    /// Traces something that happens too often to store. `summary` is hashed into the digest.
    #[expect(clippy::print_stdout, reason = "the user has asked for a trace")]
    pub(super) fn detail(&mut self, summary: impl Hash, text: impl FnOnce() -> String) {
        (now(), summary).hash(&mut self.digest);
        if self.is_verbose {
            println!(
                "{}",
                Line {
                    at: now(),
                    message_id: None,
                    text: text()
                }
            );
        }
    }

    /// Whether this is an inner call from a process that has exited or is exiting.
    pub(super) fn has_sender_exited(&self, message: &Message) -> bool {
        self.interruptions.iter().any(|exit| {
            exit.exited_pid == Some(message.sender_pid) && message.kind == Kind::InnerCall
        })
    }

    /// Returns `time`, or the start of the freeze if the host's process was frozen at that time.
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

    pub(super) fn violate(&mut self, message_id: Option<MessageId>, text: String) {
        self.violations.push((message_id, text));
    }

    /// Returns a hash that only matches between runs if the same things happened at the same times.
    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }
}
