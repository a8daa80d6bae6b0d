//! Follows the addresses of Kubernetes pods, so that brokers can announce to each pod.
//!
//! [`Pods::watch`] lists the pods of a namespace, watches for changes, and reports each change of an address at once.
//! If the service account may only `list` pods, the crate lists the pods every few seconds instead. That fallback is
//! why the crate does not use the watcher of `kube-runtime`. The protocol is that of
//! [Efficient detection of changes](https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes).
//!
//! ```no_run
//! use imqueue_kubernetes::{Pods, PodsEvent, PodsOptions};
//!
//! let pods = Pods::watch(PodsOptions::default(), |event| match event {
//!     PodsEvent::Changed(addresses) => println!("announce to {addresses:?}"),
//!     PodsEvent::Notice { level, message } => println!("{level:?}: {message}"),
//! })?;
//! println!("{:?}", pods.status());
//! # Ok::<(), imqueue_kubernetes::PodsError>(())
//! ```
//!
//! # Which pods
//!
//! A pod counts if it has an address and has not finished. That includes a pod that is shutting down, whose service
//! still works, and a pod that is not yet `Running`, whose service may already listen. An address that several pods
//! share is reported once. A dual-stack pod has two addresses.
//!
//! # When the API fails
//!
//! Services drop a broker after some seconds without an announcement. So the last known addresses stay in use while the
//! API fails, unless [`PodsOptions::max_age`] is set. The next attempt follows after at most five seconds, unless the
//! API asks for a longer delay. If the API says that there are no pods, the last addresses stay in use for one more
//! minute.
//!
//! # Inside
//!
//! `watcher.rs` lists and watches pods, with the requests of `api.rs`. `state.rs` decides what to ask next, `store.rs`
//! which addresses to report, and `reporter.rs` what to log. All of these run in one thread, which ends when [`Pods`]
//! is dropped.

#![forbid(unsafe_code)]
#![warn(clippy::missing_errors_doc)]

mod api;
mod backoff;
mod error;
mod event;
mod failure;
mod options;
mod pod;
mod pods;
mod reporter;
mod state;
mod store;
mod watcher;

pub use error::PodsError;
pub use event::{PodsEvent, PodsStatus};
pub use options::{ApiServer, PodsOptions, is_label};
pub use pods::Pods;

pub use imqueue_udp_net::Level;
