//! A Node.js process with a real transport. This module stands in for `lib/`, and for rpc's service and client.
//!
//! Each process has a reply queue. A service also reads the queues `Work` and `Backlog`, and
//! subscribes to `News`. This file handles startup and shutdown, and `event_loop.rs` handles
//! everything in between. `discovery.rs` tells the process which brokers exist.

mod discovery;
mod event_loop;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::bug::{BUG_TIME, Bug};
use super::history::{Disturbance, Interruption, Job, JobId, Kind};
use super::packet::{self, Packet};
use super::pausable::Pausable;
use super::scenario::{CLIENT, Death, Host, SERVICES};
use super::world::{BACKLOG_QUEUE, CLEARED_QUEUE, World};
use super::{Time, ms, now, seconds};
use crate::system::CLOCK_SKEW;
use crate::{
    CallOptions, Command, Config, LeaseLimits, Outgoing, Publication, QueueOptions, ReceiverKind,
    Request, Settings, Stats, Transport,
};

const WORK_QUEUE: &str = "imq:Work";
const CHANNEL: &str = "imq:News";

/// The ids of the receivers.
const REPLY_READER: u32 = 1;
const WORK_READER: u32 = 2;
const SUBSCRIBER: u32 = 3;
const BACKLOG_READER: u32 = 4;
const SENDER: u32 = 1;

/// How long rpc waits after SIGTERM before exiting.
const SHUTDOWN_TIMEOUT: Duration = seconds(1);
/// As in `lib/native/process-end.js`.
const EXIT_TIMEOUT: Duration = seconds(1);
/// The delay before a crashed process is replaced.
const RESTART_DELAY: Duration = ms(300);

/// Five missed heartbeats, the second in which the first one was due, and the round trips.
pub(super) const TAKEOVER_TIME: Duration = seconds(7);

/// Time for a message to reach another process when a blocked event loop can't start it.
pub(super) const REQUEUE_TIME: Duration = ms(2500);

/// Time for the brokers to notice that a dead process's connections are closed.
const CLOSE_TIME: Duration = ms(100);

/// `destroy()` has to end within this time, whatever the brokers do.
const DESTROY_LIMIT: Duration = seconds(10);

/// How a process ends.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum End {
    /// The process returns its leases itself.
    Orderly,
    /// The process has stopped reading, but another consumer has to return its leases.
    KilledAfterStop,
    Crash,
}

