//! Takes the user's messages and commands, in their order.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use imqueue_redis::keys::{is_reply_queue, timer_key};
use imqueue_udp_net::unix_millis;
use redis::cmd;
use tokio::time::timeout;

use super::Worker;
use crate::broker::{Broker, endpoint};
use crate::gate;
use crate::handle::Mail;
use crate::routing::{Delay, Input, Message, Router};
use crate::running::End;
use crate::{BrokerAddress, Command, Outgoing, Presence, listed, readiness};

impl Worker {
    pub(super) fn take_mail(self: &Rc<Self>, mail: Vec<Mail>) {
        let mut messages = Vec::new();
        let flush =
            |messages: &mut Vec<_>| self.route(|router, now| router.send(messages.drain(..), now));
        for mail in mail {
            match mail {
                Mail::Send {
                    message,
                    is_awaited,
                } => messages.push(Rc::new(self.message(message, is_awaited))),
                Mail::Command(Command::Dispatched {
                    batch,
                    count,
                    is_fast,
                }) => self.answer(batch, count, is_fast),
                Mail::Command(Command::Release { message, is_done }) => {
                    self.running
                        .end_handlers(message, if is_done { End::Done } else { End::Abandoned });
                }
                Mail::Command(Command::Source(place, presence)) => self.on_source(place, presence),
                Mail::Command(Command::Request(id, request)) => {
                    flush(&mut messages);
                    self.begin(id, request);
                }
                Mail::Stats(sender) => drop(sender.send(self.stats())),
                Mail::Obstacle(sender) => drop(sender.send(readiness::obstacle(self))),
                Mail::Watch(watcher) => self.watchers.borrow_mut().push(watcher),
                Mail::End(limit) => self.spawn(async move |worker| {
                    timeout(limit, worker.wind_down()).await.ok();
                    worker.ended.cancel();
                }),
            }
        }
        flush(&mut messages);
    }

    fn message(&self, outgoing: Outgoing, is_awaited: bool) -> Message {
        let Outgoing {
            sender,
            ticket,
            answers,
            is_tracked,
            key,
            packet,
            delay,
        } = outgoing;
        let delay = delay.map(|(time, id)| Delay {
            score: unix_millis().saturating_add(time.as_millis() as u64),
            due_at: self.started_at.elapsed() + time,
            timer_key: timer_key(&key, id),
        });
        if !is_reply_queue(&key) {
            gate::note_request();
        }
        answers.iter().for_each(|id| self.running.expect_reply(*id));
        Message {
            key: key.into(),
            packet: packet.into(),
            delay: delay.map(Box::new),
            sender,
            ticket,
            is_tracked: Cell::new(is_tracked || is_awaited),
            answers: Cell::new(answers),
            is_awaited: Cell::new(is_awaited),
            outbox_slot: Cell::new(None),
        }
    }

    pub(super) fn answer(&self, batch: u64, count: usize, is_fast: bool) {
        if let Some(reader) = self.batches.borrow_mut().remove(&batch) {
            reader.send((count, is_fast)).ok();
        }
    }

    fn on_source(self: &Rc<Self>, place: BrokerAddress, presence: Presence) {
        let Some(broker) = self.broker_at(&place) else {
            if presence == Presence::Up {
                let broker = Rc::new(Broker::new(self.route(Router::add_broker), place));
                self.brokers
                    .borrow_mut()
                    .insert(broker.id, Rc::clone(&broker));
                self.connect(&broker);
            }
            return;
        };
        broker.server_name.replace(place.server_name);
        // A Redis that is listed by its name may say under its address that it leaves, or is back.
        let is_shared =
            broker.is_duplicate.get() && matches!(presence, Presence::Up | Presence::Down);
        let twin = listed::twin(self, broker.run_id.borrow().as_deref()).filter(|_| is_shared);
        for id in twin.map(|it| it.id).into_iter().chain([broker.id]) {
            self.route(|router, now| router.transition(id, Input::Source(presence), now));
        }
        // If its host has rebooted, the writer is half-open. It closes when it is used.
        drop(broker.call(self, &[cmd("PING")]));
        if presence == Presence::Unlisted {
            self.spawn_for(&broker, listed::drop_when_empty);
        }
    }

    fn broker_at(&self, place: &BrokerAddress) -> Option<Rc<Broker>> {
        let endpoint = endpoint(place);
        self.brokers
            .borrow()
            .values()
            .find(|it| *it.endpoint == endpoint)
            .cloned()
    }

    /// Reads a Redis that no source knows, until it is empty.
    pub(crate) fn empty_out(&self, address: SocketAddr, server_name: &str, run_id: Option<String>) {
        let place = BrokerAddress {
            host: address.ip().to_string(),
            port: address.port(),
            server_name: server_name.to_owned(),
        };
        if let Some(worker) = self
            .this
            .upgrade()
            .filter(|_| self.broker_at(&place).is_none())
        {
            worker.on_source(place.clone(), Presence::Up);
            self.broker_at(&place).map(|it| it.run_id.replace(run_id));
            worker.on_source(place, Presence::Unlisted);
        }
    }
}
