//! Translates lease table steps into Redis commands, using only those that core's ACL allows.

use imqueue_redis::keys::{
    dead_letter_key, delayed_key, heartbeats_key, index_key, register_leases,
};
use redis::Cmd;

use super::index_page::lease_number;
use super::lease::Outcome;
use super::peers::ConsumerHeartbeat;
use super::results::{KeyResult, StepResult};
use super::steps::{Step, Task};
use crate::Settings;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::packet::ErrorReply;
use crate::scripts::Script;

static DEAD_LETTER: Script = Script::new(include_str!("dead_letter.lua"));
static MOVE: Script = Script::new(include_str!("move.lua"));
static RELIST: Script = Script::new(include_str!("relist.lua"));
static RENEW: Script = Script::new(include_str!("renew.lua"));
static RETRY: Script = Script::new(include_str!("retry.lua"));
static UNLIST: Script = Script::new(include_str!("unlist.lua"));

/// Used to compare the simulated Redis with a real one.
#[cfg(test)]
pub(crate) static SCRIPTS: [&Script; 6] = [&DEAD_LETTER, &MOVE, &RELIST, &RENEW, &RETRY, &UNLIST];

/// The ends of a list. Consumers pop from the right.
const FRONT: &str = "RIGHT";
const BACK: &str = "LEFT";

/// The score given to a member that's about to be removed. See `scripts/mod.rs` for why.
const REMOVED: u8 = 0;

impl Step {
    /// Builds the step's commands. `random` returns a number from 0 to 1, for the retry backoff.
    pub(crate) fn commands(
        &self,
        settings: &Settings,
        unix_ms: u64,
        random: impl Fn() -> f64,
    ) -> Vec<Cmd> {
        let queue = &*self.queue;
        let index = index_key(queue, &self.consumer);
        let leases = self.key_names();
        let max_bytes = settings.lease_limits.step_bytes;
        let dead_letter = |error: Option<ErrorReply>| {
            let (reply_queue, reply) = error.map(|error| (error.key, error.packet)).unzip();
            let keys = self.keys().iter();
            let reasons = Vec::from_iter(keys.map(|key| key.cause.reason(&key.name, unix_ms)));
            DEAD_LETTER.eval(
                (&index, queue, dead_letter_key(queue), &leases, reply_queue),
                (max_bytes, reply.unwrap_or_default(), reasons),
            )
        };
        let only = match &self.task {
            Task::Complete {
                outcome,
                failure_count_ttl,
                retry_delays,
                ..
            } => match outcome {
                // This is the hot path, and plain commands cost Redis less than a script.
                Outcome::Acknowledge => return self.commands_without_scripts(),
                Outcome::Requeue => MOVE.eval((index, queue, leases), (max_bytes, "remove")),
                Outcome::DeadLetter => dead_letter(None),
                Outcome::Retry(cause) => {
                    let jitter = Vec::from_iter(leases.iter().map(|_| cause.jitter(random())));
                    RETRY.eval(
                        (index, queue, delayed_key(queue), leases),
                        (
                            max_bytes,
                            unix_ms,
                            failure_count_ttl.as_millis() as u64,
                            jitter,
                            cause.schedule(retry_delays),
                        ),
                    )
                }
            },
            // Read the lease without changing it. Core's ACL doesn't allow LINDEX.
            Task::ReadDeadLetter(key) => command("LMOVE", (&key.name, &key.name, BACK, BACK)),
            Task::MakeDeadLetter { packet, prefix, .. } => {
                let error = prefix
                    .as_ref()
                    .zip(packet.as_ref())
                    .and_then(|(prefix, packet)| {
                        ErrorReply::for_dead_letter(
                            prefix,
                            queue,
                            packet,
                            settings.max_message_bytes,
                        )
                    });
                dead_letter(error)
            }
            Task::Recover { .. } => MOVE.eval((index, queue, leases), (max_bytes, "keep")),
            Task::Renew { keys, new_names } => {
                let renames = Vec::from_iter(leases.into_iter().zip(new_names));
                let numbers = Vec::from_iter(keys.iter().filter_map(|key| key.lease));
                RENEW.eval((index, renames), (max_bytes, numbers))
            }
            Task::SendHeartbeat(heartbeat) => {
                command("ZADD", (heartbeats_key(queue), heartbeat.0, &self.consumer))
            }
            Task::ReadHeartbeats => command(
                "ZRANGEBYSCORE",
                (heartbeats_key(queue), "-inf", "+inf", "WITHSCORES"),
            ),
            Task::Audit(page) | Task::TakeOver(page, _) => command(
                "ZRANGEBYSCORE",
                (index, page.from, "+inf", "LIMIT", 0, page.max_keys),
            ),
            Task::Unlist => UNLIST.eval((index, heartbeats_key(queue)), &self.consumer),
            Task::Relist { number, key } => RELIST.eval(
                (index, heartbeats_key(queue), key),
                (&self.consumer, number),
            ),
        };
        vec![only]
    }

