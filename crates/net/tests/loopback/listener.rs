//! Listeners, which get their datagrams from plain sockets.

use std::net::{Ipv4Addr, UdpSocket};
use std::thread;
use std::time::Duration;

use imqueue_udp_core::FleetConfig;
use imqueue_udp_net::{ListenerOptions, NoticeCode};
use quinn_udp::{Transmit, UdpSockRef, UdpSocketState};

use crate::common::{BROADCAST, Stall, TestListener, TestPort, UNICAST, down, sender, up};

/// With this many trackers, reading takes so long that the port's task has to pause in between.
#[test]
fn a_heartbeat_that_waits_behind_many_others_has_arrived_in_time() {
    let port = TestPort::reserve();
    let mut subscribers: Vec<_> = (0..200)
        .map(|ms| {
            let fleet = FleetConfig {
                alive_check: Some(Duration::from_millis(ms)),
                ..Default::default()
            };
            TestListener::listening(ListenerOptions {
                fleet,
                ..port.options()
            })
        })
        .collect();
    port.send(BROADCAST, "imq\ta\tup\t10.0.0.1:1\t0.2");
    for subscriber in &mut subscribers {
        subscriber.expect(&["+a"]);
    }

    let stall = Stall::begin();
    // The smallest receive buffer that is usual has room for them.
    for attacker in 0..400 {
        port.send(BROADCAST, down(&format!("attacker-{attacker}"), attacker));
    }
    port.send(BROADCAST, "imq\ta\tup\t10.0.0.1:1\t60");
    port.send(BROADCAST, up("b", 2));
    thread::sleep(Duration::from_millis(500));
    stall.end();
    for subscriber in &mut subscribers {
        subscriber.expect(&["+b"]);
    }
}

#[test]
fn equal_options_share_a_fleet_and_its_brokers() {
    let port = TestPort::reserve();
    let mut first = TestListener::listening(port.options());
    port.send(BROADCAST, up("a", 1));
    first.expect(&["+a"]);

    let mut second = TestListener::listening(port.options());
    second.expect_known(&["+a"]);
    assert_eq!(second.listener.stats().fleet.ups, 1);

    drop(first);
    port.send(BROADCAST, down("a", 1));
    second.expect(&["-a leaving"]);
}

#[test]
fn different_options_share_the_socket() {
    let port = TestPort::reserve();
    let mut first = TestListener::listening(port.options());
    let fleet = FleetConfig {
        max_servers: 1,
        ..Default::default()
    };
    let mut second = TestListener::listening(ListenerOptions {
        fleet,
        ..port.options()
    });

    // A unicast datagram reaches one socket only.
    port.send(UNICAST, up("a", 1));
    first.expect(&["+a"]);
    second.expect(&["+a"]);

    port.send(UNICAST, up("b", 2));
    first.expect(&["+b"]);
    let notice = second.notice(NoticeCode::FleetFull);
    assert!(notice.to_string().contains("maxServers"));
}

#[test]
fn a_directed_address_hears_its_network_only() {
    let port = TestPort::reserve();
    let mut everywhere = TestListener::listening(port.options());
    let directed = |address| ListenerOptions {
        address,
        ..port.options()
    };
    let mut loopback = TestListener::listening(directed(BROADCAST));
    let mut foreign = TestListener::start(directed(Ipv4Addr::new(198, 51, 100, 255)));
    let notice = foreign.notice(NoticeCode::InterfaceMissing);
    assert!(
        notice.to_string().contains("127.255.255.255 (lo)"),
        "{notice}"
    );

    port.send(UNICAST, up("a", 1));
    everywhere.expect(&["+a"]);
    loopback.expect(&["+a"]);

    // A datagram to the loopback broadcast address can be a copy from another process, so every listener
    // hears it. The last listener hears only this one, so it has ignored the first.
    port.send(BROADCAST, up("b", 2));
    everywhere.expect(&["+b"]);
    loopback.expect(&["+b"]);
    foreign.expect(&["+b"]);
}

