//! Sums up events for a subscriber that looks only now and then.

use std::collections::HashMap;
use std::sync::Arc;

use crate::event::{Event, RemovalReason};
use crate::server::Server;
use crate::wire::HostPort;

/// The difference between what a subscriber knows and what is true now.
///
/// There is at most one change for each endpoint, however long the subscriber does not look. A broker
/// that comes and goes meanwhile leaves none. For a subscriber that joins late, record an
/// [`Event::Added`] for each broker of the fleet.
#[derive(Debug, Default)]
pub struct Changes {
    /// Only endpoints where the two differ.
    pending: HashMap<HostPort, Pending>,
    /// How many events were recorded. It numbers them.
    recorded: u64,
}

/// A step from what the subscriber knows to what is true now.
#[derive(Clone, Debug)]
pub enum Change {
    /// A broker that the subscriber does not know.
    Added(Arc<Server>),
    /// A broker that was removed, as the subscriber knows it.
    Removed(Arc<Server>, RemovalReason),
    /// A broker that was removed and is back with the same id. For the clusters nothing has changed.
    /// But from now on, heartbeats renew this server and not the former one.
    Renewed(Arc<Server>),
    /// Another broker at the same endpoint.
    Updated {
        /// The broker from now on.
        server: Arc<Server>,
        /// The broker that the subscriber knows, at the same endpoint.
        previous: Arc<Server>,
    },
}

impl Changes {
    /// No changes, for a subscriber that knows no broker.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an event. Add all events in the order in which they happened.
    pub fn record(&mut self, event: &Event) {
        let (server, before, now) = match event {
            Event::Added(server) => (server, None, Ok(server)),
            Event::Removed(server, reason) => (server, Some(server), Err(*reason)),
            Event::Updated { server, previous } => (server, Some(previous), Ok(server)),
        };
        let address = server.address();
        let known = match self.pending.remove(&address) {
            Some(pending) => pending.known,
            None => before.map(Arc::clone),
        };
        self.recorded += 1;
        let pending = Pending {
            known,
            now: now.map(Arc::clone),
            number: self.recorded,
        };
        if pending.change().is_some() {
            self.pending.insert(address, pending);
        }
    }

    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Takes all changes: removes, then updates and renewals, then adds. Each kind is in the order in
    /// which the changes last happened.
    pub fn take(&mut self) -> Vec<Change> {
        let mut pending: Vec<Pending> = self.pending.drain().map(|(_, pending)| pending).collect();
        pending.sort_unstable_by_key(|pending| pending.number);
        let mut changes: Vec<Change> = pending.iter().filter_map(Pending::change).collect();
        changes.sort_by_key(Change::rank);
        changes
    }
}

impl Change {
    /// If a broker moved, its old address is removed before its new one is added.
    fn rank(&self) -> u8 {
        match self {
            Self::Removed(..) => 0,
            Self::Renewed(_) | Self::Updated { .. } => 1,
            Self::Added(_) => 2,
        }
    }
}

#[derive(Debug)]
struct Pending {
    /// What the subscriber knows.
    known: Option<Arc<Server>>,
    /// What is true.
    now: Result<Arc<Server>, RemovalReason>,
    /// The number of the last event, for the order.
    number: u64,
}

impl Pending {
    /// The step from what is known to what is true; `None` where they agree.
    fn change(&self) -> Option<Change> {
        match (&self.known, &self.now) {
            (None, Err(_)) => None,
            (None, Ok(server)) => Some(Change::Added(Arc::clone(server))),
            (Some(known), Err(reason)) => Some(Change::Removed(Arc::clone(known), *reason)),
            (Some(known), Ok(server)) if Arc::ptr_eq(known, server) => None,
            (Some(known), Ok(server)) if known.id == server.id => {
                Some(Change::Renewed(Arc::clone(server)))
            }
            (Some(known), Ok(server)) => Some(Change::Updated {
                server: Arc::clone(server),
                previous: Arc::clone(known),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
