//! The metadata of a received datagram.

use std::net::{IpAddr, SocketAddr};

/// What is known about a datagram beside its bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Arrival {
    pub(crate) source: SocketAddr,
    /// The address it was sent to, if the system reports it.
    pub(crate) destination: Option<IpAddr>,
    /// The index of the interface it arrived on, if the system reports it.
    pub(crate) interface: Option<u32>,
}
