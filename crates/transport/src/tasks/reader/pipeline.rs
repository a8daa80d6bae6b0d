//! Keeps several leased pops in flight, so that Redis, the network and the event loop all work at
//! once. `backlog.rs` decides when.
//!
//! Batches still go to the event loop one at a time, in order. If one is requeued, so are all the
//! later ones. Anything unusual, such as an error or an empty queue, only ends the pipeline, and is
//! left for the next ordinary read to deal with.

use std::collections::VecDeque;
use std::io;
use std::iter::repeat;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Reader;
use super::backlog::Pipeline;
use super::pacing::{BatchReport, MAX_BATCH_BYTES};
use super::reservations::Reservations;
use crate::admission::Permits;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::scripts::LEASE_MORE;
use crate::tasks::delivery::{QueueState, Taken};

/// A pop whose replies we haven't read.
struct SentPop {
    reservations: Reservations,
    permits: Permits,
    count: usize,
    /// How many replies come before the queue's length and the script's.
    preparations: usize,
    sent_at: Instant,
}

impl Reader {
    /// Pipelines pops for as long as that's allowed, and returns once all have been answered.
    pub(super) async fn read_pipelined(&mut self) -> io::Result<()> {
        let deliverer = self.deliverer.clone();
        let mut pops = VecDeque::new();
        let mut may_send = true;
        loop {
            while may_send && let Some(pop) = self.send_pop(pops.len()) {
                pops.push_back(pop);
            }
            let Some(oldest) = pops.pop_front() else {
                return Ok(());
            };
            let (taken, permits, mut report) = self.receive_pop(oldest, &mut pops).await?;
            // The later pops have lost their permits too, so new ones mustn't take their slots.
            may_send &= permits.count > 0;

            let offer = deliverer.offer(taken, permits, QueueState::default(), None, false);
            let mut result = Ok(());
            let later = async || {
                let mut later = Vec::new();
                while result.is_ok()
                    && let Some(pop) = pops.pop_front()
                {
                    let received = self.receive_pop(pop, &mut pops).await;
                    result = received.map(|(taken, ..)| later.extend(taken));
                }
                later
            };
            report.delivery = deliverer.settle(offer, None, later).await;
            self.pacing.on_batch(report);
            result?;
        }
    }

    /// Sends another pop, if `in_flight` leaves room for it and it gets all of its permits.
    fn send_pop(&mut self, in_flight: usize) -> Option<SentPop> {
        let Pipeline { depth, count } = self.pacing.pipeline()?;
        let receiver = Rc::clone(&self.deliverer.receiver);
        if in_flight >= depth
            || self.is_stopping()
            || self.has_due_work()
            || receiver.admission.is_slow()
        {
            return None;
        }
        let permits = receiver.admission.try_reserve(count)?;
        let (reservations, registration) =
            Reservations::new(&self.deliverer, count, Duration::ZERO);
        let length = command("LLEN", &*receiver.queue);
        let script = LEASE_MORE.eval((&*receiver.queue, reservations.keys()), MAX_BATCH_BYTES);
        for command in registration.iter().chain([&length, &script]) {
            self.connection.send(command);
        }
        Some(SentPop {
            reservations,
            permits,
            count,
            preparations: registration.len(),
            sent_at: Instant::now(),
        })
    }

    /// Returns a pop's messages and permits. If the broker is slow, this releases its permits and
    /// those of the `later` pops, as an ordinary read does.
    async fn receive_pop(
        &mut self,
        mut pop: SentPop,
        later: &mut VecDeque<SentPop>,
    ) -> io::Result<(Vec<Taken>, Permits, BatchReport)> {
        let (watch, hold_time) = (Rc::clone(&self.watch), self.pacing.permit_hold_time());
        let reply = {
            let mut reading = pin!(
                watch
                    .retired
                    .run_until_cancelled(self.reply_after(pop.preparations))
            );
            match timeout(hold_time, &mut reading).await {
                Ok(reply) => reply,
                Err(_) => {
                    pop.permits = Permits::default();
                    later
                        .iter_mut()
                        .for_each(|pop| pop.permits = Permits::default());
                    reading.await
                }
            }
        };
        let (length, reply) = reply.ok_or(io::ErrorKind::TimedOut)??;
        let packets = reply.items().iter().map(|item| self.packet_in(item));
        let mut taken = Vec::new();
        pop.reservations.fill(
            packets.chain(repeat(None)).take(pop.count).collect(),
            &mut taken,
        );
        let report = BatchReport {
            waiting: length.saturating_sub(taken.len()),
            ..BatchReport::new(&taken, pop.count, pop.sent_at.elapsed())
        };
        Ok((taken, pop.permits, report))
    }

    /// Returns the queue's length before the pop, and the script's reply.
    async fn reply_after(&mut self, skipped: usize) -> io::Result<(usize, Reply)> {
        for _ in 0..skipped {
            self.reply(Duration::ZERO).await?;
        }
        let length = self.reply(Duration::ZERO).await?.integer().unwrap_or(0);
        Ok((length as usize, self.reply(Duration::ZERO).await?))
    }
}
