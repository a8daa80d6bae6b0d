//! A *receiver* is a queue's reader or a channel's subscriber. It has one connection per broker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use tokio::select;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::ReceiverKind;
use crate::admission::Admission;
use crate::broker::Broker;
use crate::broker::copy_method::CopyMethod;
use crate::start_timeout::{StartBackoff, StartTimeout};

pub(crate) struct Receiver {
    pub(crate) id: u32,
    /// The Redis key of the queue that owns this receiver.
    pub(crate) queue: Rc<str>,
    pub(crate) kind: ReceiverKind,
    pub(crate) is_reply_queue: bool,
    pub(crate) admission: Admission,
    /// Canceled when the user closes the receiver.
    pub(crate) closed: CancellationToken,
    pub(crate) links: RefCell<Vec<Rc<Link>>>,
    /// The latest [`Link::empty_at`] across all brokers.
    pub(crate) empty_at: Cell<Option<Instant>>,
    pub(crate) start_timeout: RefCell<StartTimeout>,
    /// Set once the user's request to open the receiver has been answered.
    pub(crate) has_opened: Cell<bool>,
    /// Set once the receiver has tried every broker, after which it may write its presence key.
    pub(crate) has_presence: Cell<bool>,
}

/// Ties a receiver to one run of a Redis server. A link outlives its connections, which
/// `tasks/link.rs` reopens as needed.
pub(crate) struct Link {
    pub(crate) broker: Rc<Broker>,
    /// Canceled when that Redis is lost.
    pub(crate) redis_lost: CancellationToken,
    /// Whether the reader is connected and its last pop wasn't rejected.
    pub(crate) is_reading: Cell<bool>,
    /// When the reader last saw its queue empty on this broker. A new link inherits this from the
    /// other brokers, so a service that's keeping up doesn't appear to be behind on one that just
    /// joined.
    pub(crate) empty_at: Cell<Option<Instant>>,
    /// How the reader copies a burst's batches, once it has asked this Redis.
    pub(crate) copy_method: Cell<Option<CopyMethod>>,
    pub(crate) start_backoff: RefCell<StartBackoff>,
    /// Canceled once the first connection attempt succeeds or fails.
    pub(crate) ready: CancellationToken,
    /// Canceled when the link's task exits.
    pub(crate) done: CancellationToken,
}

/// A requeue or restore in progress, which `tasks/put_back.rs` carries out. Until it's dropped,
/// `destroy()` and a shutdown wait for it.
pub(crate) struct PutBack {
    pub(crate) queue: Rc<str>,
    pub(crate) endpoint: Arc<str>,
    /// The ID of the reader's queue, unless it only gets replies.
    pub(crate) sender: Option<u32>,
    /// How many messages are being requeued. A restore doesn't know.
    pub(crate) count: usize,
}

impl Receiver {
    /// Whether the receiver is reading from any broker that matches `is_good`. Always true for a
    /// closed receiver, since it doesn't need one.
    pub(crate) fn reads_from(&self, is_good: impl Fn(&Broker) -> bool) -> bool {
        self.closed.is_cancelled()
            || self
                .links
                .borrow()
                .iter()
                .any(|link| link.is_reading.get() && is_good(&link.broker))
    }

    /// Whether this is a reply queue's reader that can't currently read from `broker`.
    pub(crate) fn misses_replies_of(&self, broker: &Broker) -> bool {
        self.is_reply_queue
            && matches!(self.kind, ReceiverKind::Reader(_))
            && !self.reads_from(|source| source.id == broker.id)
    }

    /// Runs `work`, or returns `None` if the receiver is closed or the link's Redis is lost first.
    pub(crate) async fn run_until_closed<T>(
        &self,
        link: &Link,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        select! {
            biased;
            () = self.closed.cancelled() => None,
            () = link.redis_lost.cancelled() => None,
            result = work => Some(result),
        }
    }
}
