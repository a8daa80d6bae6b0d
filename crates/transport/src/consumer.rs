//! A reader or a subscriber, which has one connection to each broker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use futures_util::future::join_all;
use redis::cmd;
use tokio::select;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::broker::{Broker, STABLE_AFTER, backoff};
use crate::connection::command;
use crate::gate::Gate;
use crate::worker::Worker;
use crate::{ConsumerKind, pubsub, reader};

pub(crate) struct Consumer {
    pub(crate) id: u32,
    /// The key of its queue.
    pub(crate) queue: Rc<str>,
    pub(crate) kind: ConsumerKind,
    /// Of a reader, unless it reads replies.
    pub(crate) gate: Option<Rc<Gate>>,
    /// Cancelled when the user closes it.
    pub(crate) closed: CancellationToken,
    links: RefCell<Vec<Rc<Link>>>,
}

/// One consumer on one Redis.
pub(crate) struct Link {
    pub(crate) broker: Rc<Broker>,
    /// Cancelled when that Redis is lost.
    pub(crate) life: CancellationToken,
    /// Whether a reader has a connection, on which Redis has not refused its last pop.
    pub(crate) is_reading: Cell<bool>,
    /// Cancelled when its first connection works, or has failed.
    ready: CancellationToken,
    done: CancellationToken,
}

impl Consumer {
    pub(crate) fn new(id: u32, queue: Rc<str>, kind: ConsumerKind, gate: Option<Rc<Gate>>) -> Self {
        Self {
            id,
            queue,
            kind,
            gate,
            closed: CancellationToken::new(),
            links: RefCell::default(),
        }
    }

    /// Consumes from a broker until its Redis is lost, or this is closed.
    pub(crate) fn attach(self: &Rc<Self>, worker: &Rc<Worker>, broker: &Rc<Broker>) {
        let link = Rc::new(Link {
            broker: Rc::clone(broker),
            life: broker.life.borrow().clone(),
            is_reading: Cell::new(false),
            ready: CancellationToken::new(),
            done: CancellationToken::new(),
        });
        let mut links = self.links.borrow_mut();
        links.retain(|it| !it.done.is_cancelled());
        links.push(Rc::clone(&link));

        let consumer = Rc::clone(self);
        worker.spawn(async move |worker| {
            consumer.keep_connected(worker, &link).await;
            link.ready.cancel();
            link.done.cancel();
        });
    }

    pub(crate) async fn ready(&self, worker: &Worker) {
        self.wait(worker, |link| &link.ready).await;
    }

    pub(crate) fn reads_from(&self, is_good: impl Fn(&Broker) -> bool) -> bool {
        self.closed.is_cancelled()
            || self
                .links
                .borrow()
                .iter()
                .any(|it| it.is_reading.get() && is_good(&it.broker))
    }

    pub(crate) async fn close(&self, worker: &Worker) {
        self.closed.cancel();
        self.wait(worker, |link| &link.done).await;
    }

    async fn wait(&self, worker: &Worker, token: impl Fn(&Link) -> &CancellationToken) {
        let (links, limit) = (
            self.links.borrow().clone(),
            worker.settings.routing.ping_timeout,
        );
        let waits = links.iter().map(|it| {
            it.broker
                .unless_silent(worker, limit, token(it).cancelled())
        });
        join_all(waits).await;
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

    async fn keep_connected(self: &Rc<Self>, worker: &Rc<Worker>, link: &Rc<Link>) -> Option<()> {
        let (broker, mut delays) = (&link.broker, backoff());
        let (channel, first) = match &self.kind {
            ConsumerKind::Reader(_) => ("reader", command("CLIENT", "ID")),
            ConsumerKind::Subscriber(name) => ("subscription", cmd("SUBSCRIBE").arg(name).clone()),
        };
        self.unless_ended(link, broker.connected(worker)).await?;
        loop {
            let opened = broker.connect(worker, &self.queue, channel, &first);
            let opened = self.unless_ended(link, opened).await?;
            let opened_at = Instant::now();
            link.ready.cancel();
            match (opened, &self.kind) {
                (Err(error), _) => worker.connection_failed(broker, &error),
                (Ok((connection, id)), ConsumerKind::Reader(_)) => {
                    link.is_reading.set(true);
                    reader::read(worker, self, link, connection, id.integer()).await;
                    link.is_reading.set(false);
                }
                (Ok((connection, reply)), ConsumerKind::Subscriber(_)) => {
                    pubsub::listen(worker, self, link, connection, &reply).await;
                }
            }
            if opened_at.elapsed() > STABLE_AFTER {
                delays = backoff();
            } else {
                self.unless_ended(link, sleep(delays.next()?)).await?;
            }
            // The writer finds out whether this is still the same Redis.
            self.unless_ended(link, broker.replied(worker, &cmd("PING")))
                .await?;
        }
    }
}
