//! Runs the lease table's steps on one broker. All decisions are made in `leases/`.
//!
//! Steps use a dedicated connection so that large messages can't delay a consumer heartbeat. If it
//! isn't open, for example because Redis is at `maxclients` or a proxy keeps picking a replica, they
//! fall back to the writer.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join;
use imqueue_common::Level;
use redis::Cmd;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::{Connection, MAX_CONTROL_STRING_BYTES, describe, even_if_full};
use crate::client::resp::Reply;
use crate::context::Context;
use crate::leases::{Step, StepResult};
use crate::routing::is_not_primary;
use crate::system::{random, unix_millis};
use crate::tasks::broker_io::Backoff;

/// How often a round that's waiting on the writer checks whether the lease connection has opened.
/// It's half the heartbeat interval, so at most one heartbeat is late.
const SWITCH_INTERVAL: Duration = Duration::from_millis(500);

/// The pause between rounds, which lets acknowledgments accumulate into a batch. The tradeoff is
/// that a crash repeats this much more finished work.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// How many rounds must fail before we warn. One or two are normal during a reconnect.
const FAILURES_FOR_WARNING: u32 = 3;

/// Failures less than this far apart add up, even if other rounds succeed in between. That's
/// because a failed takeover is only retried after five more missed heartbeats.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);

/// Runs until this broker's Redis is lost.
pub(crate) async fn run(context: &Context, broker: &Broker) {
    if broker.connected(context).await {
        context.leases(|table, now| table.on_broker_connected(&broker.endpoint, now));
        let manager = LeaseManager {
            context,
            broker,
            connection: RefCell::new(None),
            wants_connection: Notify::new(),
            failures: Cell::new((0, Instant::now())),
            silence_limit: Cell::new(context.settings.routing.read_timeout),
        };
        join(manager.run_rounds(), manager.open_connections()).await;
    }
}

/// Waits for the broker to run every step that's due. Gives up if it's lost, or silent for `limit`.
pub(crate) async fn flush(context: &Context, broker: &Broker, limit: Duration) {
    if context.state(broker).membership().is_none() {
        return;
    }
    let (waiter, flushed) = oneshot::channel();
    let is_still_waiting = |waiter: &oneshot::Sender<()>| !waiter.is_closed();
    broker.lease_waiters.borrow_mut().retain(is_still_waiting);
    broker.lease_waiters.borrow_mut().push(waiter);
    broker.has_lease_work.notify_one();
    broker.unless_silent(context, limit, flushed).await;
}

struct LeaseManager<'a> {
    context: &'a Context,
    broker: &'a Broker,
    /// The lease connection. `None` if it isn't open, or while a round is using it.
    connection: RefCell<Option<Connection>>,
    wants_connection: Notify,
    /// How long the connection can be silent before it's replaced. Like TCP's retransmission
    /// timeout, this grows with the last round trip.
    silence_limit: Cell<Duration>,
    /// How many rounds have failed recently, and when the last one did.
    failures: Cell<(u32, Instant)>,
}

