//! Implements core's `cleanup` option, which deletes the keys of queues that have no connection.

use std::collections::BTreeSet;
use std::time::Duration;

use imqueue_common::Level;
use imqueue_redis::keys::{
    DEAD_LETTER_SUFFIX, REASONS_SUFFIX, SWEEPER_SUFFIX, is_alive_key, printable,
};
use tokio::time::Instant;

use super::Sweep;
use crate::api::log_code::LogCode;

/// How long a key must be orphaned before `cleanup` deletes it. A new client may not have
/// discovered this broker yet, and a busy one may not have connected.
const CLEANUP_GRACE: Duration = Duration::from_secs(60);

/// The maximum number of orphaned keys to track at a time.
const MAX_ORPHANS: usize = 50_000;

impl Sweep<'_> {
    /// Deletes matching keys whose queue hasn't had a connection for [`CLEANUP_GRACE`], unless it's
    /// connected to another broker.
    pub(super) async fn clean_up(&mut self, patterns: &BTreeSet<String>) -> Option<()> {
        let reasons = format!("{DEAD_LETTER_SUFFIX}{REASONS_SUFFIX}");
        for pattern in patterns {
            for key in self.scan(pattern).await? {
                let is_permanent = [":watch:lock", DEAD_LETTER_SUFFIX, &reasons, SWEEPER_SUFFIX]
                    .iter()
                    .any(|suffix| key.ends_with(suffix));
                if !is_permanent && !is_alive_key(&key) && self.orphans.len() < MAX_ORPHANS {
                    self.orphans.entry(key).or_insert_with(Instant::now);
                }
            }
        }
        if !self.orphans.is_empty() {
            let own_queues = self
                .context
                .receivers()
                .into_iter()
                .map(|receiver| receiver.queue.to_string());
            let connected = self
                .clients(self.broker)
                .await?
                .into_iter()
                .map(|client| client.queue);
            self.spare_keys_of(&connected.chain(own_queues).collect());
        }
        let is_old = |since: &Instant| since.elapsed() >= CLEANUP_GRACE;
        if self.orphans.values().any(is_old) {
            self.spare_keys_of(&self.queues_on_other_brokers().await?);
        }
        let old = self.orphans.iter().filter(|(_, since)| is_old(since));
        let old = Vec::from_iter(old.map(|(key, _)| key.clone()));
        self.orphans
            .retain(|key, _| old.binary_search(key).is_err());
        if let Some(example) = old.first()
            && let count @ 1.. = self.sum_over_keys("DEL", &old).await?
        {
            let line = format!("cleanup deleted {count} orphaned keys, such as {example}");
            self.context
                .log
                .about(self.broker, Level::Info, LogCode::CleanedUp, line);
        }
        Some(())
    }

    /// Removes these queues' keys from the orphan list. They all start with the queue's own key.
    ///
    /// A connection's name may only have the queue's printable form, so that's enough to spare it.
    fn spare_keys_of(&mut self, queues: &BTreeSet<String>) {
        let queues = BTreeSet::from_iter(queues.iter().map(|queue| printable(queue)));
        self.orphans.retain(|key, _| {
            let key = printable(key);
            let mut ends = key
                .match_indices(':')
                .map(|(offset, _)| offset)
                .chain([key.len()]);
            !ends.any(|end| queues.contains(&key[..end]))
        });
    }

    /// Returns the queues connected to other brokers. Their owners are alive, just cut off from
    /// this one.
    async fn queues_on_other_brokers(&self) -> Option<BTreeSet<String>> {
        let context = self.context;
        let mut queues = BTreeSet::new();
        for other in context.brokers() {
            if other.id != self.broker.id && context.state(&other).is_connected() {
                let limit = context.settings.routing.request_timeout;
                let clients = other
                    .unless_silent(context, limit, self.clients(&other))
                    .await??;
                queues.extend(clients.into_iter().map(|client| client.queue));
            }
        }
        Some(queues)
    }
}
