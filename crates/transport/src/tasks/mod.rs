//! The tasks that talk to brokers.
//!
//! | File | Purpose |
//! | --- | --- |
//! | `supervisor.rs` | Starts the tasks, and restarts one that panics |
//! | `broker_io.rs` | Helpers for connecting, sending commands and backing off |
//! | `writer.rs` | Maintains the connection that all queues write to |
//! | `old_writer.rs` | Lets a dropped or replaced writer finish |
//! | `link.rs` | Maintains a receiver's connection to one broker |
//! | `reader/` | Pops batches of messages from a queue |
//! | `delivery.rs` | Hands those batches to the event loop, or requeues them |
//! | `put_back.rs` | Returns messages without a lease to their broker |
//! | `publish.rs` | Publishes events |
//! | `subscription.rs` | Listens for events |
//! | `lease_manager.rs` | Runs the lease table's steps in Redis |
//! | `timer.rs` | Moves delayed messages when they're due |
//! | `sweep/` | Cleans up after other processes |
//! | `presence.rs` | Refreshes our presence keys, and finds out where a queue is being read |
//! | `eviction.rs` | Warns if Redis evicts keys |
//! | `listed.rs` | Handles DNS changes and duplicate addresses |
//! | `readiness.rs` | Checks whether the transport is ready |

pub(crate) mod broker_io;
mod delivery;
mod eviction;
pub(crate) mod lease_manager;
mod link;
pub(crate) mod listed;
pub(crate) mod old_writer;
pub(crate) mod presence;
pub(crate) mod publish;
pub(crate) mod put_back;
mod reader;
pub(crate) mod readiness;
pub(crate) mod subscription;
pub(crate) mod supervisor;
mod sweep;
pub(crate) mod timer;
mod writer;

use std::rc::Rc;

use tokio_util::sync::CancellationToken;

use crate::broker::Broker;
use crate::context::Context;
use crate::tasks::supervisor::spawn_for;

/// Starts the tasks for a new Redis.
pub(crate) fn start(context: &Rc<Context>, broker: &Rc<Broker>) {
    broker.redis_lost.replace(CancellationToken::new());
    for receiver in context.receivers() {
        receiver.attach(context, broker);
    }
    spawn_for(context, broker, async |context, broker| {
        broker.keep_connected(context).await
    });
    spawn_for(context, broker, async |context, broker| {
        lease_manager::run(context, broker).await
    });
    spawn_for(context, broker, sweep::run);
    spawn_for(context, broker, async |context, broker| {
        eviction::watch(context, broker).await
    });
    spawn_for(context, broker, async |context, broker| {
        readiness::keep_probing(context, broker).await
    });
}
