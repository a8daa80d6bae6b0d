//! Asks the OS which local address faces a destination.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns the source address that this host would use to reach `destination`. Nothing is sent. On
/// Linux, a stable IPv6 address is preferred to a temporary one (RFC 8981).
///
/// # Errors
///
/// Fails if there's no route to `destination`.
pub fn source_address(destination: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match destination {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    #[cfg(target_os = "linux")]
    if destination.is_ipv6() {
        prefer_stable_address(&socket);
    }
    socket.connect(destination)?;
    Ok(socket.local_addr()?.ip())
}

/// Does nothing in a sandbox that lacks the option, where any address is better than none.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no crate wraps IPV6_ADDR_PREFERENCES")]
fn prefer_stable_address(socket: &UdpSocket) {
    use std::os::fd::AsRawFd;

    let preference = libc::IPV6_PREFER_SRC_PUBLIC;
    // SAFETY: the borrow keeps the descriptor open, and the length is the size of `preference`.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IPV6,
            libc::IPV6_ADDR_PREFERENCES,
            (&raw const preference).cast(),
            size_of_val(&preference) as libc::socklen_t,
        )
    };
}
