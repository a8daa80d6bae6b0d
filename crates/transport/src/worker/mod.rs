//! The transport's main loops. One processes the user's input, and another applies timeouts on
//! every tick.

mod actions;
mod input;
mod requests;
mod sources;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::LocalSet;
use tokio::time::sleep;

use crate::api::mailbox::{Input, Mailbox};
use crate::context::Context;
use crate::leases::LeaseTable;
use crate::tasks::supervisor::spawn;
use crate::tasks::{presence, subscription};
use crate::{Command, Settings};

/// How often to tell the router where replies are being read. A process can have thousands of reply
/// queues, so doing it on every tick would be too expensive.
const READER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a transport until the user drops it, then drops all of its tasks and connections.
pub(crate) async fn run(settings: Settings, mailbox: Arc<Mailbox>) {
    let context = Context::new(settings, mailbox, actions::execute);
    let main = async {
        spawn(&context, async |context| {
            let mut expects_batch = false;
            loop {
                let inputs = context.mailbox.receive(expects_batch).await;
                // Only wait for the turn to end if the last one sent or finished several messages.
                // A lone call is faster without the wait.
                let count = |is_kind: fn(&&Input) -> bool| inputs.iter().filter(is_kind).count();
                let sent = count(|input| matches!(input, Input::Send { .. }));
                let finished = count(|input| {
                    matches!(
                        input,
                        Input::Command(Command::HandlerFinished {
                            is_urgent: true,
                            ..
                        })
                    )
                });
                match sent.max(finished) {
                    0 => {}
                    most => expects_batch = most > 1,
                }
                input::process(context, inputs);
            }
        });
        spawn(&context, async |context| {
            loop {
                sleep(context.settings.routing.tick_interval).await;
                tick(context);
            }
        });
        if context.settings.routing.is_at_least_once() {
            spawn(&context, presence::keep_refreshing);
            spawn(&context, presence::keep_looking_up);
            spawn(&context, async |context| {
                loop {
                    sleep(READER_CHECK_INTERVAL).await;
                    report_reply_readers(context);
                }
            });
        }
        context.stopped.cancelled().await;
    };
    LocalSet::new().run_until(main).await;
    context.mailbox.close();
}

/// Tells the router where replies can be read. A broker can accept requests but still refuse the
/// connection that would read their replies.
fn report_reply_readers(context: &Context) {
    let receivers = context.receivers();
    for broker in context.brokers() {
        let is_missed = receivers
            .iter()
            .any(|receiver| receiver.misses_replies_of(&broker));
        context.route(|router, _| router.set_reads_replies(broker.id, !is_missed));
    }
}

fn tick(context: &Context) {
    context.route(|router, now| {
        for broker in context
            .brokers
            .borrow()
            .values()
            .filter(|broker| broker.has_progressed())
        {
            router.on_progress(broker.id, now);
        }
        router.tick(now);
    });
    context.leases(LeaseTable::tick);
    let config = &context.settings.routing;
    subscription::inbox(context, |inbox| {
        inbox.tick(config.tick_interval, config.slow_after)
    });
    context.update_availability();
    context.mailbox.wake_if_pending();
}
