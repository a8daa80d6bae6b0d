//! How a datagram reaches all processes of this host.

use std::net::{Ipv4Addr, SocketAddr};

/// Reaches every socket on a port of this host, and nobody else.
pub(crate) const LOOPBACK_BROADCAST: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 255);

/// The relay sends copies from this address, so that they differ from what brokers of this host send.
/// Not every system allows it.
pub(crate) const RELAY: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 254);

/// Whether a datagram from `source` is a copy that another process of this host sent.
pub fn is_relayed(source: SocketAddr) -> bool {
    source.ip() == RELAY
}
