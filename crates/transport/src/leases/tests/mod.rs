//! Unit tests for the lease table. `simulation/` tests it with the rest of the transport.

mod duplicates;
mod handlers;
mod heartbeats;
mod recovery;
mod rounds;

use std::rc::Rc;
use std::time::Duration;

use super::index_page::lease_number;
use super::lease::Outcome;
use super::peers::ConsumerHeartbeat;
use super::results::KeyResult;
use super::steps::Task;
use super::{
    Endpoint, HandlerOutcome, LeaseAction, LeaseId, LeaseLimits, LeaseTable, LogRecord,
    QueueSettings, QueueStats, StepResult, Time,
};

const HANDLER_TIMEOUT: Duration = Duration::from_secs(100);
const PACKET: &[u8] = br#"{"id":"0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60","message":1}"#;

/// A table with one queue, and a fake broker that maintains the index as Redis would.
struct World {
    table: LeaseTable,
    queue: Rc<str>,
    broker: Endpoint,
    now: Time,
    index: Vec<String>,
    own_heartbeat: Option<ConsumerHeartbeat>,
    /// The heartbeat that the broker reports for another consumer.
    peer_heartbeat: Option<ConsumerHeartbeat>,
    /// The outcomes applied since `outcomes()` was last called.
    outcomes: Vec<Outcome>,
    takeovers: Vec<(Time, Outcome)>,
    log_records: Vec<LogRecord>,
    /// The name of each task that the broker has received.
    tasks: Vec<String>,
    /// The name of a task that gets an error reply.
    rejected_task: Option<&'static str>,
    /// How many keys a script handles before it stops.
    keys_per_script: usize,
}

impl World {
    fn new(concurrency: Option<usize>) -> Self {
        Self::with(concurrency, true)
    }

    fn with(concurrency: Option<usize>, retries_after_timeout: bool) -> Self {
        let consumer = imqueue_redis::keys::consumer_id(1);
        let mut world = Self {
            table: LeaseTable::new(consumer, "pid:1:host:a".into(), LeaseLimits::default()),
            queue: "imq:Work".into(),
            broker: "a:1".into(),
            now: Time::ZERO,
            index: Vec::new(),
            own_heartbeat: None,
            peer_heartbeat: None,
            outcomes: Vec::new(),
            takeovers: Vec::new(),
            log_records: Vec::new(),
            tasks: Vec::new(),
            rejected_task: None,
            keys_per_script: usize::MAX,
        };
        let settings = QueueSettings {
            name: "Work".into(),
            prefix: "imq".into(),
            is_reply_queue: false,
            lease_ttl: Some(Duration::from_secs(6)),
            concurrency,
            handler_timeout: HANDLER_TIMEOUT,
            retries_after_timeout,
            retries_failed_jobs: false,
            retry_delays: Rc::default(),
        };
        world.table.open_reader(&world.queue, settings);
        world.table.on_broker_connected(&world.broker, world.now);
        world
    }

    /// Pops a packet and starts its handler, unless it's a duplicate.
    fn receive(&mut self, packet: &[u8]) -> Option<LeaseId> {
        let lease = self.reserve();
        let id = self
            .table
            .on_message(&self.queue, &self.broker, Some(lease), packet, self.now)?;
        self.table.on_handler_started(id, self.now);
        Some(id)
    }

    fn finish(&mut self, id: LeaseId) {
        self.table
            .on_handler_finished(id, HandlerOutcome::Finished, self.now);
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..4 * seconds {
            self.now += Duration::from_millis(250);
            self.table.tick(self.now);
            self.round();
        }
    }

    /// Runs a round, and returns the outcomes applied since the last call.
    fn outcomes(&mut self) -> Vec<Outcome> {
        self.round();
        std::mem::take(&mut self.outcomes)
    }

    /// Waits, and returns how many tasks with this name the broker received in that time.
    fn count_during(&mut self, seconds: u64, name: &str) -> usize {
        self.tasks.clear();
        self.wait(seconds);
        self.tasks.iter().filter(|task| *task == name).count()
    }

    /// Starts a round that never reaches the broker.
    fn fail_round(&mut self) {
        let steps = self
            .table
            .next_steps(&self.broker, self.unix_ms(), self.now);
        self.table.on_round_failed(&self.broker, &steps, self.now);
    }

    /// Starts a pop.
    fn reserve(&mut self) -> LeaseId {
        let reservation = self
            .table
            .reserve(&self.queue, &self.broker, self.unix_ms(), self.now);
        self.index.push(reservation.key);
        reservation.lease
    }

    fn stats(&self) -> QueueStats {
        self.table.stats(self.now).remove(0).1
    }

    fn unix_ms(&self) -> u64 {
        1_790_000_000_000 + self.now.as_millis() as u64
    }

    fn round(&mut self) {
        let steps = self
            .table
            .next_steps(&self.broker, self.unix_ms(), self.now);
        let results = steps.iter().map(|step| self.execute(&step.task)).collect();
        self.table
            .on_round_done(&self.broker, steps, results, self.now);
        for action in self.table.take_actions() {
            if let LeaseAction::Log { record, .. } = action {
                self.log_records.push(record);
            }
        }
    }

    fn execute(&mut self, task: &Task) -> StepResult {
        let name = String::from_iter(
            format!("{task:?}")
                .chars()
                .take_while(char::is_ascii_alphabetic),
        );
        let is_rejected = self.rejected_task == Some(&name);
        self.tasks.push(name);
        let mut take = |name: &String| match self.index.extract_if(.., |key| key == name).count() {
            0 => KeyResult::Missing,
            _ => KeyResult::Done,
        };
        match task {
            _ if is_rejected => StepResult::Rejected,
            Task::Recover { keys } => StepResult::Keys(vec![
                KeyResult::Missing;
                keys.len().min(self.keys_per_script)
            ]),
            Task::Unlist => {
                self.own_heartbeat = None;
                StepResult::Done
            }
            Task::Complete { outcome, keys, .. } => {
                let keys = keys.iter().take(self.keys_per_script);
                let results = Vec::from_iter(keys.map(|key| take(&key.name)));
                let found = results.iter().filter(|result| **result == KeyResult::Done);
                self.outcomes.extend(found.map(|_| *outcome));
                StepResult::Keys(results)
            }
            Task::Renew { keys, new_names } => {
                let keys = keys.iter().take(self.keys_per_script);
                let results = Vec::from_iter(keys.map(|key| take(&key.name)));
                let renamed = new_names
                    .iter()
                    .zip(&results)
                    .filter(|(_, result)| **result == KeyResult::Done);
                self.index.extend(renamed.map(|(name, _)| name.clone()));
                StepResult::Keys(results)
            }
            Task::SendHeartbeat(heartbeat) => {
                self.own_heartbeat = Some(*heartbeat);
                StepResult::Done
            }
            Task::Audit(page) => {
                self.index.sort_by_cached_key(|key| lease_number(key));
                let keys = self
                    .index
                    .iter()
                    .filter(|key| lease_number(key) >= Some(page.from));
                StepResult::Index(keys.take(page.max_keys).cloned().collect())
            }
            Task::ReadHeartbeats => StepResult::Heartbeats(Vec::from_iter(
                self.peer_heartbeat.map(|beat| ("peer".into(), beat)),
            )),
            Task::TakeOver(_, outcome) => {
                self.takeovers.push((self.now, *outcome));
                self.peer_heartbeat = None;
                StepResult::Index(Vec::new())
            }
            _ => StepResult::Done,
        }
    }
}
