//! The events and status reported by [`Pods`](crate::Pods).

use std::net::IpAddr;
use std::time::Duration;

use imqueue_common::Level;

/// An event passed to the [`Pods::watch`](crate::Pods::watch) callback.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PodsEvent {
    /// The new set of addresses, sorted and deduplicated. It's empty once the API has reported no
    /// pods for a minute, or when [`PodsOptions::max_age`](crate::PodsOptions::max_age) expires.
    Changed(Vec<IpAddr>),
    /// A message to log.
    LogRecord {
        /// The log level.
        level: Level,
        /// The message.
        message: String,
    },
}

/// The current status of [`Pods`](crate::Pods).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PodsStatus {
    /// Number of addresses in the last report.
    pub pods: usize,
    /// Time since the API last confirmed the pods, or `None` if it never has. Each new watch
    /// request counts as a confirmation, even if nothing changed.
    pub age: Option<Duration>,
    /// Whether the API is failing and its last response, with or without pods, is older than
    /// [`PodsOptions::max_age`](crate::PodsOptions::max_age).
    pub is_expired: bool,
}
