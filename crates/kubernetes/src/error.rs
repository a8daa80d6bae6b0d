//! The errors that keep the pod watch from starting.

use std::io;

use thiserror::Error;

/// Why [`Pods::watch`](crate::Pods::watch) did not start.
///
/// A failure that may end by itself is not a `PodsError`. Such a failure is reported as a notice, and the request is
/// retried.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PodsError {
    /// [`PodsOptions::namespace`](crate::PodsOptions::namespace) is not a valid name.
    #[error(
        "the namespace is not valid: use up to 63 lowercase letters, digits and hyphens, \
         with no hyphen at either end"
    )]
    Namespace,
    /// [`ApiServer::url`](crate::ApiServer::url) is no URL with scheme and host.
    #[error("the API server URL is not valid: use one like https://10.0.0.1:6443")]
    Url,
    /// The system refused the event queue that the thread waits on, usually because the process has
    /// no file descriptors left.
    #[error("cannot start the event loop of the Kubernetes thread: {0}")]
    Runtime(#[source] io::Error),
    /// The system refused another thread.
    #[error("cannot start the Kubernetes thread: {0}")]
    Thread(#[source] io::Error),
}
