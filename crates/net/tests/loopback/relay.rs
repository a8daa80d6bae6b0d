//! Several sockets on one port. `__test__/network/unicast.spec.js` has several processes.

use std::thread;
use std::time::{Duration, Instant};

use imqueue_udp_net::ListenerOptions;

use crate::common::{GROUP, QUIET, TIMEOUT, TestListener, TestPort, UNICAST, down, receive, up};

#[test]
fn each_unicast_datagram_is_relayed_once() {
    let port = TestPort::reserve();
    let sniffer = port.sniff();
    let mut subscriber = TestListener::listening(port.options());
    for number in 1..=50 {
        let datagram = up(&format!("{number}"), number);
        port.send(UNICAST, &datagram);
        assert_eq!(receive(&sniffer), datagram);
    }
    port.send(UNICAST, down("50", 50));
    assert_eq!(receive(&sniffer), down("50", 50));

    // All copies have come back by now. None of them was relayed again: the next datagram is `last`.
    port.send(GROUP, up("last", 51));
    assert_eq!(receive(&sniffer), up("last", 51));
    subscriber.until("+last");
    let stats = subscriber.listener.stats();
    assert_eq!(
        (stats.relayed, stats.relay_echoes, stats.relay_errors),
        (51, 51, 0)
    );
    assert_eq!(stats.datagrams, 52);
}

#[test]
fn other_traffic_is_not_relayed() {
    let port = TestPort::reserve();
    let sniffer = port.sniff();
    let mut relaying = TestListener::listening(port.options());
    port.send(UNICAST, "no announcement");
    port.send(GROUP, up("a", 1));
    relaying.expect(&["+a"]);
    assert_eq!(receive(&sniffer), up("a", 1));
    assert_eq!(relaying.listener.stats().relayed, 0);

    // Waits to show that nothing comes.
    sniffer.set_read_timeout(Some(QUIET)).unwrap();
    assert!(sniffer.recv(&mut [0; 16]).is_err());
}

#[test]
#[cfg(target_os = "linux")]
fn nothing_is_relayed_until_another_socket_listens() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    for number in 1..=50 {
        port.send(UNICAST, up(&format!("{number}"), number));
        subscriber.expect(&[&format!("+{number}")]);
    }
    assert_eq!(subscriber.listener.stats().relayed, 0);

    let sniffer = port.sniff();
    let deadline = Instant::now() + TIMEOUT;
    while subscriber.listener.stats().relayed == 0 {
        assert!(Instant::now() < deadline, "another socket listens now");
        port.send(UNICAST, up("1", 1));
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(receive(&sniffer), up("1", 1));
}

#[test]
fn the_relay_can_be_turned_off() {
    let port = TestPort::reserve();
    let sniffer = port.sniff();
    let mut subscriber = TestListener::listening(ListenerOptions {
        relay: false,
        ..port.options()
    });
    port.send(UNICAST, up("a", 1));
    subscriber.expect(&["+a"]);
    port.send(GROUP, up("b", 2));
    subscriber.expect(&["+b"]);
    assert_eq!(receive(&sniffer), up("b", 2));
    assert_eq!(subscriber.listener.stats().relayed, 0);
}
