//! Nothing is left behind.

use std::fs;
use std::thread;
use std::time::Instant;

use crate::common::{BROADCAST, TIMEOUT, TestAnnouncer, TestListener, TestPort, down, process, up};

#[test]
#[cfg(target_os = "linux")]
fn a_thousand_cycles_leave_nothing_behind() {
    let output = process("lifecycle::cycles").output().unwrap();
    let output = String::from_utf8_lossy(&output.stdout);
    assert!(output.contains("1 passed"), "{output}");
}

#[test]
#[ignore = "run by the test above, in a process of its own"]
fn cycles() {
    let port = TestPort::reserve();
    let threads = count("task");
    // If a crate of the workspace uses the signals of tokio, the first runtime opens two sockets for them.
    // These stay open.
    drop(TestListener::start(port.options()));
    let descriptors = count("fd");
    for cycle in 0..1000 {
        let mut follower = TestListener::start(port.options());
        assert!(count("task") > threads);
        // Now and then with traffic, otherwise dropped before anything has happened.
        if cycle % 50 == 0 {
            let speaker = TestAnnouncer::start("a", &[format!("127.255.255.255:{}", port.number)]);
            follower.until("+a");
            speaker.stop();
            follower.expect(&["-a leaving"]);
            port.send(BROADCAST, up("b", 1));
            follower.expect(&["+b"]);
            port.send(BROADCAST, down("b", 1));
        }
    }
    assert_eq!(count("fd"), descriptors);

    // The system lists a thread for a moment after it was joined.
    let end = Instant::now() + TIMEOUT;
    while count("task") > threads {
        assert!(Instant::now() < end, "a thread is left");
        thread::yield_now();
    }
}

/// How many threads (`task`) or descriptors (`fd`) this process has.
fn count(what: &str) -> usize {
    fs::read_dir(format!("/proc/self/{what}")).unwrap().count()
}
