//! What the tests share.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use imqueue_udp_core::{Announcement, Change};
use imqueue_udp_net::{
    Announcer, AnnouncerOptions, Listener, ListenerOptions, Notice, NoticeCode, Waker,
};
use socket2::{Domain, Protocol, SockRef, Socket, Type};

/// How long to wait for what must happen. A busy machine may need long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for what must not happen.
pub(crate) const QUIET: Duration = Duration::from_millis(300);

pub(crate) const BROADCAST: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 255);

/// Where the relay sends its copies.
pub(crate) const GROUP: Ipv4Addr = Ipv4Addr::new(239, 255, 63, 1);
pub(crate) const UNICAST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// A port that no other test gets until this is dropped.
pub(crate) struct TestPort {
    pub(crate) number: u16,
    _reserved: UdpSocket,
}

impl TestPort {
    pub(crate) fn reserve() -> Self {
        // Bound without reuse, so that no other program has the port. Then shared with this test's
        // sockets. Nothing is sent to this address.
        let reserved = UdpSocket::bind("127.0.0.99:0").unwrap();
        share(&SockRef::from(&reserved));
        Self {
            number: reserved.local_addr().unwrap().port(),
            _reserved: reserved,
        }
    }

    pub(crate) fn options(&self) -> ListenerOptions {
        ListenerOptions {
            port: self.number,
            ..Default::default()
        }
    }

    /// A plain socket beside the listeners' that hears the loopback group only.
    pub(crate) fn sniff(&self) -> UdpSocket {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP)).unwrap();
        share(&SockRef::from(&socket));
        socket
            .bind(&SocketAddrV4::new(GROUP, self.number).into())
            .unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.into()
    }

    /// Sends from a socket of its own.
    pub(crate) fn send(&self, to: Ipv4Addr, datagram: impl AsRef<[u8]>) {
        sender()
            .send_to(datagram.as_ref(), (to, self.number))
            .unwrap();
    }
}

fn share(socket: &SockRef<'_>) {
    socket.set_reuse_address(true).unwrap();
    socket.set_reuse_port(true).unwrap();
}

pub(crate) fn sender() -> UdpSocket {
    let socket = UdpSocket::bind((UNICAST, 0)).unwrap();
    socket.set_broadcast(true).unwrap();
    SockRef::from(&socket)
        .set_multicast_if_v4(&Ipv4Addr::LOCALHOST)
        .unwrap();
    socket
}

pub(crate) fn up(id: &str, port: u16) -> String {
    format!("imq\t{id}\tup\t10.0.0.1:{port}\t60")
}

pub(crate) fn down(id: &str, port: u16) -> String {
    format!("imq\t{id}\tdown\t10.0.0.1:{port}")
}

