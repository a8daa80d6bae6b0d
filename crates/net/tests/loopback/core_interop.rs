//! Beside the manager of `@imqueue/core`, which does not relay its unicasts.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use imqueue_udp_net::ListenerOptions;
use socket2::{Domain, Protocol, Socket, Type};

use crate::common::{TIMEOUT, TestListener, TestPort, UNICAST, receive, up};

#[test]
fn both_hear_everything() {
    let port = TestPort::reserve();
    let core = core(&port, 22);
    let mut subscriber = TestListener::listening(port.options());
    for number in 1..=50 {
        let datagram = up(&format!("{number}"), number);
        port.send(UNICAST, &datagram);
        subscriber.expect(&[&format!("+{number}")]);
        assert_eq!(receive(&core), datagram);
    }
    let stats = subscriber.listener.stats();
    assert_eq!((stats.datagrams, stats.relayed), (50, 50));
}

#[test]
fn both_hear_everything_soon_after_core_has_started_last() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let core = core(&port, 20);
    let deadline = Instant::now() + TIMEOUT;
    while subscriber.listener.stats().datagrams == 0 {
        assert!(Instant::now() < deadline, "core should have been seen");
        port.send(UNICAST, up("a", 1));
        assert_eq!(receive(&core), up("a", 1));
        thread::sleep(Duration::from_millis(20));
    }
    subscriber.expect(&["+a"]);
    port.send(UNICAST, up("b", 2));
    subscriber.expect(&["+b"]);
    assert_eq!(receive(&core), up("b", 2));
}

#[test]
fn without_the_relay_core_keeps_its_share() {
    let port = TestPort::reserve();
    let core = core(&port, 22);
    let _subscriber = TestListener::listening(ListenerOptions {
        relay: false,
        ..port.options()
    });
    // The chance that core gets none of them is one in 2^50.
    (1..=50).for_each(|number| port.send(UNICAST, up("a", number)));
    assert!(receive(&core).starts_with("imq\ta\tup"));
}

/// A socket like that of core. On Node.js 20, it has only `SO_REUSEADDR`: the latest such socket gets all
/// unicasts.
fn core(port: &TestPort, node: u32) -> UdpSocket {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP)).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.set_reuse_port(node > 20).unwrap();
    let address = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port.number);
    socket.bind(&address.into()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.into()
}
