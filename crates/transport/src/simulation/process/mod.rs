//! A simulated Node.js process with a real transport. It stands in for `lib/` and rpc.
//!
//! Every process has a reply queue. A service also reads the `Work` and `Backlog` queues, and
//! subscribes to the `News` channel. This file handles startup, and the submodules do the rest.

mod discovery;
mod event_loop;
mod exit;
mod send;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::sleep;

pub(super) use self::exit::Exit;
use super::bug::Bug;
use super::history::{Message, MessageId};
use super::pausable::Pausable;
use super::scenario::{CLIENT, Host, SERVICES};
use super::world::{BACKLOG_QUEUE, World};
use super::{Time, ms, now, seconds};
use crate::system::CLOCK_SKEW;
use crate::{
    Command, LeaseLimits, QueueOptions, ReceiverKind, Request, RoutingConfig, Settings, Stats,
    Transport,
};

const WORK_QUEUE: &str = "imq:Work";
const CHANNEL: &str = "imq:News";

// Receiver IDs.
const REPLY_READER: u32 = 1;
const WORK_READER: u32 = 2;
const SUBSCRIBER: u32 = 3;
const BACKLOG_READER: u32 = 4;

const SENDER: u32 = 1;

/// With the most jitter, these equal the longest waits after a crash, so one time limit covers both.
const RETRY_DELAYS: [Duration; 4] = [Duration::ZERO, seconds(4), seconds(16), seconds(64)];

/// Time for another consumer to take over a dead one's leases: one heartbeat interval, five missed
/// heartbeats, and the round trips.
pub(super) const TAKEOVER_TIME: Duration = seconds(7);

/// Time for a message to reach another process when a blocked event loop can't start it.
pub(super) const REQUEUE_TIME: Duration = ms(2500);

pub(super) struct Processes {
    pub(super) world: Rc<World>,
    /// Every process started so far, oldest first.
    pub(super) all: RefCell<Vec<Rc<Process>>>,
}

impl Processes {
    pub(super) fn new(world: &Rc<World>) -> Rc<Self> {
        Rc::new(Self {
            world: Rc::clone(world),
            all: RefCell::default(),
        })
    }

    pub(super) fn start(self: &Rc<Self>, host: Host) {
        Process::start(self, host);
    }

    pub(super) fn newest(&self, host: Host) -> Rc<Process> {
        Rc::clone(
            self.all
                .borrow()
                .iter()
                .rfind(|process| process.host == host)
                .unwrap(),
        )
    }

    pub(super) fn living(&self) -> Vec<Rc<Process>> {
        self.all
            .borrow()
            .iter()
            .filter(|process| process.program.is_alive())
            .cloned()
            .collect()
    }

    /// Sends a message from the first client.
    pub(super) fn send(&self, message: Message) -> MessageId {
        self.newest(CLIENT).send_message(message)
    }
}

pub(super) struct Process {
    world: Rc<World>,
    processes: Rc<Processes>,
    pub(super) host: Host,
    pub(super) program: Pausable,
    pub(super) reply_queue: String,
    pub(super) pid: u32,
    /// The latest sample taken by `checks/memory.rs`.
    pub(super) stats: RefCell<Stats>,
    /// Set as soon as the process starts running on its host.
    transport: RefCell<Option<Rc<Transport>>>,
    /// Tasks that the director wants to run inside this process.
    tasks: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
    /// When the last of its fixed-duration handlers finishes.
    pub(super) busy_until: Cell<Time>,
    blocked_until: Cell<Time>,
    /// The unfinished batches, each with the paced read that it's holding up, if any.
    batches: RefCell<BTreeMap<u64, Option<LocalBoxFuture<'static, ()>>>>,
    is_destroyed: Cell<bool>,
    /// Whether the process is exiting. Handlers don't run during the exit hook.
    is_exiting: Cell<bool>,
    last_seq: Cell<u64>,
    requests: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
    /// The calls and jobs sent so far, keyed by sequence number so that outcomes can be matched up.
    sent_messages: RefCell<BTreeMap<u64, MessageId>>,
    inner_calls: RefCell<BTreeMap<MessageId, oneshot::Sender<()>>>,
}

impl Process {
    fn start(processes: &Rc<Processes>, host: Host) {
        let world = &processes.world;
        let pid = processes.all.borrow().len() as u32;
        let (tasks, mut receiver) = mpsc::unbounded_channel();
        let process = Rc::new(Self {
            world: Rc::clone(world),
            processes: Rc::clone(processes),
            host,
            program: Pausable::default(),
            reply_queue: format!("imq:WorkClient-{pid}:client"),
            pid,
            stats: RefCell::default(),
            transport: RefCell::default(),
            tasks,
            busy_until: Cell::default(),
            blocked_until: Cell::default(),
            batches: RefCell::default(),
            is_destroyed: Cell::new(false),
            is_exiting: Cell::new(false),
            last_seq: Cell::new(0),
            requests: RefCell::default(),
            sent_messages: RefCell::default(),
            inner_calls: RefCell::default(),
        });
        processes.all.borrow_mut().push(Rc::clone(&process));
        let main = async move {
            let program = async {
                process.open();
                while let Some(task) = receiver.recv().await {
                    process.spawn(task);
                }
            };
            process.program.run(program).await;
        };
        world.launch(
            host,
            CLOCK_SKEW.scope(Rc::clone(&world.clock_skews[host]), main),
        );
    }

