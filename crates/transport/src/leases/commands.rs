//! The steps of the table as commands of Redis. They use only commands that core's own ACL allows.

use imqueue_redis::keys::{
    INDEXED, dead_letter_key, delayed_key, heartbeats_key, index_key, register_leases,
};
use redis::Cmd;

use super::lease::Verdict;
use super::peers::Heartbeat;
use super::steps::{KeyOutcome, Outcome, Step, Task};
use crate::connection::command;
use crate::resp::Reply;
use crate::scripts::Script;

static ACKNOWLEDGE: Script = Script::new(include_str!("acknowledge.lua"));
static MOVE: Script = Script::new(include_str!("move.lua"));
static RENEW: Script = Script::new(include_str!("renew.lua"));
static RETRY: Script = Script::new(include_str!("retry.lua"));
static UNLIST: Script = Script::new(include_str!("unlist.lua"));

/// For the comparison of the simulation's Redis with a real one.
#[cfg(test)]
pub(crate) static SCRIPTS: [&Script; 5] = [&ACKNOWLEDGE, &MOVE, &RENEW, &RETRY, &UNLIST];

/// The ends of a list. Consumers pop on the right.
const FRONT: &str = "RIGHT";
const BACK: &str = "LEFT";

/// The score of a member that is about to be removed. `scripts/mod.rs` explains why.
const REMOVED: u8 = 0;

impl Step {
    /// `date` is in ms since 1970. `random` gives a number from 0 to 1, for the backoff of a retry.
    pub(crate) fn commands(&self, date: u64, random: impl FnOnce() -> f64) -> Vec<Cmd> {
        let queue = &*self.queue;
        let index = index_key(queue, &self.consumer);
        let leases = self.key_names();
        let only = match &self.task {
            Task::End {
                verdict,
                crash_count_ttl,
                ..
            } => match verdict {
                Verdict::Acknowledge => ACKNOWLEDGE.call((index, leases), None::<u8>),
                Verdict::Requeue => MOVE.call((index, queue, leases), (FRONT, REMOVED)),
                Verdict::DeadLetter => {
                    MOVE.call((index, dead_letter_key(queue), leases), (BACK, REMOVED))
                }
                Verdict::Retry => RETRY.call(
                    (
                        index,
                        queue,
                        delayed_key(queue),
                        dead_letter_key(queue),
                        leases,
                    ),
                    (date, random(), crash_count_ttl.as_millis() as u64),
                ),
            },
            Task::Recover { .. } => MOVE.call((index, queue, leases), (FRONT, INDEXED)),
            Task::Renew { new_name, .. } => RENEW.call((index, leases, new_name), None::<u8>),
            Task::SendHeartbeat(heartbeat) => {
                command("ZADD", (heartbeats_key(queue), heartbeat.0, &self.consumer))
            }
            Task::ReadHeartbeats => command(
                "ZRANGEBYSCORE",
                (heartbeats_key(queue), "-inf", "+inf", "WITHSCORES"),
            ),
            Task::Audit | Task::TakeOver(_) => command("ZRANGEBYSCORE", (index, INDEXED, INDEXED)),
            Task::Unlist => UNLIST.call((index, heartbeats_key(queue)), &self.consumer),
            Task::Relist { key } => return register_leases(queue, &self.consumer, &[key]),
        };
        vec![only]
    }

    /// Reads the replies to [`commands`](Self::commands).
    pub(crate) fn outcome(&self, replies: &[Reply]) -> Outcome {
        if replies.iter().any(|reply| reply.error().is_some()) {
            return Outcome::Refused;
        }
        let items = replies.first().map_or(&[][..], Reply::items);
        match self.task {
            Task::End { .. } | Task::Recover { .. } | Task::Renew { .. } => {
                let outcomes = items.iter().map(|item| match item {
                    Reply::Integer(0) => KeyOutcome::Missing,
                    Reply::Integer(2) => KeyOutcome::DeadLetter,
                    _ => KeyOutcome::Done,
                });
                Outcome::Keys(outcomes.collect())
            }
            Task::ReadHeartbeats => {
                let heartbeats = items.chunks_exact(2).filter_map(|pair| {
                    let score = pair[1].text()?.parse::<f64>().ok()?;
                    Some((pair[0].text()?.to_owned(), Heartbeat(score as i64)))
                });
                Outcome::Heartbeats(heartbeats.collect())
            }
            Task::Audit | Task::TakeOver(_) => {
                let names = items.iter().filter_map(Reply::text);
                Outcome::Index(names.map(String::from).collect())
            }
            _ => Outcome::Done,
        }
    }

    /// A substitute for a Redis that forbids scripts. Messages still return, but no crash is counted and no
    /// lease is renewed. It is empty if there is no substitute.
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
        let remove = |set: String, members: &[&str]| {
            let members = Vec::from_iter(members.iter().map(|member| (REMOVED, member)));
            vec![
                command("ZADD", (&set, "XX", members)),
                command("ZREMRANGEBYSCORE", (&set, REMOVED, REMOVED)),
            ]
        };
        match &self.task {
            Task::End { verdict, .. } => {
                let ends = match verdict {
                    Verdict::Acknowledge => {
                        Vec::from_iter(leases.iter().map(|lease| command("DEL", lease)))
                    }
                    Verdict::Requeue | Verdict::Retry => move_to(queue, FRONT),
                    Verdict::DeadLetter => move_to(&dead_letter_key(queue), BACK),
                };
                [ends, remove(index_key(queue, &self.consumer), &leases)].concat()
            }
            Task::Recover { .. } => move_to(queue, FRONT),
            Task::Unlist => remove(heartbeats_key(queue), &[&self.consumer]),
            _ => Vec::new(),
        }
    }

    /// Reads the replies to [`commands_without_scripts`](Self::commands_without_scripts).
    pub(crate) fn outcome_without_scripts(&self, replies: &[Reply]) -> Outcome {
        if replies.is_empty() || replies.iter().any(|reply| reply.error().is_some()) {
            return Outcome::Refused;
        }
        let outcomes = replies
            .iter()
            .take(self.keys().len())
            .map(|reply| match reply {
                Reply::Nil | Reply::Integer(0) => KeyOutcome::Missing,
                _ => KeyOutcome::Done,
            });
        Outcome::Keys(outcomes.collect())
    }

    fn key_names(&self) -> Vec<&str> {
        self.keys().iter().map(|key| &*key.name).collect()
    }
}