    /// Parses the replies to [`commands`](Self::commands).
    pub(crate) fn result(&self, replies: &[Reply]) -> StepResult {
        if replies.iter().any(|reply| reply.error().is_some()) {
            return StepResult::Rejected;
        }
        let items = replies.first().map_or(&[][..], Reply::items);
        match self.task {
            Task::Complete {
                outcome: Outcome::Acknowledge,
                ..
            } => self.result_without_scripts(replies),
            // A script that's given keys returns at least one result, so an empty reply means that
            // it failed.
            _ if !self.keys().is_empty() && items.is_empty() => StepResult::Rejected,
            _ if !self.keys().is_empty() => {
                let results = items.iter().map(|reply| match reply {
                    Reply::Integer(0) => KeyResult::Missing,
                    Reply::Integer(2) => KeyResult::TooManyFailures,
                    _ => KeyResult::Done,
                });
                StepResult::Keys(results.collect())
            }
            Task::ReadHeartbeats => {
                let (pairs, _) = items.as_chunks();
                let heartbeats = pairs.iter().filter_map(|[consumer, score]| {
                    let score = score.as_str()?.parse::<f64>().ok()?;
                    Some((
                        consumer.as_str()?.to_owned(),
                        ConsumerHeartbeat(score as i64),
                    ))
                });
                StepResult::Heartbeats(heartbeats.collect())
            }
            Task::ReadDeadLetter(_) => {
                StepResult::Packet(replies.first().and_then(Reply::bytes).cloned())
            }
            Task::Audit(_) | Task::TakeOver(..) => {
                // Anyone who can write to this queue can also plant keys in an index, including
                // ones that only we have access to, so ignore any that aren't its leases.
                let lease_prefix = format!("{}:worker:", self.queue);
                let names = items.iter().filter_map(Reply::as_str);
                let names = names.filter(|name| name.starts_with(&lease_prefix));
                StepResult::Index(names.map(String::from).collect())
            }
            _ => StepResult::Done,
        }
    }

    /// Builds the step from plain commands, or returns nothing if it needs a script.
    ///
    /// Acknowledgments always use these, while other steps only fall back to them if Redis forbids
    /// scripts. Messages are then still requeued, but failures aren't counted and leases aren't
    /// renewed. `Unlist` also can't check that the index is empty, so if a lease is left behind,
    /// the sweep relists its consumer once it expires.
    pub(crate) fn commands_without_scripts(&self) -> Vec<Cmd> {
        let queue = &*self.queue;
        let leases = self.key_names();
        let move_to = |list: &str, end| {
            Vec::from_iter(
                leases
                    .iter()
                    .map(|lease| command("LMOVE", (lease, list, "LEFT", end))),
            )
        };
        match &self.task {
            Task::Complete {
                outcome,
                is_indexed,
                ..
            } => {
                let mut commands = match outcome {
                    Outcome::Acknowledge => {
                        Vec::from_iter(leases.iter().map(|lease| command("DEL", lease)))
                    }
                    Outcome::Requeue => move_to(queue, FRONT),
                    // There's no backoff, so messages that keep failing would starve the others.
                    Outcome::Retry(_) => move_to(queue, BACK),
                    Outcome::DeadLetter => move_to(&dead_letter_key(queue), BACK),
                };
                let counts = self
                    .keys()
                    .iter()
                    .flat_map(|key| key.failure_count_key.as_deref());
                let counts = Vec::from_iter(counts);
                if *outcome == Outcome::Acknowledge && !counts.is_empty() {
                    commands.push(command("DEL", counts));
                }
                if *is_indexed {
                    commands.extend(self.remove_from_index());
                }
                commands
            }
            Task::Recover { .. } => move_to(queue, FRONT),
            Task::Relist { number, key } => {
                register_leases(queue, &self.consumer, &[(*number, key)])
            }
            Task::Unlist => vec![
                command(
                    "ZADD",
                    (heartbeats_key(queue), "XX", REMOVED, &self.consumer),
                ),
                command(
                    "ZREMRANGEBYSCORE",
                    (heartbeats_key(queue), REMOVED, REMOVED),
                ),
            ],
            _ => Vec::new(),
        }
    }

    /// Parses the replies to [`commands_without_scripts`](Self::commands_without_scripts).
    pub(crate) fn result_without_scripts(&self, replies: &[Reply]) -> StepResult {
        if replies.is_empty() || replies.iter().any(|reply| reply.error().is_some()) {
            return StepResult::Rejected;
        }
        let results = replies
            .iter()
            .take(self.keys().len())
            .map(|reply| match reply {
                Reply::Nil | Reply::Integer(0) => KeyResult::Missing,
                _ => KeyResult::Done,
            });
        StepResult::Keys(results.collect())
    }

    /// Leases in a batch are numbered consecutively, so one command usually removes them all.
    fn remove_from_index(&self) -> Vec<Cmd> {
        let index = index_key(&self.queue, &self.consumer);
        let numbers = self
            .keys()
            .iter()
            .filter_map(|key| key.lease.or_else(|| lease_number(&key.name)));
        let mut numbers = Vec::from_iter(numbers);
        numbers.sort_unstable();
        let runs = numbers.chunk_by(|earlier, later| earlier + 1 == *later);
        runs.map(|run| command("ZREMRANGEBYSCORE", (&index, run[0], run[run.len() - 1])))
            .collect()
    }

    fn key_names(&self) -> Vec<&str> {
        self.keys().iter().map(|key| &*key.name).collect()
    }
}
