//! Moves messages in batches. Queues take turns, so one long backlog can't hold up the others.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use super::error::DrainError;
use super::keys::queue_of;
use super::peers::WriteOutcome;
use super::plan::{MAX_LEASE_BATCH_LEN, Move, Origin};
use super::source::Batch;
use super::{Drain, Result};
use crate::log::{self, PROGRESS};

const BATCHES_PER_TURN: usize = 16;

impl Drain {
    /// Moves messages until there are none left or `deadline` passes.
    pub(super) async fn move_batches(&mut self, moves: Vec<Move>, deadline: Instant) -> Result<()> {
        let mut queues = BTreeMap::<_, VecDeque<_>>::new();
        for item in moves
            .into_iter()
            .filter(|item| item.origin == Origin::Staged || item.is_lease())
        {
            queues
                .entry(item.turn().to_owned())
                .or_default()
                .push_back(item);
        }
        let names = queues.keys().map(|key| queue_of(key)).collect();
        self.peers.look_up_readers(&names).await;

        let mut turns = VecDeque::from_iter(queues);
        turns.rotate_left(turns.partition_point(|(name, _)| *name <= self.last_turn));

        let mut result = Ok(());
        while let Some((queue, mut moves)) = turns.pop_front() {
            self.last_turn.clone_from(&queue);
            self.peers.refresh(&self.source.run_id);
            let finished = match moves[0].is_lease() {
                true => self.move_leases(moves.make_contiguous(), &queue).await,
                false => self.move_from_key(&moves[0]).await.map(usize::from),
            };
            match finished {
                Ok(count) => drop(moves.drain(..count)),
                // Another queue may still fit.
                Err(error @ (DrainError::NoRoom { .. } | DrainError::KeyRejected(_))) => {
                    result = Err(error);
                    moves.clear();
                }
                Err(error) => return Err(error),
            }
            if !moves.is_empty() {
                turns.push_back((queue, moves));
            }
            if deadline <= Instant::now() || self.must_stop() {
                break;
            }
        }
        result
    }

    /// Moves one batch of leases from the front of `moves`. Returns how many entries it consumed.
    async fn move_leases(&mut self, moves: &[Move], queue: &str) -> Result<usize> {
        let fill = self.fill();
        let (max_len, max_bytes) = self.peers.batch_limits(fill);
        let leases = moves.iter().take(max_len.min(MAX_LEASE_BATCH_LEN) as usize);
        let count = leases.take_while(|item| item.is_lease()).count();
        let taken = self.source.take_leases(&moves[..count], max_bytes).await?;
        if taken.batch.len() > 0 {
            // If the write fails, the leases stay staged, and the next scan finds them.
            let outcome = self.peers.write(queue, &taken.batch, fill).await;
            if self.record_outcome(outcome, queue, &taken.batch)? {
                self.source.drop_leases(&taken.staged).await?;
            }
        }
        Ok(taken.count)
    }

    /// Moves a few batches from a staged key. Returns whether the key is now empty.
    async fn move_from_key(&mut self, item: &Move) -> Result<bool> {
        let Move {
            key, destination, ..
        } = item;
        let fill = self.fill();
        let mut batch = self
            .source
            .read(item, 0, self.peers.batch_limits(fill))
            .await?;
        for left in (0..BATCHES_PER_TURN).rev() {
            if batch.len() == 0 {
                break;
            }
            self.budget_reasons(&mut batch);
            // Read the next batch while writing this one.
            let limits = if left == 0 || self.must_stop() {
                (0, 0)
            } else {
                self.peers.batch_limits(fill)
            };
            let (outcome, next) = tokio::join!(
                self.peers.write(destination, &batch, fill),
                self.source.read(item, batch.len(), limits),
            );
            if !self.record_outcome(outcome, destination, &batch)? {
                break;
            }
            self.source.delete(key, &batch).await?;
            batch = next?;
        }
        Ok(batch.total == 0)
    }

    /// Drops a batch's reasons if they'd take up room that messages need.
    fn budget_reasons(&mut self, batch: &mut Batch) {
        if let Some(rest) = self.room_for_reasons.checked_sub(batch.reasons_cost()) {
            self.room_for_reasons = rest;
        } else {
            log::warn_once("the targets have no room for some of the reasons for dead letters");
            batch
                .reasons
                .iter_mut()
                .for_each(|(_, reason)| *reason = None);
        }
    }

    /// Updates the progress bar and returns `true` if the batch was written. Returns `false` if
    /// it's worth trying another target, and fails if none can take it.
    fn record_outcome(
        &self,
        outcome: WriteOutcome,
        destination: &str,
        batch: &Batch,
    ) -> Result<bool> {
        match outcome {
            WriteOutcome::Written => {
                PROGRESS.inc(batch.len());
                Ok(true)
            }
            WriteOutcome::Retry => Ok(false),
            WriteOutcome::NoRoom if self.peers.rejects(destination) => {
                Err(DrainError::KeyRejected(destination.to_owned()))
            }
            WriteOutcome::NoRoom => Err(self.no_room(batch.cost() * batch.total / batch.len())),
        }
    }
}
