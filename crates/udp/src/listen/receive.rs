//! Receives datagrams along with their destination and interface, in batches where supported.

use std::array;
use std::io::{self, IoSliceMut};
use std::net::UdpSocket;

use quinn_udp::{BATCH_SIZE, RecvMeta, UdpSockRef, UdpSocketState};

use crate::arrival::Arrival;

/// Buffers for a single receive call. They're large, but untouched pages don't use any memory.
#[derive(Debug)]
pub(super) struct Buffers {
    bytes: Box<[u8]>,
    meta: [RecvMeta; BATCH_SIZE],
    filled: usize,
}

/// The size of each buffer, which is enough for any datagram, or any group that the OS has
/// coalesced.
const BUFFER: usize = 64 * 1024;

impl Buffers {
    pub(super) fn new() -> Self {
        let bytes = vec![0; BATCH_SIZE * BUFFER].into_boxed_slice();
        Self {
            bytes,
            meta: [RecvMeta::default(); BATCH_SIZE],
            filled: 0,
        }
    }

    /// Iterates over the most recently received datagrams. Each buffer usually holds one, but the
    /// OS may coalesce several from the same sender. In that case, they're all the same length
    /// except that the last can be shorter.
    pub(super) fn datagrams(&self) -> impl Iterator<Item = (Arrival, &[u8])> {
        let received = self.meta[..self.filled]
            .iter()
            .zip(self.bytes.as_chunks::<BUFFER>().0);
        received
            .map(|(meta, buffer)| (arrival(meta), meta, &buffer[..meta.len]))
            .flat_map(|(arrival, meta, bytes)| {
                split(bytes, meta.stride).map(move |datagram| (arrival, datagram))
            })
    }
}

/// Receives datagrams from one socket.
#[derive(Debug)]
pub(super) struct Receiver(UdpSocketState);

impl Receiver {
    /// Sets the socket options needed to receive metadata.
    pub(super) fn new(socket: &UdpSocket) -> io::Result<Self> {
        UdpSocketState::new(UdpSockRef::from(socket)).map(Self)
    }

    /// Receives the next batch of datagrams, overwriting `buffers`. Fails with
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if there are none.
    pub(super) fn receive(&self, socket: &UdpSocket, buffers: &mut Buffers) -> io::Result<()> {
        buffers.filled = 0;
        let mut chunks = buffers.bytes.as_chunks_mut::<BUFFER>().0.iter_mut();
        let mut slices: [IoSliceMut<'_>; BATCH_SIZE] = array::from_fn(|_| {
            IoSliceMut::new(chunks.next().expect("there are as many chunks as slices"))
        });
        let socket = UdpSockRef::from(socket);
        buffers.filled = self.0.recv(socket, &mut slices, &mut buffers.meta)?;
        Ok(())
    }
}

fn arrival(meta: &RecvMeta) -> Arrival {
    Arrival {
        source: meta.addr,
        destination: meta.dst_ip,
        interface: meta.interface_index,
    }
}

/// Returns how many datagrams the kernel has dropped due to a full receive buffer. The count wraps.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no crate wraps SO_MEMINFO")]
pub(super) fn dropped(socket: &UdpSocket) -> u32 {
    use std::os::fd::AsRawFd;

    /// How many `SO_MEMINFO` values to read. The last one is the drop count, available since Linux
    /// 4.8.
    const VALUES: usize = libc::SK_MEMINFO_DROPS as usize + 1;

    let mut info = [0u32; VALUES];
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the borrow keeps the descriptor open, and the kernel writes at most `length` bytes,
    // which is the size of `info`.
    unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            info.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    // This stays 0 if the kernel doesn't report drops.
    info[VALUES - 1]
}

/// Other systems don't count drops per socket.
#[cfg(not(target_os = "linux"))]
pub(super) fn dropped(_socket: &UdpSocket) -> u32 {
    0
}

/// Splits `bytes` into datagrams of `stride` bytes each. Empty input yields one empty datagram.
fn split(bytes: &[u8], stride: usize) -> impl Iterator<Item = &[u8]> {
    let empty = bytes.is_empty().then_some(bytes);
    empty.into_iter().chain(bytes.chunks(stride.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(bytes: &[u8], stride: usize) -> Vec<&[u8]> {
        split(bytes, stride).collect()
    }

    #[test]
    fn splits_coalesced_datagrams() {
        assert_eq!(parts(b"aabbc", 2), [&b"aa"[..], b"bb", b"c"]);
        assert_eq!(parts(b"aabb", 2), [b"aa", b"bb"]);
        assert_eq!(parts(b"aabb", 4), [b"aabb"]);
    }
}
