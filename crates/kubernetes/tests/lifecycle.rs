//! Checks that `Pods` leaves no threads and no open files. This test needs a process of its own, since other
//! tests have threads and files, too.

#![cfg(target_os = "linux")]

use std::error::Error;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use imqueue_kubernetes::{ApiServer, Pods, PodsEvent, PodsOptions};

const ROUNDS: usize = 50;

const DEADLINE: Duration = Duration::from_secs(20);

#[test]
fn pods_leave_no_threads_and_files() -> Result<(), Box<dyn Error>> {
    let threads = threads()?;
    let mut before = None;
    for _ in 0..ROUNDS {
        let (send, events) = mpsc::channel();
        // Nothing listens there.
        let server = ApiServer {
            url: "https://127.0.0.1:1".into(),
            ca_file: None,
            token_file: None,
        };
        let options = PodsOptions {
            server: Some(server),
            ..PodsOptions::default()
        };
        let pods = Pods::watch(options, move |event| drop(send.send(event)))?;
        let event = events.recv_timeout(DEADLINE)?;
        assert!(matches!(event, PodsEvent::Notice { .. }), "{event:?}");
        drop(pods);
        // There are no more events after the drop.
        assert!(events.recv().is_err());
        // The first runtime opens two sockets for signals, since kube needs these, and keeps them open.
        let before = *before.get_or_insert((threads, files()?));
        // The system may still list a thread that has just ended.
        let end = Instant::now() + DEADLINE;
        while self::threads()? > threads && Instant::now() < end {
            thread::yield_now();
        }
        assert_eq!((self::threads()?, files()?), before);
    }
    Ok(())
}

fn threads() -> io::Result<usize> {
    Ok(fs::read_dir("/proc/self/task")?.count())
}

fn files() -> io::Result<usize> {
    Ok(fs::read_dir("/proc/self/fd")?.count())
}
