//! A reader or a subscriber, which has one connection to each broker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::select;
use tokio_util::sync::CancellationToken;

use crate::ConsumerKind;
use crate::broker::Broker;
use crate::leases::ConcurrencyLimiter;

pub(crate) struct Consumer {
    pub(crate) id: u32,
    /// The key of its queue.
    pub(crate) queue: Rc<str>,
    pub(crate) kind: ConsumerKind,
    /// Whether it reads the replies to an rpc client.
    pub(crate) is_reply_queue: bool,
    /// For a reader with the option `concurrency`.
    pub(crate) limiter: Option<ConcurrencyLimiter>,
    /// Cancelled when the user closes it.
    pub(crate) closed: CancellationToken,
    pub(crate) links: RefCell<Vec<Rc<Link>>>,
}

/// One consumer on one Redis.
pub(crate) struct Link {
    pub(crate) broker: Rc<Broker>,
    /// Cancelled when that Redis is lost.
    pub(crate) life: CancellationToken,
    /// Whether a reader has a connection, on which Redis has not refused its last pop.
    pub(crate) is_reading: Cell<bool>,
    /// Cancelled when its first connection works, or has failed.
    pub(crate) ready: CancellationToken,
    pub(crate) done: CancellationToken,
}

impl Consumer {
    pub(crate) fn reads_from(&self, is_good: impl Fn(&Broker) -> bool) -> bool {
        self.closed.is_cancelled()
            || self
                .links
                .borrow()
                .iter()
                .any(|it| it.is_reading.get() && is_good(&it.broker))
    }

    /// Whether this is the reader of a reply queue that cannot get replies from this broker now.
    pub(crate) fn misses_replies_of(&self, broker: &Broker) -> bool {
        self.is_reply_queue
            && matches!(self.kind, ConsumerKind::Reader(_))
            && !self.reads_from(|source| source.id == broker.id)
    }

    /// Waits for some work, unless the consumer or the Redis ends first.
    pub(crate) async fn unless_ended<T>(
        &self,
        link: &Link,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        select! {
            biased;
            () = self.closed.cancelled() => None,
            () = link.life.cancelled() => None,
            result = work => Some(result),
        }
    }
}
