//! What a router knows about one broker.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use super::backlog::Backlog;
use super::circuit::{CircuitBreaker, CircuitState};
use super::message::Batch;
use super::{BrokerId, Config, Presence, RedisId, State, Time};

/// What a transport has sent to one broker. index.d.ts explains each counter.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "see above")]
pub struct Counters {
    pub circuit_opens: u64,
    pub redelivered: u64,
    pub refused: u64,
    pub unknown: u64,
    pub written: u64,
}

/// A queue, and which of its backlogs: 0 for messages without a delay.
pub(super) type BacklogName = (Rc<str>, u32);

/// A command, or a few, that a broker has not replied to.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) sent_at: Time,
    pub(super) bytes: usize,
    pub(super) kind: RequestKind,
}

#[derive(Debug)]
pub(super) enum RequestKind {
    /// The batch is empty if we have given up on the reply.
    Write(Batch),
    Poll(BacklogName),
    /// With its id.
    Search(u64),
    DrainState,
    Other,
}

#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) state: State,
    /// With an outbox: the Redis that its last writer has reached.
    pub(super) redis: Option<RedisId>,
    /// Whether each reply queue of this process is read there.
    pub(super) reads_replies: bool,
    /// Whether its open calls were sent again, and still no reply can be read from it.
    pub(super) is_unreadable: bool,
    /// When its presence last changed.
    pub(super) presence_since: Time,
    /// When its Redis joined.
    pub(super) known_since: Time,
    /// When we last had a connection to it.
    pub(super) connected_at: Time,
    /// When it last replied, or took bytes of the oldest request.
    pub(super) progress_at: Time,
    pub(super) circuit: CircuitBreaker,
    pub(super) counters: Counters,
    /// Oldest first, which is also the order of the replies.
    pub(super) requests: VecDeque<Request>,
    pub(super) pending_bytes: usize,
    /// Only the long queues, with the time of the measurement.
    lengths: HashMap<Rc<str>, (u64, Time)>,
    /// The messages of the outbox that it may still have.
    pub(super) backlogs: BTreeMap<BacklogName, Backlog>,
}

impl Broker {
    pub(super) fn new(id: BrokerId, now: Time) -> Self {
        Self {
            id,
            state: State::Connecting(Presence::Up),
            redis: None,
            reads_replies: true,
            is_unreadable: false,
            presence_since: now,
            known_since: now,
            connected_at: now,
            progress_at: now,
            circuit: CircuitBreaker::default(),
            counters: Counters::default(),
            requests: VecDeque::new(),
            pending_bytes: 0,
            lengths: HashMap::new(),
            backlogs: BTreeMap::new(),
        }
    }

    pub(super) fn begin(&mut self, kind: RequestKind, bytes: usize, sent_at: Time) {
        self.pending_bytes += bytes;
        self.requests.push_back(Request {
            sent_at,
            bytes,
            kind,
        });
    }

    pub(super) fn end_oldest(&mut self) -> Option<Request> {
        let request = self.requests.pop_front()?;
        self.pending_bytes -= request.bytes;
        Some(request)
    }

    pub(super) fn waiting_since(&self) -> Option<Time> {
        self.requests.front().map(|it| it.sent_at)
    }

    /// For how long it has owed a reply without any progress, at this time.
    pub(super) fn silence(&self, time: Time, config: &Config) -> Duration {
        self.requests.front().map_or(Duration::ZERO, |oldest| {
            let held = oldest.bytes.min(config.proxy_bytes) as f64 / config.proxy_rate as f64;
            time.saturating_sub(
                oldest.sent_at.max(self.progress_at) + Duration::from_secs_f64(held),
            )
        })
    }

    /// A half-open circuit allows one write at a time.
    pub(super) fn circuit_allows_write(&self, now: Time) -> bool {
        match self.circuit.state(now) {
            CircuitState::Closed => true,
            CircuitState::Open => false,
            CircuitState::HalfOpen => self.pending_bytes == 0,
        }
    }

    pub(super) fn is_window_full(&self, config: &Config) -> bool {
        self.pending_bytes >= config.window_bytes
    }

    /// The batches that wait for its reply, oldest first, with the time of their writes.
    pub(super) fn writes(&mut self) -> impl Iterator<Item = (Time, &mut Batch)> {
        self.requests
            .iter_mut()
            .filter_map(|it| match &mut it.kind {
                RequestKind::Write(batch) if !batch.messages.is_empty() => {
                    Some((it.sent_at, batch))
                }
                _ => None,
            })
    }

    pub(super) fn set_length(&mut self, key: &Rc<str>, length: u64, now: Time, config: &Config) {
        if length > config.long_queue {
            self.lengths.insert(Rc::clone(key), (length, now));
        } else {
            self.lengths.remove(key);
        }
    }

    /// 0 unless the queue was long a moment ago.
    pub(super) fn length(&self, key: &str) -> u64 {
        self.lengths.get(key).map_or(0, |(length, _)| *length)
    }

    pub(super) fn forget_old_lengths(&mut self, now: Time, config: &Config) {
        self.lengths
            .retain(|_, (_, at)| now < *at + config.length_ttl);
    }
}
