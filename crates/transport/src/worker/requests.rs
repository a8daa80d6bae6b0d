//! The commands that the user waits for.

use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use imqueue_redis::keys::{delayed_key, is_reply_queue};
use imqueue_udp_net::Level;
use redis::{Cmd, cmd};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::Worker;
use crate::broker::Broker;
use crate::connection::command;
use crate::consumer::Consumer;
use crate::gate::Gate;
use crate::lease::Job;
use crate::resp::Reply;
use crate::routing::{Router, Time};
use crate::{ConsumerKind, Event, Failure, Request, pubsub};

/// How often a flush looks whether it is done.
const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// How long a count of messages waits for a silent broker. A scrape of metrics may be behind it.
const LENGTH_TIMEOUT: Duration = Duration::from_secs(1);

impl Worker {
    /// The first step of a request runs at once, so that it keeps its place among the messages.
    pub(super) fn begin(self: &Rc<Self>, id: u64, request: Request) {
        let worker = Rc::clone(self);
        let mut task = Box::pin(async move {
            let result = worker.catch_panic(worker.serve(id, request)).await;
            let bug = || Err((Failure::OutcomeUnknown, "a bug in the transport".to_owned()));
            worker.emit(Event::Done(id, result.unwrap_or_else(bug)));
        });
        if (&mut task).now_or_never().is_none() {
            spawn_local(task);
        }
    }

    async fn serve(
        self: &Rc<Self>,
        ticket: u64,
        request: Request,
    ) -> Result<u64, (Failure, String)> {
        let patience = self.settings.routing.ping_timeout;
        match request {
            Request::Connect => {
                let brokers = self.brokers();
                join_all(
                    brokers
                        .iter()
                        .map(|it| it.unless_silent(self, patience, it.connected(self))),
                )
                .await;
            }
            Request::Open(id, queue, kind) => {
                let gate = self.gate(&queue, &kind);
                let consumer = Rc::new(Consumer::new(id, queue.into(), kind, gate));
                self.consumers.borrow_mut().insert(id, Rc::clone(&consumer));
                self.brokers()
                    .iter()
                    .for_each(|broker| consumer.attach(self, broker));
                timeout(patience, consumer.ready(self)).await.ok();
            }
            Request::Close(id) => {
                let consumer = self.consumers.borrow().get(&id).cloned();
                if let Some(consumer) = consumer {
                    consumer.close(self).await;
                    self.consumers.borrow_mut().remove(&id);
                }
            }
            Request::Flush => self.flush(|router, _| router.is_flushed(ticket)).await,
            Request::CloseSender(sender) => {
                self.flush(|router, now| router.close_sender(sender, ticket, now))
                    .await
            }
            Request::Publish(event) => return pubsub::publish(self, &event).await,
            Request::Length(key) => {
                return Ok(self.sum(command("LLEN", key), LENGTH_TIMEOUT).await);
            }
            Request::Clear(key) => drop(
                self.sum(command("DEL", (&key, delayed_key(&key))), patience)
                    .await,
            ),
            Request::Shutdown(limit) => {
                timeout(limit, self.wind_down()).await.ok();
                self.route(|router, _| router.abort("the transport has ended"));
                self.watchers.borrow_mut().clear();
            }
        }
        Ok(0)
    }

    async fn flush(&self, is_done: impl Fn(&mut Router, Time) -> bool) {
        while !self.route(&is_done) {
            sleep(FLUSH_INTERVAL).await;
        }
    }

    /// Runs a command on all brokers, and adds up the replies. The log names a broker that has none.
    async fn sum(&self, command: Cmd, limit: Duration) -> u64 {
        let ask = async |broker: Rc<Broker>| {
            let call = async {
                broker.connected(self).await;
                broker.call_one(self, &command).await
            };
            let cause = match broker.unless_silent(self, limit, call).await {
                Some(Ok(Reply::Integer(count))) => return count as u64,
                Some(Ok(Reply::Error(error))) => error,
                _ => "no reply".to_owned(),
            };
            let problem = format!("queueLength() or clear() leaves this broker out: {cause}");
            self.log_about(&broker, Level::Warn, "brokerSkipped", problem);
            0
        };
        join_all(
            self.brokers()
                .into_iter()
                .filter(|it| !it.is_duplicate.get())
                .map(ask),
        )
        .await
        .into_iter()
        .sum()
    }

    pub(super) async fn wind_down(&self) {
        let consumers = self.consumers();
        consumers.iter().for_each(|it| it.closed.cancel());
        for batch in self.mailbox.withdraw_batches() {
            self.answer(batch, 0, false);
        }
        self.batches.borrow_mut().clear();
        join_all(consumers.iter().map(|it| it.close(self))).await;
        self.flush(|router, _| router.is_flushed(u64::MAX)).await;
        self.running.clear();

        let finish = async |broker: Rc<Broker>| {
            let (sender, leases_ended) = oneshot::channel();
            broker
                .keeper
                .borrow()
                .clone()
                .map(|jobs| jobs.send(Job::Finish(sender)));
            let finished = async {
                leases_ended.await.ok();
                // Its reply shows that the events have arrived.
                broker.call_one(self, &cmd("PING")).await
            };
            broker
                .unless_silent(self, self.settings.routing.slow_after, finished)
                .await;
        };
        join_all(self.brokers().into_iter().map(finish)).await;
    }

    fn gate(&self, queue: &str, kind: &ConsumerKind) -> Option<Rc<Gate>> {
        let ConsumerKind::Reader(options) = kind else {
            return None;
        };
        if is_reply_queue(queue) {
            return None;
        }
        let mut gates = self.gates.borrow_mut();
        gates.retain(|_, it| it.strong_count() > 0);
        let gate = gates.get(queue).and_then(Weak::upgrade);
        let gate = gate.unwrap_or_else(|| Rc::new(Gate::new(options.concurrency)));
        gates.insert(queue.to_owned(), Rc::downgrade(&gate));
        Some(gate)
    }
}
