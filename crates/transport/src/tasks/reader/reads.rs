//! Sends reads with the permits that they need, and collects their batches.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use std::{io, mem};

use tokio::select;
use tokio::time::{Instant, sleep, timeout};

use super::backlog::Pipeline;
use super::pacing::{BatchReport, Read, SLOW_BROKER_GRACE};
use super::pops::{Pop, Popped};
use super::{Reader, STOPPED};
use crate::admission::Permits;
use crate::client::connection::command;
use crate::system::unix_millis;
use crate::tasks::delivery::{Deliverer, QueueState, Taken};

/// How often a reader sends a command while waiting for permits, so that `doctor` can tell a busy
/// process from a frozen one.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SentRead {
    pop: Pop,
    /// Empty if the pop blocks, or has lost its permits.
    permits: Permits,
    sent_at: Instant,
}

pub(super) struct Batch {
    pub(super) taken: Vec<Taken>,
    pub(super) permits: Permits,
    pub(super) queue: QueueState,
    pub(super) report: BatchReport,
}

impl Reader {
    /// Sends a read when no other is in flight.
    pub(super) async fn send_next(&mut self) -> io::Result<()> {
        if !self.is_stopping() && self.pacing.should_move_due(self.known_backlog()) {
            self.move_due().await?;
        }
        self.find_copy_method().await?;
        if !self.deliverer.receiver.admission.has_free_slot() {
            self.settle_running(None).await?;
        }
        let (count, block_time, permits) = match self.plan() {
            Read::Blocking(count) => (count, self.block_time(), Permits::default()),
            Read::Reserved(count) => {
                let permits = self.wait_for_permits(count).await?;
                (permits.count, Duration::ZERO, permits)
            }
        };
        if self.is_stopping() {
            return Err(io::Error::other(STOPPED));
        }
        self.send_read(count, block_time, permits);
        Ok(())
    }

    /// Sends as many reads as `backlog.rs` allows, provided that each gets all of its permits.
    pub(super) fn send_ahead(&mut self) {
        let receiver = Rc::clone(&self.deliverer.receiver);
        while let Some(Pipeline { depth, count }) = self.pacing.pipeline()
            && self.sent.len() < depth
            // If earlier reads have lost their permits, new ones mustn't take their slots.
            && self.sent.iter().all(|read| read.permits.count > 0)
            && !(self.is_stopping() || self.has_due_work() || receiver.admission.is_slow())
            && let Some(permits) = receiver.admission.try_reserve(count)
        {
            self.send_read(count, Duration::ZERO, permits);
        }
    }

    fn plan(&mut self) -> Read {
        let Deliverer {
            context, receiver, ..
        } = &self.deliverer;
        let admission = &receiver.admission;
        let running = self.running.as_ref().map(|(_, report)| *report);
        // Nothing watches the running batch during a pop, so that pop must not block.
        let free_share = match running {
            Some(_) => 0,
            None => admission.free_share(receiver.links.borrow().len()),
        };
        let unlimited_handlers = admission.limit().is_none().then(|| {
            let started = context.lease_table.borrow().running_count(&receiver.queue);
            started + running.map_or(0, |report| report.count)
        });
        let plan = self.pacing.plan(free_share, unlimited_handlers);
        if !self.pacing.allows_scripts {
            return plan;
        }
        let last = running.or(self.pacing.last_batch);
        let granted = self.granted.count(last, admission.blocking_time());
        plan.at_least(granted, free_share)
    }

    fn block_time(&self) -> Duration {
        let was_rejected = !self.deliverer.link.is_reading.get();
        let until_due = Duration::from_millis(self.next_due.saturating_sub(unix_millis()));
        let block_time = self.pacing.block_time(was_rejected, until_due);
        block_time.min(self.connection.longest_block_time())
    }

    /// How many messages were waiting behind the batch that we're reading ahead of, if there is one.
    fn known_backlog(&self) -> usize {
        self.running.as_ref().map_or(0, |(_, last)| last.waiting)
    }

