//! Maintains a reader's or subscriber's connection to one broker.

use std::cell::{Cell, RefCell};
use std::mem;
use std::rc::Rc;

use futures_util::future::join_all;
use imqueue_common::Level;
use redis::cmd;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{reader, subscription};
use crate::ReceiverKind;
use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::describe;
use crate::context::Context;
use crate::receiver::{Link, Receiver};
use crate::tasks::broker_io::{Backoff, STABLE_AFTER};
use crate::tasks::supervisor::spawn;

impl Receiver {
    /// Starts receiving from a broker, until its Redis is lost or this receiver is closed.
    pub(crate) fn attach(self: &Rc<Self>, context: &Rc<Context>, broker: &Rc<Broker>) {
        let link = Rc::new(Link {
            broker: Rc::clone(broker),
            redis_lost: broker.redis_lost.borrow().clone(),
            is_reading: Cell::new(false),
            empty_at: self.empty_at.clone(),
            copy_method: Cell::new(None),
            start_backoff: RefCell::default(),
            ready: CancellationToken::new(),
            done: CancellationToken::new(),
        });
        let mut links = self.links.borrow_mut();
        links.retain(|link| !link.done.is_cancelled());
        links.push(Rc::clone(&link));

        let receiver = Rc::clone(self);
        spawn(context, async move |context| {
            let mut has_subscribed = false;
            receiver
                .keep_connected(context, &link, &mut has_subscribed)
                .await;
            // Publishers avoid a broker that has left, but one we merely lost may still get events.
            if has_subscribed && !receiver.closed.is_cancelled() && !link.broker.has_left.get() {
                let problem = format!(
                    "the subscription to {} lost this broker, and may have missed events that \
                     had no copy on another",
                    receiver.queue
                );
                context.log.about(
                    &link.broker,
                    Level::Warn,
                    LogCode::SubscriptionInterrupted,
                    problem,
                );
            }
            link.ready.cancel();
            link.done.cancel();
        });
    }

    /// Waits for the first connection attempt to each broker, skipping any that stay silent.
    pub(crate) async fn ready(&self, context: &Context) {
        self.wait(context, |link| &link.ready).await;
    }

    /// Stops receiving and waits for each link's task to exit, skipping brokers that stay silent.
    pub(crate) async fn close(&self, context: &Context) {
        self.closed.cancel();
        self.wait(context, |link| &link.done).await;
    }

    async fn wait(&self, context: &Context, token: impl Fn(&Link) -> &CancellationToken) {
        let links = self.links.borrow().clone();
        let limit = context.settings.routing.request_timeout;
        let waits = links.iter().map(|link| {
            link.broker
                .unless_silent(context, limit, token(link).cancelled())
        });
        join_all(waits).await;
    }

    /// Reconnects whenever the connection closes. Returns `None` once the receiver is closed or the
    /// Redis is lost.
    async fn keep_connected(
        self: &Rc<Self>,
        context: &Rc<Context>,
        link: &Rc<Link>,
        has_subscribed: &mut bool,
    ) -> Option<()> {
        let broker = &link.broker;
        let mut backoff = Backoff::new();
        let role = match &self.kind {
            ReceiverKind::Reader(_) => "reader",
            ReceiverKind::Subscriber(_) => "subscription",
        };
        let open = async || match &self.kind {
            ReceiverKind::Reader(_) => broker.open_reader(context, &self.queue, role).await,
            ReceiverKind::Subscriber(channel) => {
                subscription::open(context, broker, &self.queue, role, channel).await
            }
        };
        self.run_until_closed(link, broker.connected(context))
            .await?;
        loop {
            let mut opened = self.run_until_closed(link, open()).await?;
            if let Ok((connection, _)) = &mut opened {
                // Leave room for an event's ID, or for the marker on a request that was resent.
                connection.set_max_string_bytes(
                    context.settings.max_message_bytes + usize::from(crate::packet::MAX_MARKER),
                );
            }
            let opened_at = Instant::now();
            link.ready.cancel();
            let was_open = opened.is_ok();
            let reason = match (opened, &self.kind) {
                (Err(error), _) => {
                    broker.connection_failed(context, &error);
                    describe(&error)
                }
                (Ok((connection, id)), ReceiverKind::Reader(_)) => {
                    link.is_reading.set(true);
                    let reason = reader::read(context, self, link, connection, id.integer()).await;
                    link.is_reading.set(false);
                    reason
                }
                (Ok((connection, reply)), ReceiverKind::Subscriber(channel)) => {
                    if reply.error().is_none() && mem::replace(has_subscribed, true) {
                        let problem = format!(
                            "the subscription to {} was interrupted and has been restored. \
                             It missed any events that had no copy on another broker",
                            self.queue
                        );
                        context.log.about(
                            broker,
                            Level::Warn,
                            LogCode::SubscriptionInterrupted,
                            problem,
                        );
                    }
                    subscription::listen(context, self, link, channel, connection, &reply)
                        .await
                        .to_owned()
                }
            };
            if was_open {
                debug!(broker = %broker.endpoint, %role, queue = %self.queue, reason, "connection closed");
            }
            if opened_at.elapsed() > STABLE_AFTER {
                backoff = Backoff::new();
            } else {
                self.run_until_closed(link, backoff.wait(broker, role, &reason))
                    .await?;
            }
            // Wait for the writer to respond, which confirms that this is still the same Redis.
            self.run_until_closed(link, broker.replied(context, &cmd("PING")))
                .await?;
        }
    }
}
