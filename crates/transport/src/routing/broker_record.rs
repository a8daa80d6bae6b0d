//! The router's state for one broker. Its connections are in `broker/`.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::at_least_once::backlog::SenderBacklog;
use super::circuit::{CircuitBreaker, CircuitState};
use super::message::{Batch, Message};
use super::{
    BrokerId, ConnectionState, Health, Membership, MoveStep, RedisId, RoutingConfig, Time,
};

/// Per-broker counters, documented in index.d.ts.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "see above")]
pub struct BrokerCounters {
    pub circuit_opens: u64,
    pub redelivered: u64,
    pub refused: u64,
    pub unknown: u64,
    pub written: u64,
}

/// Identifies a backlog on a broker.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct BacklogName {
    pub(super) queue: Rc<str>,
    /// 0 for immediate messages. Delayed backlogs are numbered up from 1, and requeued backlogs
    /// down from the maximum value.
    pub(super) number: u32,
}

/// A batch of stranded messages on its way to another broker.
#[derive(Debug)]
pub(super) struct Move {
    pub(super) source: BrokerId,
    pub(super) backlog: BacklogName,
    /// Oldest first.
    pub(super) messages: Vec<Rc<Message>>,
}

/// One or more commands that the broker hasn't answered yet.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) sent_at: Time,
    pub(super) bytes: usize,
    pub(super) kind: RequestKind,
}

#[derive(Debug)]
pub(super) enum RequestKind {
    /// The batch is empty if its messages timed out or were redelivered.
    Write(Batch),
    Poll(BacklogName),
    /// Contains the search's ID.
    Search(u64),
    Move(MoveStep, Move),
    DrainState,
    /// An event's spare copy.
    Spare,
    Other,
}

#[derive(Debug)]
pub(super) struct BrokerRecord {
    pub(super) id: BrokerId,
    /// `host:port`, for the debug log.
    pub(super) endpoint: Arc<str>,
    pub(super) state: ConnectionState,
    /// The Redis that the broker's most recent writer connected to. Only set with `atLeastOnce`.
    pub(super) redis: Option<RedisId>,
    /// Whether that writer reached a writable replica.
    pub(super) is_replica: bool,
    /// Whether all of this process's reply queues are being read on this broker.
    pub(super) reads_replies: bool,
    /// Whether this broker's in-flight calls were resent and we still can't read its replies.
    pub(super) is_unreadable: bool,
    /// When the broker's membership last changed.
    pub(super) membership_since: Time,
    /// When the broker's current Redis joined the fleet.
    pub(super) known_since: Time,
    /// When the broker last had a writer.
    pub(super) connected_at: Time,
    /// When the broker last replied or accepted more bytes of the oldest request.
    pub(super) progress_at: Time,
    /// How long the broker has been slow, counted in ticks. A stall of our own thread can make it
    /// look slow for a few of them.
    pub(super) slow_for: Duration,
    /// The health status most recently written to the debug log.
    pub(super) logged_health: &'static str,
    pub(super) circuit: CircuitBreaker,
    pub(super) counters: BrokerCounters,
    /// The unanswered requests, oldest first, which is the order in which Redis replies.
    pub(super) requests: VecDeque<PendingRequest>,
    /// The size of those requests, except for the spares.
    pub(super) pending_bytes: usize,
    pub(super) spare_bytes: usize,
    /// The length of each long queue, and when it was measured.
    lengths: HashMap<Rc<str>, (u64, Time)>,
    /// The outbox messages that may still be on this broker.
    pub(super) backlogs: BTreeMap<BacklogName, SenderBacklog>,
    /// The queues that have readers, but none on this broker.
    pub(super) unread_queues: BTreeSet<Rc<str>>,
}

impl BrokerRecord {
    pub(super) fn new(id: BrokerId, endpoint: Arc<str>, now: Time) -> Self {
        Self {
            id,
            endpoint,
            state: ConnectionState::Connecting(Membership::Up),
            redis: None,
            is_replica: false,
            reads_replies: true,
            is_unreadable: false,
            membership_since: now,
            known_since: now,
            connected_at: now,
            progress_at: now,
            slow_for: Duration::ZERO,
            logged_health: Health::default().summary(),
            circuit: CircuitBreaker::default(),
            counters: BrokerCounters::default(),
            requests: VecDeque::new(),
            pending_bytes: 0,
            spare_bytes: 0,
            lengths: HashMap::new(),
            backlogs: BTreeMap::new(),
            unread_queues: BTreeSet::new(),
        }
    }

    pub(super) fn begin(&mut self, kind: RequestKind, bytes: usize, sent_at: Time) {
        *self.byte_count(&kind) += bytes;
        self.requests.push_back(PendingRequest {
            sent_at,
            bytes,
            kind,
        });
    }

    pub(super) fn finish_oldest(&mut self) -> Option<PendingRequest> {
        let request = self.requests.pop_front()?;
        *self.byte_count(&request.kind) -= request.bytes;
        Some(request)
    }

    fn byte_count(&mut self, kind: &RequestKind) -> &mut usize {
        match kind {
            RequestKind::Spare => &mut self.spare_bytes,
            _ => &mut self.pending_bytes,
        }
    }

    pub(super) fn waiting_since(&self) -> Option<Time> {
        self.requests.front().map(|request| request.sent_at)
    }

    /// Extra time allowed for the oldest request, since a proxy may still be buffering it.
    pub(super) fn transfer_time(&self, config: &RoutingConfig) -> Duration {
        let bytes = self.requests.front().map_or(0, |oldest| oldest.bytes);
        Duration::from_secs_f64(bytes.min(config.proxy_bytes) as f64 / config.proxy_rate as f64)
    }

    /// A half-open circuit allows one write at a time.
    pub(super) fn circuit_allows_write(&self, now: Time) -> bool {
        match self.circuit.state(now) {
            CircuitState::Closed => true,
            CircuitState::Open => false,
            CircuitState::HalfOpen => self.pending_bytes == 0,
        }
    }

    pub(super) fn is_window_full(&self, config: &RoutingConfig) -> bool {
        self.pending_bytes >= config.window_bytes
    }

    /// Returns the batches awaiting a reply from this broker, oldest first, with their send times.
    pub(super) fn writes(&mut self) -> impl Iterator<Item = (Time, &mut Batch)> {
        self.requests
            .iter_mut()
            .filter_map(|request| match &mut request.kind {
                RequestKind::Write(batch) if !batch.messages.is_empty() => {
                    Some((request.sent_at, batch))
                }
                _ => None,
            })
    }

    pub(super) fn stalled_backlogs(
        &self,
        config: &RoutingConfig,
    ) -> impl Iterator<Item = &BacklogName> {
        let backlogs = self.backlogs.iter();
        backlogs.filter_map(|(name, backlog)| backlog.is_stalled(config).then_some(name))
    }

    pub(super) fn set_length(
        &mut self,
        key: &Rc<str>,
        length: u64,
        now: Time,
        config: &RoutingConfig,
    ) {
        if length > config.long_queue {
            self.lengths.insert(Rc::clone(key), (length, now));
        } else {
            self.lengths.remove(key);
        }
    }

    /// Returns the queue's length if it was recently long, and 0 otherwise.
    pub(super) fn length(&self, key: &str) -> u64 {
        self.lengths.get(key).map_or(0, |(length, _)| *length)
    }

    pub(super) fn forget_old_lengths(&mut self, now: Time, config: &RoutingConfig) {
        self.lengths
            .retain(|_, (_, at)| now < *at + config.length_ttl);
    }
}