    /// Fails if the connection closes while we wait. We have to reconnect, or `cleanup` would think
    /// the queue was abandoned.
    async fn wait_for_permits(&mut self, count: usize) -> io::Result<Permits> {
        let Deliverer { receiver, link, .. } = &self.deliverer;
        let mut permits = pin!(receiver.run_until_closed(link, receiver.admission.reserve(count)));
        loop {
            select! {
                biased;
                permits = &mut permits => return permits.ok_or_else(|| io::Error::other(STOPPED)),
                _ = self.connection.reply() => return Err(io::Error::other("the connection was closed")),
                () = sleep(KEEPALIVE_INTERVAL) => self.connection.send_and_ignore(&command("LLEN", &*receiver.queue)),
            }
        }
    }

    fn send_read(&mut self, count: usize, block_time: Duration, permits: Permits) {
        let asks_length = self.always_asks_length
            || self.deliverer.receiver.admission.is_slow()
            || self.pacing.needs_length(self.known_backlog())
            || self.pacing.backlog.needs_length();
        let read = SentRead {
            pop: self.send_pop(count, block_time, asks_length),
            permits,
            sent_at: Instant::now(),
        };
        self.sent.push_back(read);
    }

    /// Collects the oldest read. Even if the connection fails, the batch has the messages that
    /// arrived. Also returns the error if Redis rejected a blocking pop. Any other pop is followed by
    /// a blocking one if it's rejected.
    pub(super) async fn receive_batch(&mut self) -> (Batch, io::Result<Option<String>>) {
        let mut read = self.sent.pop_front().expect("a read is in flight");
        let (asked, is_reserved) = (read.pop.count, read.permits.count > 0);
        let mut popped = Popped::default();
        let hold_time = self.pacing.permit_hold_time();
        let mut later = mem::take(&mut self.sent);
        let is_last = later.is_empty();
        let result = {
            let mut receiving = pin!(self.receive_pop(read.pop, is_last, &mut popped));
            select! {
                biased;
                result = &mut receiving => result,
                () = sleep(hold_time), if is_reserved => {
                    // The broker is slow, so its slots go to the others.
                    read.permits = Permits::default();
                    later.iter_mut().for_each(|read| read.permits = Permits::default());
                    receiving.await
                }
            }
        };
        // Once the connection has failed, the later reads will never be answered.
        self.sent
            .extend(later.into_iter().filter(|_| result.is_ok()));
        let result = result.map(|rejection| rejection.filter(|_| !is_reserved));

        let Popped { taken, length } = popped;
        let (popped_at, mut permits) = (Instant::now(), read.permits);
        let waiting = length.map(|length| length.saturating_sub(taken.len()));
        let queue = QueueState {
            was_empty: length == Some(0),
            emptied_at: (waiting == Some(0)).then_some(popped_at),
        };
        // A pop that blocks on an empty queue gets messages as they arrive, so they haven't waited.
        if queue.was_empty || (taken.is_empty() && matches!(result, Ok(None))) {
            self.deliverer.record_empty(popped_at);
        }
        let mut report = BatchReport {
            waiting: waiting.unwrap_or(self.known_backlog().saturating_sub(taken.len())),
            ..BatchReport::new(&taken, asked, popped_at - read.sent_at)
        };
        // Wait briefly for new permits, since an immediate requeue would starve a slow broker.
        if is_reserved && permits.count == 0 && !taken.is_empty() {
            let reserved = self.deliverer.receiver.admission.reserve(taken.len());
            match timeout(SLOW_BROKER_GRACE, self.run_until_closed(reserved)).await {
                Ok(reserved) => permits = reserved.unwrap_or_default(),
                Err(_) => report.was_starved = true,
            }
        }
        let batch = Batch {
            taken,
            permits,
            queue,
            report,
        };
        (batch, result)
    }

    /// Collects the messages of every read in flight, and gives up their permits.
    pub(super) async fn receive_all(&mut self, popped: &mut Popped) -> io::Result<()> {
        for pop in Vec::from_iter(self.sent.drain(..).map(|read| read.pop)) {
            self.receive_pop(pop, false, popped).await?;
        }
        Ok(())
    }
}
