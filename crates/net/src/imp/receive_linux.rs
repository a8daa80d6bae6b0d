//! Receives datagrams on Linux: many with one system call, or one if the system refuses that.
//!
//! `quinn-udp`, which the other systems use, also asks for a time stamp for each datagram. That takes a large
//! part of the time for receiving it.

use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};

use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, MultiHeaders, RecvMsg, SockaddrIn, recvmmsg, recvmsg,
    setsockopt, sockopt,
};

use crate::arrival::Arrival;

/// Room for what one system call receives. Pages that no datagram ever touched cost no memory.
#[derive(Debug)]
pub(crate) struct Buffers {
    bytes: Box<[u8]>,
    /// The datagrams that were received, with their lengths.
    received: Vec<(Arrival, usize)>,
    /// The system refuses `recvmmsg`, as some security profiles of containers do.
    is_unbatched: bool,
}

/// How many datagrams one system call receives at most.
const BATCH: usize = 32;

/// Longer than any IPv4 datagram, so that none is ever cut. Two cache lines longer than a power of two, so
/// that the beginnings of the buffers do not compete for the same cache lines.
const BUFFER: usize = 64 * 1024 + 128;

impl Buffers {
    pub(crate) fn new() -> Self {
        Self {
            bytes: vec![0; BATCH * BUFFER].into_boxed_slice(),
            received: Vec::with_capacity(BATCH),
            is_unbatched: false,
        }
    }

    /// Whether the system refuses to receive many datagrams at a time.
    pub(crate) fn is_unbatched(&self) -> bool {
        self.is_unbatched
    }

    /// What was last received.
    pub(crate) fn datagrams(&self) -> impl Iterator<Item = (Arrival, &[u8])> {
        let received = self.received.iter().zip(self.bytes.chunks_exact(BUFFER));
        received.map(|((arrival, length), buffer)| (*arrival, &buffer[..*length]))
    }

    fn fill(&mut self, socket: &UdpSocket) -> Result<(), Errno> {
        let socket = socket.as_raw_fd();
        self.received.clear();
        if !self.is_unbatched {
            match self.receive_many(socket) {
                Err(Errno::ENOSYS | Errno::EPERM) => self.is_unbatched = true,
                result => return result,
            }
        }
        let mut buffer = [IoSliceMut::new(&mut self.bytes[..BUFFER])];
        let mut info = cmsg_space!(libc::in_pktinfo);
        let message = recvmsg(socket, &mut buffer, Some(&mut info), MsgFlags::empty())?;
        self.received.push(read(message));
        Ok(())
    }

    fn receive_many(&mut self, socket: RawFd) -> Result<(), Errno> {
        let info = cmsg_space!(libc::in_pktinfo);
        let mut headers = MultiHeaders::preallocate(BATCH, Some(info));
        let chunks = self.bytes.chunks_exact_mut(BUFFER);
        let mut buffers: Vec<_> = chunks.map(|chunk| [IoSliceMut::new(chunk)]).collect();
        let buffers = buffers.iter_mut();
        let messages = recvmmsg(socket, &mut headers, buffers, MsgFlags::empty(), None)?;
        self.received.extend(messages.map(read));
        Ok(())
    }
}

/// What comes with a datagram, and its length.
fn read(message: RecvMsg<'_, '_, SockaddrIn>) -> (Arrival, usize) {
    let mut info = message.cmsgs().into_iter().flatten();
    let info = info.find_map(|extra| match extra {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(info),
        _ => None,
    });
    // An IPv4 socket always reports the source.
    let source = message.address.map(SocketAddrV4::from);
    let arrival = Arrival {
        source: source
            .unwrap_or(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))
            .into(),
        destination: info.map(|info| Ipv4Addr::from_bits(u32::from_be(info.ipi_addr.s_addr))),
        interface: info.map(|info| info.ipi_ifindex.cast_unsigned()),
    };
    (arrival, message.bytes)
}

/// How many datagrams the kernel dropped because the socket's buffer was full. The count wraps.
#[expect(unsafe_code, reason = "nix has no SO_MEMINFO")]
pub(crate) fn dropped(socket: &UdpSocket) -> u32 {
    /// The last of these values is the number of drops. Linux has it since 4.8.
    const VALUES: usize = libc::SK_MEMINFO_DROPS as usize + 1;

    let mut info = [0u32; VALUES];
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the descriptor is open as long as `socket` is borrowed, and the kernel writes at most
    // `length` bytes to `info`, which is that long.
    unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            info.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    // Still 0 if the kernel does not report it.
    info[VALUES - 1]
}

/// Receives the datagrams of one socket.
#[derive(Debug)]
pub(crate) struct Receiver(());

impl Receiver {
    /// Sets the options that the socket needs.
    pub(crate) fn new(socket: &UdpSocket) -> io::Result<Self> {
        setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?;
        Ok(Self(()))
    }

    /// Replaces the datagrams in `buffers` by the next ones. Returns whether the socket is known to be empty
    /// now, which is so if there was room for more.
    pub(crate) fn receive(&self, socket: &UdpSocket, buffers: &mut Buffers) -> io::Result<bool> {
        buffers.fill(socket)?;
        Ok(buffers.received.len() < BATCH && !buffers.is_unbatched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seccomp;

    #[test]
    fn receives_one_at_a_time_where_more_are_refused() {
        for errno in [libc::EPERM, libc::ENOSYS] {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            socket.set_nonblocking(true).unwrap();
            let receiver = Receiver::new(&socket).unwrap();
            let address = socket.local_addr().unwrap();
            socket.send_to(b"one", address).unwrap();
            socket.send_to(b"two", address).unwrap();

            seccomp::with_refused(libc::SYS_recvmmsg, errno, || {
                let mut buffers = Buffers::new();
                for sent in [b"one", b"two"] {
                    // It is unknown whether there are more.
                    assert!(!receiver.receive(&socket, &mut buffers).unwrap());
                    let received: Vec<_> = buffers.datagrams().collect();
                    assert_eq!(received.len(), 1);
                    assert_eq!((received[0].0.source, received[0].1), (address, &sent[..]));
                }
                assert!(buffers.is_unbatched());
                let error = receiver.receive(&socket, &mut buffers).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
            });
        }
    }
}
