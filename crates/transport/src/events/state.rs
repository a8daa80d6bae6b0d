//! What the tasks that publish and receive events share.

use std::cell::{Cell, RefCell};

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::channels::Channels;
use super::inbox::Inbox;
use super::lag::Backlogs;
use super::unconfirmed::UnconfirmedEvents;
use crate::recent_map::RecentMap;
use crate::routing::BrokerId;

/// The state of a transport's calls to `publish()`.
#[derive(Default)]
pub(crate) struct Publishing {
    pub(crate) channels: RefCell<Channels>,
    /// Held while an event waits for a broker. The lock is fair, so events stay in order.
    pub(crate) turn: Mutex<()>,
    /// The broker that the holder of `turn` is waiting for, with all later events behind it.
    pub(crate) awaited_broker: Cell<Option<BrokerId>>,
    /// When each recently destroyed queue was closed, and the sequence number at that point.
    pub(crate) closed_senders: RefCell<RecentMap<u32, (Instant, u64)>>,
    pub(crate) unconfirmed: RefCell<UnconfirmedEvents>,
}

/// The state of a transport's subscriptions.
#[derive(Default)]
pub(crate) struct Subscribing {
    pub(crate) inbox: RefCell<Inbox>,
    pub(crate) backlogs: RefCell<Backlogs>,
}
