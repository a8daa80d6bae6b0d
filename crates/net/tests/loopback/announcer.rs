//! Announcers, heard by listeners and by plain sockets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use imqueue_udp_net::NoticeCode;

use crate::common::{QUIET, TestAnnouncer, TestListener, TestPort, UNICAST, receive, sender, up};

#[test]
fn a_stop_is_heard_even_if_the_announcer_is_dropped_right_away() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let announcer = TestAnnouncer::start("a", &[format!("127.255.255.255:{}", port.number)]);
    subscriber.expect(&["+a"]);
    announcer.inner.stop();
    drop(announcer);
    subscriber.expect(&["-a leaving"]);
}

#[test]
fn a_dropped_announcer_sends_no_down() {
    let port = TestPort::reserve();
    let sniffer = port.sniff();
    let announcer = TestAnnouncer::start("a", &[format!("127.255.255.255:{}", port.number)]);
    assert!(receive(&sniffer).contains("\tup\t"));
    drop(announcer);

    // Ends when nothing has come for a while.
    sniffer.set_read_timeout(Some(QUIET)).unwrap();
    let mut buffer = [0; 2048];
    while let Ok(length) = sniffer.recv(&mut buffer) {
        let datagram = String::from_utf8_lossy(&buffer[..length]);
        assert!(datagram.contains("\tup\t"), "{datagram:?}");
    }
}

#[test]
fn announces_to_host_names() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    let announcer = TestAnnouncer::start("a", &[format!("localhost:{}", port.number)]);
    subscriber.expect(&["+a"]);
    announcer.notice(NoticeCode::Announced);
    announcer.stop();
    subscriber.expect(&["-a leaving"]);
}

#[test]
fn announces_to_host_names_beside_a_busy_listener() {
    let port = TestPort::reserve();
    let mut subscriber = TestListener::listening(port.options());
    port.send(UNICAST, up("busy", 1));
    subscriber.expect(&["+busy"]);

    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        // Thousands of heartbeats a second, from a known broker.
        scope.spawn(|| {
            let (socket, heartbeat) = (sender(), up("busy", 1));
            while !done.load(Ordering::Relaxed) {
                socket
                    .send_to(heartbeat.as_bytes(), (UNICAST, port.number))
                    .unwrap();
                thread::sleep(Duration::from_micros(200));
            }
        });
        let _done = OnDrop(&done);
        while subscriber.listener.stats().datagrams < 3000 {
            thread::yield_now();
        }
        let receiver = sender();
        let destination = format!("localhost:{}", receiver.local_addr().unwrap().port());
        TestAnnouncer::start("a", &[destination]).notice(NoticeCode::Announced);
    });
}

/// Sets the flag even if the test fails, so that it ends.
struct OnDrop<'a>(&'a AtomicBool);

impl Drop for OnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
