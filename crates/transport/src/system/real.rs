//! The real OS implementation.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use imqueue_common::spawn_without_signals;
pub(crate) use imqueue_common::{lookup_host, unix_millis};
use imqueue_redis::{Stream, Tls, secure};
use socket2::{SockRef, TcpKeepalive};
pub(crate) use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};
use uuid::Uuid;

/// Sends keepalive probes well within the idle timeouts of firewalls and load balancers. They keep
/// trying for ten minutes, since a pop that's cut off may have a message's only copy on its way.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(120);

pub(crate) fn random() -> u64 {
    // Each half has a few fixed bits, but in different positions.
    let (high, low) = Uuid::new_v4().as_u64_pair();
    high ^ low
}

/// Configures a new socket, and performs the TLS handshake if needed.
pub(crate) async fn into_stream(
    socket: TcpStream,
    server_name: &str,
    tls: Option<&Tls>,
) -> io::Result<Box<dyn Stream>> {
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    secure(socket, server_name, tls).await
}

/// Measures how many bytes the OS has accepted for a socket that the peer hasn't acknowledged.
pub(crate) struct SendQueue(
    #[cfg(any(target_os = "linux", target_os = "macos"))] std::os::fd::RawFd,
);

#[cfg(any(target_os = "linux", target_os = "macos"))]
impl SendQueue {
    /// The result must not outlive the socket.
    pub(crate) fn of(socket: &TcpStream) -> Self {
        Self(std::os::fd::AsRawFd::as_raw_fd(socket))
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn bytes(&self) -> u64 {
        let mut bytes: libc::c_int = 0;
        // SAFETY: This ioctl writes a single `int`.
        unsafe { libc::ioctl(self.0, libc::TIOCOUTQ, &raw mut bytes) };
        bytes as u64
    }

    #[cfg(target_os = "macos")]
    pub(crate) fn bytes(&self) -> u64 {
        let mut bytes: libc::c_int = 0;
        let mut length = size_of_val(&bytes) as libc::socklen_t;
        // SAFETY: The OS writes at most `length` bytes, which is the size of `bytes`.
        unsafe {
            libc::getsockopt(
                self.0,
                libc::SOL_SOCKET,
                libc::SO_NWRITE,
                (&raw mut bytes).cast(),
                &raw mut length,
            )
        };
        bytes as u64
    }
}

/// Only Linux and macOS report the queue's length.
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
impl SendQueue {
    pub(crate) fn of(_: &TcpStream) -> Self {
        Self()
    }

    pub(crate) fn bytes(&self) -> u64 {
        0
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// Runs a task on the thread shared by all transports in the process, starting it if necessary.
pub(crate) fn spawn_on_thread<Task: Future<Output = ()> + 'static>(
    make_task: impl FnOnce() -> Task + Send + 'static,
) -> io::Result<()> {
    let job = Box::new(|| drop(spawn_local(make_task())));
    let has_exited = |_| io::Error::other("the transport thread has exited");
    thread()?.send(job).map_err(has_exited)
}

fn thread() -> io::Result<mpsc::UnboundedSender<Job>> {
    static THREAD: Mutex<Option<mpsc::UnboundedSender<Job>>> = Mutex::new(None);

    let mut thread = THREAD.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(sender) = &*thread {
        return Ok(sender.clone());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("imq-lookup")
        .max_blocking_threads(4)
        .build()?;
    let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
    spawn_without_signals("imq-transport", move || {
        LocalSet::new().block_on(&runtime, async {
            while let Some(job) = jobs.recv().await {
                job();
            }
        });
    })?;
    Ok(thread.insert(sender).clone())
}
