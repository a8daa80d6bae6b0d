//! Receives datagrams on systems other than Linux, through `quinn-udp`.

use std::array;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, UdpSocket};

use quinn_udp::{BATCH_SIZE, RecvMeta, UdpSockRef, UdpSocketState};

use crate::arrival::Arrival;

/// Room for what one system call receives. Pages that no datagram ever touched cost no memory.
#[derive(Debug)]
pub(crate) struct Buffers {
    bytes: Box<[u8]>,
    meta: [RecvMeta; BATCH_SIZE],
    filled: usize,
}

/// Longer than any IPv4 datagram, joined ones included, so that nothing is ever cut.
const BUFFER: usize = 64 * 1024;
const _: () = assert!(BUFFER > u16::MAX as usize);

impl Buffers {
    pub(crate) fn new() -> Self {
        let bytes = vec![0; BATCH_SIZE * BUFFER].into_boxed_slice();
        Self {
            bytes,
            meta: [RecvMeta::default(); BATCH_SIZE],
            filled: 0,
        }
    }

    /// Whether the system refuses to receive many datagrams at a time. Only Linux is known to do so.
    pub(crate) fn is_unbatched(&self) -> bool {
        false
    }

    /// What was last received. Each buffer holds one datagram or, where the system joins them,
    /// several of the same length (the last may be shorter) from one sender.
    pub(crate) fn datagrams(&self) -> impl Iterator<Item = (Arrival, &[u8])> {
        let received = self.meta[..self.filled]
            .iter()
            .zip(self.bytes.chunks_exact(BUFFER));
        received
            .map(|(meta, buffer)| (arrival(meta), meta, &buffer[..meta.len]))
            .flat_map(|(arrival, meta, bytes)| {
                split(bytes, meta.stride).map(move |datagram| (arrival, datagram))
            })
    }
}

/// Receives the datagrams of one socket.
#[derive(Debug)]
pub(crate) struct Receiver(UdpSocketState);

impl Receiver {
    /// Sets the options that the socket needs.
    pub(crate) fn new(socket: &UdpSocket) -> io::Result<Self> {
        UdpSocketState::new(UdpSockRef::from(socket)).map(Self)
    }

    /// Replaces the datagrams in `buffers` by the next ones. Returns whether the socket is known to be empty
    /// now: always false, since some systems receive only one datagram at a time.
    pub(crate) fn receive(&self, socket: &UdpSocket, buffers: &mut Buffers) -> io::Result<bool> {
        buffers.filled = 0;
        let mut chunks = buffers.bytes.chunks_exact_mut(BUFFER);
        let mut slices: [IoSliceMut<'_>; BATCH_SIZE] = array::from_fn(|_| {
            IoSliceMut::new(chunks.next().expect("there are as many chunks as slices"))
        });
        let socket = UdpSockRef::from(socket);
        buffers.filled = self.0.recv(socket, &mut slices, &mut buffers.meta)?;
        Ok(false)
    }
}

fn arrival(meta: &RecvMeta) -> Arrival {
    let destination = match meta.dst_ip {
        Some(IpAddr::V4(destination)) => Some(destination),
        Some(IpAddr::V6(_)) | None => None,
    };
    Arrival {
        source: meta.addr,
        destination,
        interface: meta.interface_index,
    }
}

/// How many datagrams the system dropped because the socket's buffer was full. Unknown here, so always 0.
pub(crate) fn dropped(_socket: &UdpSocket) -> u32 {
    0
}

/// The datagrams in `bytes`, each `stride` long; an empty one is a datagram too.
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
    fn splits_joined_datagrams() {
        assert_eq!(parts(b"aabbc", 2), [&b"aa"[..], b"bb", b"c"]);
        assert_eq!(parts(b"aabb", 2), [b"aa", b"bb"]);
        assert_eq!(parts(b"aabb", 4), [b"aabb"]);
    }

    #[test]
    fn an_empty_datagram_is_one_datagram() {
        assert_eq!(parts(b"", 0), [b""]);
    }
}
