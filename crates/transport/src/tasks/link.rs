//! Keeps the connection of a reader or a subscriber to one broker.

use std::cell::Cell;
use std::mem;
use std::rc::Rc;

use futures_util::future::join_all;
use imqueue_udp_net::Level;
use redis::cmd;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{pubsub, reader};
use crate::ConsumerKind;
use crate::broker::Broker;
use crate::calls::{STABLE_AFTER, backoff};
use crate::connection::command;
use crate::consumer::{Consumer, Link};
use crate::context::Context;

impl Consumer {
    /// Consumes from a broker until its Redis is lost, or this is closed.
    pub(crate) fn attach(self: &Rc<Self>, context: &Rc<Context>, broker: &Rc<Broker>) {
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
        context.spawn(async move |context| {
            consumer.keep_connected(context, &link).await;
            link.ready.cancel();
            link.done.cancel();
        });
    }

    pub(crate) async fn ready(&self, context: &Context) {
        self.wait(context, |link| &link.ready).await;
    }

    pub(crate) async fn close(&self, context: &Context) {
        self.closed.cancel();
        self.wait(context, |link| &link.done).await;
    }

    async fn wait(&self, context: &Context, token: impl Fn(&Link) -> &CancellationToken) {
        let (links, limit) = (
            self.links.borrow().clone(),
            context.settings.routing.ping_timeout,
        );
        let waits = links.iter().map(|it| {
            it.broker
                .unless_silent(context, limit, token(it).cancelled())
        });
        join_all(waits).await;
    }

    async fn keep_connected(self: &Rc<Self>, context: &Rc<Context>, link: &Rc<Link>) -> Option<()> {
        let (broker, mut delays) = (&link.broker, backoff());
        let (channel, first) = match &self.kind {
            ConsumerKind::Reader(_) => ("reader", command("CLIENT", "ID")),
            ConsumerKind::Subscriber(name) => ("subscription", cmd("SUBSCRIBE").arg(name).clone()),
        };
        self.unless_ended(link, broker.connected(context)).await?;
        let mut has_subscribed = false;
        loop {
            let opened = broker.connect(context, &self.queue, channel, &first);
            let mut opened = self.unless_ended(link, opened).await?;
            if let Ok((connection, _)) = &mut opened {
                connection.set_max_text_bytes(context.settings.max_message_bytes);
            }
            let opened_at = Instant::now();
            link.ready.cancel();
            match (opened, &self.kind) {
                (Err(error), _) => context.connection_failed(broker, &error),
                (Ok((connection, id)), ConsumerKind::Reader(_)) => {
                    link.is_reading.set(true);
                    reader::read(context, self, link, connection, id.integer()).await;
                    link.is_reading.set(false);
                }
                (Ok((connection, reply)), ConsumerKind::Subscriber(_)) => {
                    if reply.error().is_none() && mem::replace(&mut has_subscribed, true) {
                        let problem = format!(
                            "the subscription of {} was cut, and is open again. Events of the time between are lost",
                            self.queue
                        );
                        context.log_about(broker, Level::Warn, "subscriptionCut", problem);
                    }
                    pubsub::listen(context, self, link, connection, &reply).await;
                }
            }
            if opened_at.elapsed() > STABLE_AFTER {
                delays = backoff();
            } else {
                self.unless_ended(link, sleep(delays.next()?)).await?;
            }
            // The writer finds out whether this is still the same Redis.
            self.unless_ended(link, broker.replied(context, &cmd("PING")))
                .await?;
        }
    }
}
