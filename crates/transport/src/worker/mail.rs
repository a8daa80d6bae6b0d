//! Takes the user's messages and commands, in their order.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use imqueue_redis::keys::{is_reply_queue, timer_key};
use imqueue_udp_net::unix_millis;
use redis::cmd;
use tokio::time::timeout;

use super::requests::{begin, wind_down};
use crate::broker::{Broker, endpoint};
use crate::context::Context;
use crate::gate;
use crate::mailbox::Mail;
use crate::routing::{Delay, Input, Message, Router};
use crate::running::End;
use crate::tasks::{self, listed, readiness};
use crate::{BrokerAddress, BrokerStats, Command, Outgoing, Presence, Stats};

pub(super) fn take_mail(context: &Rc<Context>, mail: Vec<Mail>) {
    let mut messages = Vec::new();
    let flush =
        |messages: &mut Vec<_>| context.route(|router, now| router.send(messages.drain(..), now));
    for mail in mail {
        match mail {
            Mail::Send {
                message,
                is_awaited,
            } => messages.push(Rc::new(prepare(context, message, is_awaited))),
            Mail::Command(Command::Dispatched {
                batch,
                count,
                is_fast,
            }) => context.answer(batch, count, is_fast),
            Mail::Command(Command::Release { message, is_done }) => {
                context
                    .running
                    .end_handlers(message, if is_done { End::Done } else { End::Abandoned });
            }
            Mail::Command(Command::Source(place, presence)) => on_source(context, place, presence),
            Mail::Command(Command::Request(id, request)) => {
                flush(&mut messages);
                begin(context, id, request);
            }
            Mail::Abandoned(place, run_id) => empty_out(context, place, run_id),
            Mail::Stats(sender) => drop(sender.send(stats(context))),
            Mail::Obstacle(sender) => drop(sender.send(readiness::obstacle(context))),
            Mail::Watch(watcher) => context.watchers.borrow_mut().push(watcher),
            Mail::End(limit) => context.spawn(async move |context| {
                timeout(limit, wind_down(context)).await.ok();
                context.ended.cancel();
            }),
        }
    }
    flush(&mut messages);
}

fn prepare(context: &Context, outgoing: Outgoing, is_awaited: bool) -> Message {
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
        due_at: context.started_at.elapsed() + time,
        timer_key: timer_key(&key, id),
    });
    if !is_reply_queue(&key) {
        gate::note_request();
    }
    answers
        .iter()
        .for_each(|id| context.running.expect_reply(*id));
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

fn on_source(context: &Rc<Context>, place: BrokerAddress, presence: Presence) {
    let Some(broker) = broker_at(context, &place) else {
        if presence == Presence::Up {
            let broker = Rc::new(Broker::new(context.route(Router::add_broker), place));
            context
                .brokers
                .borrow_mut()
                .insert(broker.id, Rc::clone(&broker));
            tasks::start(context, &broker);
        }
        return;
    };
    broker.server_name.replace(place.server_name);
    // A Redis that is listed by its name may say under its address that it leaves, or is back.
    let is_shared = broker.is_duplicate.get() && matches!(presence, Presence::Up | Presence::Down);
    let twin = listed::twin(context, broker.run_id.borrow().as_deref()).filter(|_| is_shared);
    for id in twin.map(|it| it.id).into_iter().chain([broker.id]) {
        context.route(|router, now| router.transition(id, Input::Source(presence), now));
    }
    // If its host has rebooted, the writer is half-open. It closes when it is used.
    drop(broker.call(context, &[cmd("PING")]));
    if presence == Presence::Unlisted {
        context.spawn_for(&broker, async |context, broker| {
            listed::drop_when_empty(context, broker).await
        });
    }
}

fn broker_at(context: &Context, place: &BrokerAddress) -> Option<Rc<Broker>> {
    let endpoint = endpoint(place);
    context
        .brokers
        .borrow()
        .values()
        .find(|it| *it.endpoint == endpoint)
        .cloned()
}

/// Reads a Redis that no source knows, until it is empty.
fn empty_out(context: &Rc<Context>, place: BrokerAddress, run_id: Option<String>) {
    if broker_at(context, &place).is_none() {
        on_source(context, place.clone(), Presence::Up);
        broker_at(context, &place).map(|it| it.run_id.replace(run_id));
        on_source(context, place, Presence::Unlisted);
    }
}

fn stats(context: &Context) -> Stats {
    let router = context.router.borrow();
    let brokers = router.stats(context.started_at.elapsed()).filter_map(
        |(id, circuit, pending, counters)| {
            let broker = context.broker(id).filter(|it| !it.is_duplicate.get())?;
            Some(BrokerStats {
                endpoint: Arc::clone(&broker.endpoint),
                state: readiness::state(context, &broker),
                last_error: broker.last_error.borrow().clone(),
                circuit,
                pending,
                counters,
            })
        },
    );
    Stats {
        brokers: brokers.collect(),
        outbox: router.outbox_stats(),
    }
}
