//! Several processes on one port.

use std::env;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use imqueue_udp_net::{Listener, ListenerOptions, NoticeCode};

use crate::common::{
    GROUP, QUIET, TIMEOUT, TestAnnouncer, TestListener, TestPort, UNICAST, Wakes, describe, down,
    process, receive, up,
};

#[test]
fn a_unicast_announcer_is_heard_by_every_process() {
    let port = TestPort::reserve();
    let mut follower = TestListener::listening(port.options());
    let mut processes = [(); 3].map(|()| OtherProcess::start(&port));

    // The system gives each of these datagrams to one of the four.
    let speaker = TestAnnouncer::start("a", &[format!("127.0.0.1:{}", port.number)]);
    follower.expect(&["+a"]);
    processes
        .iter_mut()
        .for_each(|process| process.expect("+a"));

    speaker.stop();
    follower.expect(&["-a leaving"]);
    processes
        .iter_mut()
        .for_each(|process| process.expect("-a leaving"));
}

#[test]
fn each_unicast_datagram_is_relayed_once() {
    let port = TestPort::reserve();
    let sniffer = port.sniff();
    let mut follower = TestListener::listening(port.options());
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
    follower.until("+last");
    let stats = follower.listener.stats();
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
    let mut follower = TestListener::listening(port.options());
    for number in 1..=50 {
        port.send(UNICAST, up(&format!("{number}"), number));
        follower.expect(&[&format!("+{number}")]);
    }
    assert_eq!(follower.listener.stats().relayed, 0);

    let sniffer = port.sniff();
    let deadline = Instant::now() + TIMEOUT;
    while follower.listener.stats().relayed == 0 {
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
    let mut follower = TestListener::listening(ListenerOptions {
        relay: false,
        ..port.options()
    });
    port.send(UNICAST, up("a", 1));
    follower.expect(&["+a"]);
    port.send(GROUP, up("b", 2));
    follower.expect(&["+b"]);
    assert_eq!(receive(&sniffer), up("b", 2));
    assert_eq!(follower.listener.stats().relayed, 0);
}

/// Another process that listens on a port, and prints the changes.
struct OtherProcess {
    child: Child,
    _stdin: ChildStdin,
    lines: BufReader<ChildStdout>,
}

/// Tells this test binary that it is such a process.
const VARIABLE: &str = "IMQ_NET_TEST_PORT";

impl OtherProcess {
    fn start(port: &TestPort) -> Self {
        let mut child = process("relay::other_process")
            .env(VARIABLE, port.number.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = child.stdin.take().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        let mut other = Self {
            child,
            _stdin: stdin,
            lines,
        };
        other.expect("listening");
        other
    }

    fn expect(&mut self, wanted: &str) {
        let mut line = String::new();
        // Skips the lines of the test harness.
        while line.trim() != wanted {
            assert!(
                !line.starts_with(['+', '-', '~']),
                "heard {line:?} instead of {wanted:?}"
            );
            line.clear();
            assert_ne!(
                self.lines.read_line(&mut line).unwrap(),
                0,
                "it should be running"
            );
        }
    }
}

impl Drop for OtherProcess {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

#[test]
#[ignore = "run by the other tests, as a process of its own"]
fn other_process() {
    let Ok(port) = env::var(VARIABLE) else { return };
    // Ends with the process that started it, even if that is killed.
    thread::spawn(|| {
        io::stdin().read_to_end(&mut Vec::new()).ok();
        std::process::exit(0);
    });
    let wakes = Wakes::default();
    let options = ListenerOptions {
        port: port.parse().unwrap(),
        ..Default::default()
    };
    let listener = Listener::start(options, wakes.waker()).unwrap();
    let mut stdout = io::stdout();
    loop {
        wakes.wait();
        let batch = listener.take();
        if batch
            .notices
            .iter()
            .any(|notice| notice.code() == NoticeCode::Listening)
        {
            writeln!(stdout, "\nlistening").unwrap();
        }
        for change in &batch.changes {
            writeln!(stdout, "{}", describe(change)).unwrap();
        }
    }
}
