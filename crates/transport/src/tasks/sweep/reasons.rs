//! Deletes the reasons of dead letters that are gone. Anything can remove a dead letter, from a
//! stock service to an operator's `LTRIM`, so we compare each list with its reasons.
//!
//! Reasons are optional, so a rejected command isn't logged, and doesn't fail the sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use imqueue_redis::keys::{DEAD_LETTER_SUFFIX, REASONS_SUFFIX};
use redis::ToRedisArgs;
use tokio::time::Instant;

use super::{MAX_COMMAND_KEYS, Sweep, escape};
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::scripts::COMPARE_REASONS;

/// How many reasons one pass over a list looks for, to bound memory.
const MAX_HASHES: usize = 100_000;

/// A comparison reads the whole list, so we then rest for this many times as long as it took.
const REST_RATIO: u32 = 20;

/// Most brokers have no reasons, so only one sweep in this many scans for new hashes of them.
const SWEEPS_PER_SCAN: u32 = 12;

/// What the sweep remembers about one broker's reasons.
#[derive(Default)]
pub(super) struct ReasonChecks {
    /// For each list, how many more reasons than dead letters it had when we last looked. That's
    /// negative if some have none. It only grows when a dead letter is removed.
    surpluses: BTreeMap<String, Option<i64>>,
    rests_until: Option<Instant>,
    sweeps_until_scan: u32,
}

impl Sweep<'_> {
    pub(super) async fn delete_orphaned_reasons(
        &mut self,
        prefixes: impl Iterator<Item = &String>,
    ) -> Option<()> {
        if self.reasons.rests_until > Some(Instant::now()) {
            return Some(());
        }
        if self.reasons.sweeps_until_scan == 0 {
            self.find_lists(prefixes).await?;
            self.reasons.sweeps_until_scan = SWEEPS_PER_SCAN;
        }
        self.reasons.sweeps_until_scan -= 1;
        let started_at = Instant::now();
        for (list, earlier) in mem::take(&mut self.reasons.surpluses) {
            let surplus = self.check_list(&list, earlier).await;
            self.reasons.surpluses.insert(list, surplus);
        }
        self.reasons.rests_until = Some(started_at + REST_RATIO * started_at.elapsed());
        Some(())
    }

    /// Replaces the lists that we check with those that have reasons now.
    async fn find_lists(&mut self, prefixes: impl Iterator<Item = &String>) -> Option<()> {
        let mut surpluses = BTreeMap::new();
        for prefix in prefixes {
            let pattern = format!("{}:*{DEAD_LETTER_SUFFIX}{REASONS_SUFFIX}", escape(prefix));
            let keys = self.scan(&pattern).await?;
            for list in keys
                .iter()
                .filter_map(|key| key.strip_suffix(REASONS_SUFFIX))
            {
                let earlier = self.reasons.surpluses.get(list).copied().flatten();
                surpluses.insert(list.to_owned(), earlier);
            }
        }
        self.reasons.surpluses = surpluses;
        Some(())
    }

    /// Compares a list with its reasons, unless nothing has been removed. Returns its new surplus.
    async fn check_list(&self, list: &str, earlier_surplus: Option<i64>) -> Option<i64> {
        let (letters, reasons) = self.count(list).await?;
        let mut surplus = reasons - letters;
        if earlier_surplus.is_some_and(|earlier| surplus <= earlier.min(0)) {
            return Some(surplus);
        }
        let (mut cursor, mut hashes) = ("0".to_owned(), BTreeSet::new());
        // Each page has hundreds, so this only stops a scan that reasons keep arriving for.
        for _ in 0..=reasons {
            let reply = self.step(list, ("reasons", &cursor)).await?;
            let [next, page] = reply.items() else {
                return None;
            };
            next.as_str()?.clone_into(&mut cursor);
            hashes.extend(page.items().iter().filter_map(Reply::bytes).cloned());
            if cursor == "0" || hashes.len() >= MAX_HASHES {
                surplus -= self.delete_unlisted(list, mem::take(&mut hashes)).await?;
            }
            if cursor == "0" {
                return Some(surplus);
            }
        }
        None
    }

    /// Deletes those of these reasons whose packets aren't in the list, and returns how many.
    ///
    /// We index from the right, so neither a new dead letter nor a removal makes us miss one.
    async fn delete_unlisted(&self, list: &str, mut hashes: BTreeSet<Bytes>) -> Option<i64> {
        let mut index = -self.count(list).await?.0;
        while index < 0 && !hashes.is_empty() {
            let page = self.step(list, ("letters", index)).await?;
            for hash in page.items().iter().filter_map(Reply::bytes) {
                hashes.remove(hash);
            }
            index += page.items().len().max(1) as i64;
        }
        let mut deleted = 0;
        for part in Vec::from_iter(hashes.iter().map(|hash| &hash[..])).chunks(MAX_COMMAND_KEYS) {
            let delete = command("HDEL", (format!("{list}{REASONS_SUFFIX}"), part));
            let reply = self.broker.execute_one(self.context, &delete).await;
            deleted += reply.ok()?.integer()?;
        }
        Some(deleted)
    }

    /// Returns the number of dead letters, and the number of reasons.
    async fn count(&self, list: &str) -> Option<(i64, i64)> {
        match self.step(list, "count").await?.items() {
            [letters, reasons] => letters.integer().zip(reasons.integer()),
            _ => None,
        }
    }

    /// Returns `None` if Redis rejects the step, or is being drained.
    async fn step(&self, list: &str, args: impl ToRedisArgs) -> Option<Reply> {
        let script = COMPARE_REASONS.eval((list, format!("{list}{REASONS_SUFFIX}")), args);
        let reply = self.broker.execute_one(self.context, &script).await.ok()?;
        matches!(reply, Reply::Array(_)).then_some(reply)
    }
}
