//! Takes the user's messages and commands, in their order.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use imqueue_redis::keys::timer_key;

use super::requests::{begin, wind_down};
use super::sources::{empty_out, on_source};
use crate::context::Context;
use crate::mailbox::Mail;
use crate::routing::{Delay, Message};
use crate::system::unix_millis;
use crate::tasks::readiness;
use crate::{BrokerStats, Command, Outgoing, Stats};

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
            Mail::Started(message) => {
                context.leases(|table, now| table.on_handler_started(message, now))
            }
            Mail::Command(Command::Dispatched { batch, is_fast }) => context.answer(batch, is_fast),
            Mail::Command(Command::HandlerEnded { message, how, .. }) => {
                context.leases(|table, now| table.on_handler_ended(message, how, now));
            }
            Mail::Command(Command::UncaughtException) => {
                context.leases(|table, _| table.on_uncaught_exception())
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
                // If queues are still read, their worker thread was terminated. That is no orderly end.
                wind_down(context, limit, true).await;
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
    if let Some(request) = answers {
        context.leases(|table, _| table.on_reply_sent(request));
    }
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
        queues: context.leases(|table, now| table.stats(now)),
    }
}
