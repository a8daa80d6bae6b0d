//! Tracks Kubernetes pod addresses so that brokers can announce themselves to each pod.
//!
//! [`Pods::watch`] lists the pods in a namespace, then watches them and reports address changes
//! immediately. If the service account can only `list` pods, it polls every few seconds instead.
//! That fallback is why we don't use the `kube-runtime` watcher. The protocol is described in
//! [Efficient detection of
//! changes](https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes).
//!
//! ```no_run
//! use imqueue_kubernetes::{Pods, PodsEvent, PodsOptions};
//!
//! let pods = Pods::watch(PodsOptions::default(), |event| match event {
//!     PodsEvent::Changed(addresses) => println!("announce to {addresses:?}"),
//!     PodsEvent::LogRecord { level, message } => println!("{level:?}: {message}"),
//! })?;
//! println!("{:?}", pods.status());
//! # Ok::<(), imqueue_kubernetes::PodsError>(())
//! ```
//!
//! # Which pods count
//!
//! Any pod that has an address and hasn't finished. That includes pods that are shutting down or
//! aren't `Running` yet, since their services may be listening. Shared addresses are reported once,
//! and dual-stack pods have two.
//!
//! # When the API fails
//!
//! Services drop a broker after a few seconds without a heartbeat, so we keep the last known
//! addresses during an API outage, unless [`PodsOptions::max_age`] is set. Retries are at most five
//! seconds apart, unless the API asks for longer. If the API reports no pods, we keep the last
//! addresses for another minute.
//!
//! # Internals
//!
//! `watcher.rs` lists and watches pods through `api.rs`. `state.rs` picks the next request,
//! `store.rs` decides which addresses to report, and `reporter.rs` decides what to log. They all
//! run on one thread, which exits when [`Pods`] is dropped.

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

pub use imqueue_common::Level;