/// The processes of a run.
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
    pub(super) fn send(&self, job: Job) -> JobId {
        self.newest(CLIENT).send_job(job)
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
    /// What the director wants done inside this process.
    tasks: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
    /// When the last of its fixed-duration handlers finishes.
    pub(super) busy_until: Cell<Time>,
    blocked_until: Cell<Time>,
    is_destroyed: Cell<bool>,
    /// Whether the process is exiting. Handlers don't run during the exit hook.
    is_exiting: Cell<bool>,
    last_ticket: Cell<u64>,
    requests: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
    /// The messages whose sender has an error handler, keyed by ticket.
    sent_jobs: RefCell<BTreeMap<u64, JobId>>,
    inner_calls: RefCell<BTreeMap<JobId, oneshot::Sender<()>>>,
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
            is_destroyed: Cell::new(false),
            is_exiting: Cell::new(false),
            last_ticket: Cell::new(0),
            requests: RefCell::default(),
            sent_jobs: RefCell::default(),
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

    /// `None` until the process has started.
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

    pub(super) fn send_job(&self, job: Job) -> JobId {
        let scenario = &self.world.scenario;
        let mut job = Job {
            sender: self.host,
            sender_pid: self.pid,
            timeout: scenario.call_timeout.filter(|_| job.kind == Kind::Call),
            ..job
        };
        let mut history = self.world.history.borrow_mut();
        let id = history.jobs.len();
        history.note(
            Some(id),
            format!(
                "{} sends {id}: {:?}, delay {:?}, {} bytes",
                self.name(),
                job.kind,
                job.delay,
                job.bytes
            ),
        );
        let is_now = |start| (start..start + BUG_TIME).contains(&now());
        let copies = match scenario.bug {
            Some(Bug::DropsInnerCalls) if job.kind == Kind::InnerCall => 0,
            Some(Bug::Drops(start)) if is_now(start) => 0,
            Some(Bug::Rejects(start)) if is_now(start) => {
                job.rejected_at = Some(now());
                0
            }
            Some(Bug::SendsTwice(start)) if is_now(start) => 2,
            _ => 1,
        };
        (0..copies).for_each(|_| self.send_packet(id, &job));
        history.jobs.push(job);
        id
    }

    fn send_packet(&self, id: JobId, job: &Job) {
        let packet_id = packet::new_id();
        let is_call = matches!(job.kind, Kind::Call | Kind::InnerCall);
        let sender = &self.reply_queue["imq:".len()..];
        let packet = Packet::request(&packet_id, id, sender, is_call, job.bytes);
        if job.kind == Kind::Event {
            let event = Publication {
                channel: CHANNEL.into(),
                payload: packet,
                fans_out: false,
                settle_time: seconds(7),
            };
            return drop(self.request(Request::Publish(event)));
        }
        let queue = if job.is_in_backlog {
            BACKLOG_QUEUE
        } else {
            WORK_QUEUE
        };
        self.send(Outgoing {
            is_tracked: true,
            id: Some(packet_id),
            delay: Some(job.delay).filter(|delay| !delay.is_zero()),
            call: is_call.then_some(CallOptions {
                timeout: job.timeout,
            }),
            ..self.outgoing(queue.into(), packet)
        });
        self.sent_jobs
            .borrow_mut()
            .insert(self.last_ticket.get(), id);
    }

    /// Sends a message to [`CLEARED_QUEUE`].
    pub(super) fn send_to_cleared_queue(&self, delay: Option<Duration>, is_call: bool) {
        let id = packet::new_id();
        let packet = Packet::request(&id, 0, &self.reply_queue["imq:".len()..], is_call, 0);
        self.send(Outgoing {
            id: Some(id),
            delay,
            call: is_call.then_some(CallOptions { timeout: None }),
            ..self.outgoing(CLEARED_QUEUE.into(), packet)
        });
    }

    pub(super) async fn clear(&self) {
        self.note("calls clear()");
        self.request(Request::Clear(CLEARED_QUEUE.into()))
            .await
            .ok();
    }

    /// What rpc does at SIGTERM: `destroy()`, and a second later `process.exit(0)`.
    pub(super) async fn terminate(self: &Rc<Self>) {
        self.inside(async |process| {
            process.note("gets SIGTERM");
            process.note_end(End::Orderly, CLOSE_TIME);
            let destroyed = Rc::clone(&process);
            process.spawn(async move { destroyed.destroy().await });
            sleep(SHUTDOWN_TIMEOUT).await;
            process.exit(false).await;
        })
        .await;
    }

    pub(super) async fn destroy_and_kill(self: &Rc<Self>) {
        self.inside(async |process| {
            process.note("is destroyed");
            process.note_end(End::Orderly, CLOSE_TIME);
            process.destroy().await;
            sleep(SHUTDOWN_TIMEOUT).await;
            process.note("gets SIGKILL");
            process.note_end(End::KilledAfterStop, CLOSE_TIME);
            process.program.kill();
        })
        .await;
    }

    pub(super) async fn crash(self: &Rc<Self>, death: Death) {
        self.inside(async move |process| process.die(death).await)
            .await;
    }

    /// Runs a task in this process, until that task or the process ends.
    async fn inside(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let (running, ended) = oneshot::channel::<()>();
        let process = Rc::clone(self);
        let task = async move {
            task(process).await;
            drop(running);
        };
        self.tasks.send(Box::pin(task)).ok();
        ended.await.ok();
    }

    fn open(self: &Rc<Self>) {
        let scenario = &self.world.scenario;
        let mut settings = Settings {
            routing: Config {
                outbox_bytes: scenario.at_least_once.then_some(scenario.outbox_bytes),
                ..Config::default()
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
            };
        }
        match scenario.bug {
            Some(Bug::ResendsAfter(time)) => settings.routing.resend_after = time,
            Some(Bug::IgnoresStalls) => settings.routing.stalled_after = seconds(3600),
            Some(Bug::MissesDeletions) => settings.routing.slow_poll_interval = seconds(3600),
            Some(Bug::NeverSearches) => settings.routing.search_ahead = seconds(3600),
            Some(Bug::MovesLaggingChannels) => settings.routing.slow_after = ms(10),
            _ => {}
        }
        let has_events = Arc::new(Notify::new());
        let waker = Arc::clone(&has_events);
        let transport = Transport::start(settings, Arc::new(move || waker.notify_one())).unwrap();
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
                handler_timeout: scenario.handler_timeout,
                retries_after_timeout: true,
                watches_length: scenario.seed.is_multiple_of(3),
                cleanup_filter: Some("*:client".into()),
                sweep_interval: seconds(5),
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
                has_events.notified().await;
                process.unblocked().await;
                let (events, has_more) = process.transport().take_events();
                events.into_iter().for_each(|event| process.on_event(event));
                if has_more {
                    has_events.notify_one();
                }
            }
        });
    }

    fn outgoing(&self, key: String, packet: String) -> Outgoing {
        Outgoing {
            sender: SENDER,
            ticket: self.next_ticket(),
            answers: None,
            is_tracked: false,
            key,
            packet,
            id: None,
            delay: None,
            call: None,
        }
    }

    fn send(&self, message: Outgoing) {
        self.transport().send(message);
        self.transport().end_turn();
    }

    /// Sends the request immediately. The returned receiver resolves once the transport answers.
    fn request(&self, request: Request) -> oneshot::Receiver<()> {
        let (waiting, answered) = oneshot::channel();
        let id = self.next_ticket();
        self.requests.borrow_mut().insert(id, waiting);
        self.transport().command(Command::Request(id, request));
        answered
    }

    async fn destroy(&self) {
        self.is_destroyed.set(true);
        let destroyed = async {
            join_all(
                [REPLY_READER, WORK_READER, BACKLOG_READER, SUBSCRIBER]
                    .map(|id| self.request(Request::Close(id))),
            )
            .await;
            self.request(Request::CloseSender(SENDER)).await.ok();
        };
        // A blocked event loop can't observe the completion.
        let blocked_time = self.blocked_until.get().saturating_sub(now());
        if timeout(DESTROY_LIMIT + blocked_time, destroyed)
            .await
            .is_err()
        {
            self.world.violate(format!(
                "destroy() of {} has not ended in {DESTROY_LIMIT:?}",
                self.name()
            ));
        }
    }

    /// `process.exit()`, with the exit hook of `lib/native/process-end.js`.
    async fn exit(&self, is_error: bool) {
        self.is_exiting.set(true);
        self.request(Request::Shutdown {
            limit: EXIT_TIMEOUT,
            is_error,
        })
        .await
        .ok();
        self.note("has exited");
        self.program.kill();
    }

    /// The process crashes, and its supervisor starts a new one.
    async fn die(self: &Rc<Self>, death: Death) {
        if !self.is_exiting.replace(true) {
            self.note(&format!("crashes: {death:?}"));
            self.note_end(End::Crash, CLOSE_TIME);
            let processes = Rc::clone(&self.processes);
            let host = self.host;
            self.world.launch(host, async move {
                sleep(RESTART_DELAY).await;
                processes.start(host);
            });
            match death {
                Death::Killed => self.program.kill(),
                Death::ExitWithError => self.exit(true).await,
                Death::ShutdownAfterException => {
                    self.transport().command(Command::UncaughtException);
                    self.destroy().await;
                    self.exit(true).await;
                }
            }
        }
        pending().await
    }

    /// Records that the process is ending. The messages it holds may run again or, without leases,
    /// be lost.
    pub(super) fn note_end(&self, end: End, pops_end_after: Duration) {
        let (from, until, is_crash) = (now(), now() + pops_end_after, end == End::Crash);
        let delay = if end == End::Orderly {
            SHUTDOWN_TIMEOUT
        } else {
            TAKEOVER_TIME
        };
        let mut history = self.world.history.borrow_mut();
        history.interruptions.push(Interruption {
            host: self.host,
            ended_pid: Some(self.pid),
            from,
            until,
            is_crash,
        });
        history.disturbances.push(Disturbance {
            from,
            until,
            noticed_at: until,
            delay_of_started: delay,
            delay_of_confirmed: delay,
            delay_in_flight: delay,
            is_crash,
            may_lose: !self.world.scenario.has_leases,
            ..Disturbance::default()
        });
        let is_other_service = |other: &Rc<Self>| other.is_service() && other.pid != self.pid;
        if is_crash && !self.processes.living().iter().any(is_other_service) {
            // No subscriber is left until the restart.
            history.disturbances.push(Disturbance {
                from,
                until: from + RESTART_DELAY + CLOSE_TIME,
                noticed_at: Time::MAX,
                may_lose_events: true,
                ..Disturbance::default()
            });
        }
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

    fn next_ticket(&self) -> u64 {
        self.last_ticket.update(|ticket| ticket + 1);
        self.last_ticket.get()
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.host, self.pid)
    }

    fn note(&self, text: &str) {
        self.world.note(format!("{} {text}", self.name()));
    }
}