    pub(super) fn transport(&self) -> Rc<Transport> {
        self.transport
            .borrow()
            .clone()
            .expect("the process has started")
    }

    /// Returns `None` if the process hasn't started yet.
    pub(super) fn ask_for_stats(&self) -> Option<sync_mpsc::Receiver<Stats>> {
        self.transport
            .borrow()
            .as_ref()
            .map(|transport| transport.ask_for_stats())
    }

    pub(super) fn is_service(&self) -> bool {
        SERVICES.contains(&self.host)
    }

    pub(super) fn owner(&self) -> String {
        format!("pid:{}:host:{}", self.pid, self.host)
    }

    pub(super) fn is_blocked(&self) -> bool {
        now() < self.blocked_until.get()
    }

    fn open(self: &Rc<Self>) {
        let scenario = &self.world.scenario;
        let mut settings = Settings {
            routing: RoutingConfig {
                outbox_bytes: scenario.at_least_once.then_some(scenario.outbox_bytes),
                ..RoutingConfig::default()
            },
            lease_limits: LeaseLimits::default(),
            owner: self.owner(),
            first_queue: self.reply_queue.clone(),
            max_message_bytes: 32 << 20,
            tls: None,
        };
        if scenario.has_small_limits {
            settings.routing.poll_depth = 3;
            settings.lease_limits = LeaseLimits {
                page_keys: 4,
                step_keys: 3,
                step_bytes: 200,
                round_keys: 8,
                backlog_divisor: 1,
                slots_per_pop: 8,
            };
        }
        match scenario.bug {
            Some(Bug::ResendsAfter(time)) => settings.routing.resend_after = time,
            Some(Bug::IgnoresStalls) => settings.routing.stalled_after = seconds(3600),
            Some(Bug::MissesDeletions) => settings.routing.slow_poll_interval = seconds(3600),
            Some(Bug::NeverSearches) => settings.routing.search_ahead = seconds(3600),
            _ => {}
        }
        let has_notifications = Arc::new(Notify::new());
        let waker = Arc::clone(&has_notifications);
        let transport = Transport::start(settings, Arc::new(move || waker.notify_one())).unwrap();
        if scenario.bug == Some(Bug::LeaksRoom) {
            std::mem::forget(transport.reserve_room());
        }
        self.transport.replace(Some(Rc::new(transport)));
        self.note("starts");

        for broker in &self.world.brokers {
            self.spawn(discovery::follow(Rc::clone(self), Rc::clone(broker)));
        }
        self.spawn(discovery::finish_first_round(Rc::clone(self)));
        let reader = |concurrency| {
            ReceiverKind::Reader(QueueOptions {
                sender: SENDER,
                prefix: "imq".into(),
                lease_ttl: scenario.has_leases.then_some(scenario.lease_ttl),
                concurrency,
                read_batch_size: scenario.read_batch_size(),
                handler_timeout: scenario.handler_timeout,
                retries_after_timeout: true,
                retries_failed_jobs: self.world.scenario.has_failing_jobs,
                retry_delays: RETRY_DELAYS.to_vec(),
                watches_length: scenario.seed.is_multiple_of(3),
                cleanup_filter: Some("*:client".into()),
                sweep_interval: seconds(5),
                lists_clients: true,
                checks_alive_keys: false,
            })
        };
        drop(self.request(Request::Open(
            REPLY_READER,
            self.reply_queue.clone(),
            reader(None),
        )));
        if self.is_service() {
            drop(self.request(Request::Open(
                WORK_READER,
                WORK_QUEUE.into(),
                reader(scenario.concurrency),
            )));
            if scenario.backlog > 0 {
                drop(self.request(Request::Open(
                    BACKLOG_READER,
                    BACKLOG_QUEUE.into(),
                    reader(Some(1)),
                )));
            }
            drop(self.request(Request::Open(
                SUBSCRIBER,
                WORK_QUEUE.into(),
                ReceiverKind::Subscriber(CHANNEL.into()),
            )));
        }
        let process = Rc::clone(self);
        self.spawn(async move {
            loop {
                has_notifications.notified().await;
                process.unblocked().await;
                let (notifications, has_more) = process.transport().take_notifications();
                notifications
                    .into_iter()
                    .for_each(|notification| process.on_notification(notification));
                if has_more {
                    has_notifications.notify_one();
                }
            }
        });
    }

    /// Sends the request immediately. The returned receiver resolves once the transport answers.
    fn request(&self, request: Request) -> oneshot::Receiver<()> {
        let (waiting, answered) = oneshot::channel();
        let id = self.next_seq();
        self.requests.borrow_mut().insert(id, waiting);
        self.transport().command(Command::Request(id, request));
        answered
    }

    async fn unblocked(&self) {
        while self.is_blocked() {
            sleep(self.blocked_until.get() - now()).await;
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let world = Rc::clone(&self.world);
        spawn_local(async move { world.guard(task).await });
    }

    fn next_seq(&self) -> u64 {
        self.last_seq.update(|seq| seq + 1);
        self.last_seq.get()
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.host, self.pid)
    }

    fn note(&self, text: &str) {
        self.world.note(format!("{} {text}", self.name()));
    }
}