/// What is received next, as text.
pub(crate) fn receive(socket: &UdpSocket) -> String {
    let mut buffer = [0; 2048];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

/// A listener, and its changes as text.
pub(crate) struct TestListener {
    pub(crate) listener: Listener,
    pub(crate) wakes: Wakes,
    received: Vec<String>,
}

impl TestListener {
    pub(crate) fn start(options: ListenerOptions) -> Self {
        let wakes = Wakes::default();
        let listener = Listener::start(options, wakes.waker()).unwrap();
        Self {
            listener,
            wakes,
            received: Vec::new(),
        }
    }

    /// One whose port is bound.
    pub(crate) fn listening(options: ListenerOptions) -> Self {
        let mut subscriber = Self::start(options);
        subscriber.notice(NoticeCode::Listening);
        subscriber
    }

    /// Waits until the next changes are exactly these: `+id`, `-id reason`, `~id previous`,
    /// `=id`.
    pub(crate) fn expect(&mut self, changes: &[&str]) {
        while self.received.len() < changes.len() {
            self.wakes.wait();
            let batch = self.listener.take();
            self.received.extend(batch.changes.iter().map(describe));
        }
        assert_eq!(self.received, changes);
        self.received.clear();
    }

    /// Like [`expect`](Self::expect), but without waiting for changes.
    pub(crate) fn expect_known(&mut self, changes: &[&str]) {
        let batch = self.listener.take();
        self.received.extend(batch.changes.iter().map(describe));
        assert_eq!(self.received, changes);
        self.received.clear();
    }

    /// Waits for a notice with that code.
    pub(crate) fn notice(&mut self, code: NoticeCode) -> Notice {
        loop {
            self.wakes.wait();
            let batch = self.listener.take();
            self.received.extend(batch.changes.iter().map(describe));
            if let Some(notice) = batch.notices.into_iter().find(|it| it.code() == code) {
                return notice;
            }
        }
    }

    /// Waits until this change is among the received, and forgets the rest. By then, the listeners that started
    /// before this one have got everything up to this change.
    pub(crate) fn until(&mut self, change: &str) {
        while !self.received.iter().any(|received| received == change) {
            self.wakes.wait();
            let batch = self.listener.take();
            self.received.extend(batch.changes.iter().map(describe));
        }
        self.received.clear();
    }
}

fn describe(change: &Change) -> String {
    match change {
        Change::Added(server) => format!("+{}", server.id),
        Change::Removed(server, reason) => format!("-{} {}", server.id, reason.as_str()),
        Change::Renewed(server) => format!("={}", server.id),
        Change::Updated { server, previous } => format!("~{} {}", server.id, previous.id),
    }
}

/// An announcer, and the calls of its waker.
pub(crate) struct TestAnnouncer {
    pub(crate) inner: Announcer,
    pub(crate) wakes: Wakes,
}

impl TestAnnouncer {
    /// Announces a broker every 20 ms.
    pub(crate) fn start(id: &str, destinations: &[String]) -> Self {
        let interval = Duration::from_millis(20);
        let announcement = Announcement::new("imq", id, "10.0.0.1", 6379, interval, None).unwrap();
        let destinations = destinations
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let options = AnnouncerOptions {
            announcement,
            destinations,
            interface: None,
            key_file: None,
        };
        let wakes = Wakes::default();
        let inner = Announcer::start(options, wakes.waker()).unwrap();
        Self { inner, wakes }
    }

    /// Waits for a notice with that code.
    pub(crate) fn notice(&self, code: NoticeCode) -> Notice {
        loop {
            self.wakes.wait();
            let mut notices = self.inner.take().into_iter();
            if let Some(notice) = notices.find(|notice| notice.code() == code) {
                return notice;
            }
        }
    }

    pub(crate) fn stop(self) {
        self.inner.stop();
        self.notice(NoticeCode::Stopped);
    }
}

/// Blocks the network thread by a waker that does not return.
pub(crate) struct Stall {
    release: Sender<()>,
    _listener: Listener,
}

impl Stall {
    /// When this returns, the thread is blocked.
    pub(crate) fn begin() -> Self {
        let (release, released) = mpsc::channel::<()>();
        let (entered, enter) = mpsc::channel();
        let released = Mutex::new(released);
        let waker = move || {
            entered.send(()).ok();
            // Later calls pass: the other end is gone then.
            released.lock().unwrap().recv().ok();
        };
        let port = TestPort::reserve();
        let listener = Listener::start(port.options(), Arc::new(waker)).unwrap();
        enter
            .recv_timeout(TIMEOUT)
            .expect("the waker should have been called");
        Self {
            release,
            _listener: listener,
        }
    }

    pub(crate) fn end(self) {
        drop(self.release);
    }
}

/// Counts calls of a waker, and lets a test wait for the next.
pub(crate) struct Wakes {
    count: Arc<AtomicUsize>,
    waker: Waker,
    calls: Receiver<()>,
}

impl Default for Wakes {
    fn default() -> Self {
        let (send, calls) = mpsc::channel();
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        let waker: Waker = Arc::new(move || {
            counter.fetch_add(1, Ordering::SeqCst);
            send.send(()).ok();
        });
        Self {
            count,
            waker,
            calls,
        }
    }
}

impl Wakes {
    pub(crate) fn waker(&self) -> Waker {
        Arc::clone(&self.waker)
    }

    pub(crate) fn wait(&self) {
        self.calls
            .recv_timeout(TIMEOUT)
            .expect("the waker should have been called");
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }
}
