//! Tells the operator whom a drain is waiting for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use imqueue_common::Level;
use imqueue_redis::keys::{ClientName, Lease};

use super::plan::{Key, QUIET_PERIOD};
use crate::log;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const MAX_NAMES: usize = 10;

#[derive(Default)]
pub(super) struct Blockers {
    /// When each process or address was last seen sending a message.
    senders: BTreeMap<String, Instant>,
    reported_at: Option<Instant>,
}

impl Blockers {
    /// Records a scan's senders. Redis only shows a connection's last command, so one scan isn't
    /// enough to catch them all.
    pub(super) fn add_senders(&mut self, senders: Vec<String>) {
        let now = Instant::now();
        self.senders.retain(|_, at| now - *at < QUIET_PERIOD);
        self.senders
            .extend(senders.into_iter().map(|sender| (sender, now)));
    }

    /// Logs who keeps the drain from ending, unless it has just done so.
    pub(super) fn report(&mut self, has_arrivals: bool, running: &[Key], clients: &[ClientName]) {
        if self
            .reported_at
            .is_some_and(|at| at.elapsed() < REPORT_INTERVAL)
            || (!has_arrivals && running.is_empty())
        {
            return;
        }
        self.reported_at = Some(Instant::now());
        if has_arrivals {
            let whom = match (self.senders.is_empty(), clients.is_empty()) {
                (false, _) => format!("from {}", list(self.senders.keys().map(String::as_str))),
                (true, false) => {
                    let owners = clients.iter().map(|client| &*client.owner);
                    format!("while these processes are connected: {}", list(owners))
                }
                (true, true) => "from a client that CLIENT LIST does not show".to_owned(),
            };
            log::write(
                Level::Warn,
                &format!("waiting: messages keep arriving {whom}"),
            );
        }
        if !running.is_empty() {
            let leases = running.iter().filter_map(|key| Lease::parse(&key.name));
            let workers = list(leases.map(|lease| lease.owner.unwrap_or(lease.queue)));
            log::write(
                Level::Info,
                &format!("waiting: jobs are still running in {workers}"),
            );
        }
    }
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    let (shown, rest) = names.split_at(names.len().min(MAX_NAMES));
    match rest.len() {
        0 => shown.join(", "),
        count => format!("{} and {count} more", shown.join(", ")),
    }
}