#[test]
fn waits_for_a_port_that_another_program_does_not_share() {
    let exclusive = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let port = exclusive.local_addr().unwrap().port();
    let options = ListenerOptions {
        port,
        ..Default::default()
    };
    let mut subscriber = TestListener::start(options.clone());
    let notice = subscriber.notice(NoticeCode::BindFailed);
    assert!(
        notice
            .to_string()
            .contains("Another program uses this port"),
        "{notice}"
    );
    assert!(
        notice.to_string().contains(&format!("UDP port {port}")),
        "{notice}"
    );
    assert_eq!(subscriber.listener.local_addr(), None);

    // A later listener gets the notice, too.
    let mut second = TestListener::start(options);
    second.notice(NoticeCode::BindFailed);

    drop(exclusive);
    subscriber.notice(NoticeCode::Listening);
    second.notice(NoticeCode::Listening);
    sender()
        .send_to(up("a", 1).as_bytes(), (BROADCAST, port))
        .unwrap();
    subscriber.expect(&["+a"]);
}

#[test]
fn names_the_sender_of_other_datagrams_once() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let before = subscriber.wakes.count();
    for junk in ["", "junk", "a\tb\tup\tc:1\t"] {
        port.send(BROADCAST, junk);
    }
    let notice = subscriber.notice(NoticeCode::Unreadable);
    port.send(BROADCAST, up("a", 1));
    subscriber.expect(&["+a"]);
    assert!(subscriber.wakes.count() <= before + 2);

    let stats = subscriber.listener.stats();
    assert_eq!(stats.fleet.rejected.iter().sum::<u64>(), 3);
    assert_eq!(stats.rejected_from.unwrap().ip(), UNICAST);
    assert!(notice.to_string().contains("127.0.0.1:"), "{notice}");
}

#[test]
fn one_wake_stands_for_many_changes() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let mut other = TestListener::listening(port.options());
    let before = subscriber.wakes.count();
    port.send(BROADCAST, up("first", 1));
    for number in 2..=100 {
        port.send(BROADCAST, up("passing", number));
        port.send(BROADCAST, down("passing", number));
    }
    port.send(BROADCAST, up("last", 101));
    other.until("+last");
    assert_eq!(subscriber.wakes.count(), before + 1);
    subscriber.expect(&["+first", "+last"]);
}

#[test]
fn the_longest_datagram_is_read_whole() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let mut datagram = up("a", 1) + "\tplain\t";
    datagram.extend(std::iter::repeat_n('x', 65_507 - datagram.len()));
    port.send(UNICAST, &datagram);
    subscriber.expect(&["+a"]);
}

#[test]
fn joined_datagrams_are_separated() {
    const COUNT: u16 = 40;
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let socket = UdpSocket::bind((UNICAST, 0)).unwrap();
    let state = UdpSocketState::new(UdpSockRef::from(&socket)).unwrap();
    assert!(
        state.max_gso_segments() >= usize::from(COUNT),
        "no segmentation offload here"
    );

    // One system call, and on the loopback interface one packet.
    let datagrams: Vec<String> = (0..COUNT)
        .map(|n| up(&format!("{n:02}"), 1000 + n))
        .collect();
    let bytes = datagrams.concat();
    let transmit = Transmit {
        destination: (UNICAST, port.number).into(),
        ecn: None,
        contents: bytes.as_bytes(),
        segment_size: Some(datagrams[0].len()),
        src_ip: None,
    };
    state
        .try_send(UdpSockRef::from(&socket), &transmit)
        .unwrap();

    let added: Vec<String> = (0..COUNT).map(|n| format!("+{n:02}")).collect();
    subscriber.expect(&added.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(subscriber.listener.stats().datagrams, COUNT.into());
}

#[test]
fn a_dropped_listener_is_not_called() {
    let port = TestPort::reserve();
    let TestListener {
        listener, wakes, ..
    } = TestListener::listening(port.options());
    let mut other = TestListener::listening(port.options());
    drop(listener);
    let before = wakes.count();
    port.send(BROADCAST, up("a", 1));
    other.until("+a");
    assert_eq!(wakes.count(), before);
}