impl LeaseManager<'_> {
    async fn run_rounds(&self) {
        let endpoint = &self.broker.endpoint;
        let mut backoff = Backoff::new();
        loop {
            let waiters = self.broker.lease_waiters.take();
            let steps = self
                .context
                .leases(|table, now| table.next_steps(endpoint, unix_millis(), now));
            let is_idle = steps.is_empty();
            let may_pause = self.may_pause_after(&steps);
            if !is_idle {
                match self.execute_steps(&steps).await {
                    Ok(results) => {
                        self.context.leases(|table, now| {
                            table.on_round_done(endpoint, steps, results, now)
                        });
                        backoff = Backoff::new();
                    }
                    Err(error) => {
                        self.context
                            .leases(|table, now| table.on_round_failed(endpoint, &steps, now));
                        self.broker.lease_waiters.borrow_mut().extend(waiters);
                        self.count_failure(&error);
                        backoff.wait(self.broker, "leases", &describe(&error)).await;
                        continue;
                    }
                }
            }
            if self
                .context
                .lease_table
                .borrow()
                .needs_another_round(endpoint)
            {
                self.broker.lease_waiters.borrow_mut().extend(waiters);
            } else if is_idle {
                drop(waiters);
                if !self.context.lease_table.borrow().uses_redis() {
                    self.connection.take();
                }
                self.broker.has_lease_work.notified().await;
            } else if may_pause
                && waiters.is_empty()
                && !self.context.lease_table.borrow().has_queued_steps(endpoint)
            {
                timeout(ROUND_PAUSE, self.flush_requested()).await.ok();
            }
        }
    }

    /// With only `safeDelivery`, a crash mustn't repeat more finished jobs than it does with core, and
    /// at core's pace, there's little to gain from batching.
    fn may_pause_after(&self, steps: &[Step]) -> bool {
        let table = self.context.lease_table.borrow();
        self.context.settings.routing.is_at_least_once()
            || !steps.iter().any(|step| table.is_unlimited(&step.queue))
    }

    /// Resolves once a [`flush`] is waiting.
    async fn flush_requested(&self) {
        while self.broker.lease_waiters.borrow().is_empty() {
            self.broker.has_lease_work.notified().await;
        }
    }

    /// Warns if rounds keep failing, unless the writer is down too, which is logged separately.
    fn count_failure(&self, error: &io::Error) {
        if !self.context.state(self.broker).is_connected() {
            return;
        }
        let (earlier, last_at) = self.failures.get();
        let count = 1 + if last_at.elapsed() < FAILURE_MEMORY {
            earlier
        } else {
            0
        };
        self.failures.set((count, Instant::now()));
        if count >= FAILURES_FOR_WARNING {
            let problem = format!(
                "lease commands keep failing ({}), so messages may be requeued late or run twice",
                describe(error)
            );
            self.context
                .log
                .about(self.broker, Level::Warn, LogCode::LeasesStalled, problem);
        }
    }

    /// Tries to open the lease connection whenever a round finds it missing.
    async fn open_connections(&self) {
        let name = &self.context.settings.first_queue;
        let mut backoff = Backoff::new();
        loop {
            self.wants_connection.notified().await;
            if self.connection.borrow().is_some() {
                continue;
            }
            match self
                .broker
                .connect_to_primary(self.context, name, "leases")
                .await
            {
                Ok(connection) => {
                    self.connection.replace(Some(connection));
                    backoff = Backoff::new();
                }
                Err(error) => {
                    self.broker.connection_failed(self.context, &error);
                    backoff.wait(self.broker, "leases", &describe(&error)).await;
                }
            }
        }
    }

    /// Executes one round of steps. Only fails if the connection does, or its server has become a
    /// replica.
    async fn execute_steps(&self, steps: &[Step]) -> io::Result<Vec<StepResult>> {
        let settings = &self.context.settings;
        if let Some(connection) = &mut *self.connection.borrow_mut() {
            let packet_bytes = match steps.iter().any(Step::reads_packet) {
                true => settings.max_message_bytes,
                false => 0,
            };
            connection.set_max_string_bytes(packet_bytes.max(MAX_CONTROL_STRING_BYTES));
        }
        let fraction = || random() as f64 / u64::MAX as f64;
        let commands = steps
            .iter()
            .map(|step| step.commands(settings, unix_millis(), fraction));
        let replies = self.execute_groups(commands.collect()).await?;
        let mut results = Vec::from_iter(
            steps
                .iter()
                .zip(&replies)
                .map(|(step, replies)| step.result(replies)),
        );

        let forbidden = Vec::from_iter(
            (0..steps.len()).filter(|index| replies[*index].iter().any(Reply::is_forbidden)),
        );
        let substitutes = forbidden
            .iter()
            .map(|index| steps[*index].commands_without_scripts());
        let replies = self.execute_groups(substitutes.collect()).await?;
        for (index, replies) in forbidden.into_iter().zip(replies) {
            results[index] = steps[index].result_without_scripts(&replies);
        }
        Ok(results)
    }

    /// Runs groups of commands in one round trip, and returns the replies in the same groups.
    async fn execute_groups(&self, groups: Vec<Vec<Cmd>>) -> io::Result<Vec<Vec<Reply>>> {
        let sizes = Vec::from_iter(groups.iter().map(Vec::len));
        let commands = Vec::from_iter(groups.into_iter().flatten());
        let mut replies = self.execute_even_if_full(&commands).await?.into_iter();
        let group = |size| Vec::from_iter(replies.by_ref().take(size));
        Ok(sizes.into_iter().map(group).collect())
    }

    /// Runs commands, forcing through any that Redis rejects for lack of memory. Logs the first
    /// error that remains.
    async fn execute_even_if_full(&self, commands: &[Cmd]) -> io::Result<Vec<Reply>> {
        let mut replies = self.execute(commands).await?;
        let rejected =
            Vec::from_iter((0..replies.len()).filter(|index| replies[*index].is_out_of_memory()));
        let force =
            |index: &usize| even_if_full(&self.context.settings.first_queue, &commands[*index]);
        let forced = self
            .execute(&Vec::from_iter(rejected.iter().map(force)))
            .await?;
        for (index, reply) in rejected.into_iter().zip(forced) {
            replies[index] = reply;
        }
        if let Some(reason) = replies.iter().find_map(Reply::error) {
            debug!(broker = %self.broker.endpoint, reason, "lease command rejected");
        }
        if replies.iter().any(Reply::is_forbidden) {
            let consequence =
                "failures may not be counted, and leases may not be renewed or returned";
            self.context
                .log
                .forbidden(self.broker, "EVAL or another lease command", consequence);
        } else if let Some(error) = replies.iter().find_map(Reply::error) {
            let problem = format!("Redis rejected a lease command: {error}");
            self.context
                .log
                .about(self.broker, Level::Warn, LogCode::LeaseFailed, problem);
        }
        Ok(replies)
    }

    async fn execute(&self, commands: &[Cmd]) -> io::Result<Vec<Reply>> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let sent_at = Instant::now();
        let replies = match self.connection.take() {
            Some(connection) => {
                let log_closed = |error: &io::Error| debug!(broker = %self.broker.endpoint, role = %"leases", reason = describe(error), "connection closed");
                self.execute_on(connection, commands)
                    .await
                    .inspect_err(log_closed)?
            }
            None => self.execute_on_writer(commands).await?,
        };
        let shortest_limit = self.context.settings.routing.read_timeout;
        self.silence_limit
            .set(shortest_limit.max(2 * sent_at.elapsed()));
        Ok(replies)
    }

    /// Runs commands on the lease connection, which is dropped unless every reply arrives and
    /// comes from a primary.
    async fn execute_on(
        &self,
        mut connection: Connection,
        commands: &[Cmd],
    ) -> io::Result<Vec<Reply>> {
        commands.iter().for_each(|command| connection.send(command));
        let mut replies = Vec::new();
        let mut reply_bytes = 0;
        // Checking the progress takes a system call, so don't do that for each reply.
        loop {
            let before = connection.progress();
            let collect = async {
                while replies.len() < commands.len() {
                    let reply = connection.reply().await?;
                    reply_bytes += reply.size();
                    connection.check_collected(reply_bytes)?;
                    replies.push(reply);
                }
                io::Result::Ok(())
            };
            match timeout(self.silence_limit.get(), collect).await {
                Ok(result) => break result?,
                Err(_) if connection.progress() == before => {
                    return Err(io::Error::other("no reply"));
                }
                Err(_) => {}
            }
        }
        connection.check_all_sent()?;
        // The server has become a replica since we connected. The writer runs the next round while
        // we reconnect.
        let mut errors = replies.iter().filter_map(Reply::error);
        if let Some(error) = errors.find(|error| is_not_primary(error)) {
            return Err(io::Error::other(error));
        }
        self.connection.replace(Some(connection));
        Ok(replies)
    }

    /// Runs commands on the writer. If it's slow and the lease connection opens in the meantime,
    /// this gives up.
    async fn execute_on_writer(&self, commands: &[Cmd]) -> io::Result<Vec<Reply>> {
        let mut execution = pin!(self.broker.execute(self.context, commands));
        while self.connection.borrow().is_none() {
            self.wants_connection.notify_one();
            if let Ok(replies) = timeout(SWITCH_INTERVAL, &mut execution).await {
                return replies.map_err(|_| io::Error::other("the writer was closed"));
            }
        }
        Err(io::Error::other("no reply on the writer"))
    }
}
