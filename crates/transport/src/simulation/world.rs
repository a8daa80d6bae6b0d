//! The hosts of a run, and its course: start, traffic and faults, a time to settle, and the end.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use imqueue_redis::keys::{DEAD_LETTER_SUFFIX, is_lease_bookkeeping};
use imqueue_udp_net::panic_text;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::checks::{self, QUICK_WORK, Report};
use super::history::{History, Job, JobId, Kind};
use super::process::{Packet, Process};
use super::redis::Server;
use super::scenario::{BROKERS, CLIENT, Host, SERVICES, Scenario, Work, between};
use super::{faults, ms, now, seconds};
use crate::system::seed_random;

/// A packet of the network takes one tick. A shorter tick costs time: each one runs each host.
const TICK: Duration = ms(10);

/// After the last fault, a run has this time beyond its longest handler. That is enough for all backoffs.
const SETTLE_TIME: Duration = seconds(300);

/// `destroy()` has to end within this time, whatever the brokers do.
pub(super) const DESTROY_LIMIT: Duration = seconds(10);

const LARGE_MESSAGE_BYTES: usize = 200_000;

type Program = LocalBoxFuture<'static, ()>;

/// What all hosts of a run share.
pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) random: RefCell<Rng>,
    pub(super) brokers: Vec<Rc<Server>>,
    /// All that ever ran, oldest first.
    pub(super) processes: RefCell<Vec<Rc<Process>>>,
    /// By host, in ms.
    pub(super) clock_skews: BTreeMap<Host, Rc<Cell<i64>>>,
    /// The hosts of a process and of a broker that cannot reach each other.
    pub(super) cuts: RefCell<BTreeSet<(Host, Host)>>,
    /// Those that a broker has lost with its data. No sender keeps a copy of a dead letter.
    pub(super) deleted_dead_letters: RefCell<Vec<JobId>>,
    /// By host: starts a program there.
    launchers: BTreeMap<Host, mpsc::UnboundedSender<Program>>,
}

pub(super) fn run(scenario: Scenario) -> Report {
    seed_random(scenario.seed);
    let mut sim = turmoil::Builder::new()
        .rng_seed(scenario.seed)
        .epoch(UNIX_EPOCH + seconds(1_790_000_000))
        .tick_duration(TICK)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(Duration::ZERO)
        .tcp_capacity(4096)
        .simulation_duration(seconds(10_000))
        .build();

    let mut launchers = BTreeMap::new();
    let mut launch_loop = |host| {
        let (launcher, mut programs) = mpsc::unbounded_channel::<Program>();
        launchers.insert(host, launcher);
        async move {
            while let Some(program) = programs.recv().await {
                spawn_local(program);
            }
            pending().await
        }
    };
    for host in BROKERS.into_iter().chain(SERVICES) {
        let software = RefCell::new(Some(launch_loop(host)));
        sim.host(host, move || {
            software
                .take()
                .expect("a host never restarts, only its programs do")
        });
    }
    let client_software = launch_loop(CLIENT);

    let history = Rc::new(RefCell::new(History::new()));
    let server = |host| {
        Rc::new(Server::new(
            host,
            scenario.has_core_acl,
            Rc::clone(&history),
        ))
    };
    let world = Rc::new(World {
        brokers: BROKERS.map(server).into(),
        random: RefCell::new(Rng::with_seed(!scenario.seed)),
        processes: RefCell::default(),
        clock_skews: SERVICES
            .into_iter()
            .chain([CLIENT])
            .map(|host| (host, Rc::default()))
            .collect(),
        cuts: RefCell::default(),
        deleted_dead_letters: RefCell::default(),
        launchers,
        history,
        scenario,
    });
    let director = Rc::clone(&world);
    sim.client(CLIENT, async move {
        spawn_local(client_software);
        director.guard(director.direct()).await;
        Ok(())
    });
    if let Err(error) = sim.run() {
        world.violate(format!("the run does not end: {error}"));
    }
    // Each process refers to the world.
    world.processes.take();
    checks::report(&world, sim.elapsed())
}

pub(super) fn dead_letters_on(broker: &Server) -> Vec<JobId> {
    let packets = broker.lists_ending_with(DEAD_LETTER_SUFFIX);
    packets
        .iter()
        .map(|packet| Packet::decode(packet).job)
        .collect()
}

impl World {
    pub(super) fn note(&self, text: String) {
        self.history.borrow_mut().note(None, text);
    }

    pub(super) fn violate(&self, text: String) {
        self.history.borrow_mut().violate(None, text);
    }

    pub(super) fn broker(&self, host: Host) -> &Rc<Server> {
        self.brokers
            .iter()
            .find(|broker| broker.host == host)
            .unwrap()
    }

    /// The newest process of a host.
    pub(super) fn process(&self, host: Host) -> Rc<Process> {
        let processes = self.processes.borrow();
        Rc::clone(
            processes
                .iter()
                .rfind(|process| process.host == host)
                .unwrap(),
        )
    }

    pub(super) fn living_processes(&self) -> Vec<Rc<Process>> {
        let processes = self.processes.borrow();
        processes
            .iter()
            .filter(|process| process.program.is_alive())
            .cloned()
            .collect()
    }

    /// Runs a program on a host.
    pub(super) fn launch(self: &Rc<Self>, host: Host, program: impl Future<Output = ()> + 'static) {
        let world = Rc::clone(self);
        self.launchers[host]
            .send(Box::pin(async move { world.guard(program).await }))
            .ok();
    }

    /// Tokio would hide a panic in a task of the simulation.
    pub(super) async fn guard(&self, task: impl Future<Output = ()>) {
        if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
            self.violate(format!(
                "the simulation has panicked: {}",
                panic_text(&*panic)
            ));
        }
    }

    /// The client sends a message.
    pub(super) fn send(&self, job: Job) -> JobId {
        self.process(CLIENT).send_job(job)
    }

    /// The messages that have become dead letters.
    pub(super) fn dead_letters(&self) -> Vec<JobId> {
        let stored = self
            .brokers
            .iter()
            .flat_map(|broker| dead_letters_on(broker));
        stored
            .chain(self.deleted_dead_letters.borrow().clone())
            .collect()
    }

    /// Returns whether the condition has become true within the limit.
    pub(super) async fn wait_until(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let waiting = async {
            while !condition() {
                sleep(ms(250)).await;
            }
        };
        timeout(limit, waiting).await.is_ok()
    }

    async fn direct(self: &Rc<Self>) {
        for broker in &self.brokers {
            self.launch(broker.host, broker.start());
        }
        sleep(ms(50)).await;
        for host in SERVICES.into_iter().chain([CLIENT]) {
            Process::start(self, host);
        }
        sleep(ms(500)).await;
        for work in &self.scenario.special_calls {
            self.send(Job::new(Kind::Call, *work));
            sleep(TICK).await;
        }

        let pause = Rc::new(Cell::new(ms(150)));
        let traffic = spawn_local(Rc::clone(self).send_traffic(Rc::clone(&pause)));
        sleep(seconds(2)).await;
        for (fault, rest) in &self.scenario.faults {
            faults::inject(self, *fault).await;
            sleep(*rest).await;
        }
        // A little traffic goes on while messages are unfinished, to show that they hold up no other message.
        pause.set(seconds(2));
        let sent_so_far = self.history.borrow().jobs.len();
        let limit = self.longest_work() * 3 + SETTLE_TIME;
        let is_settled = self
            .wait_until(limit, || self.are_finished(sent_so_far))
            .await;
        traffic.abort();
        let limit = if is_settled { limit } else { seconds(10) };
        let is_idle = |process: &Rc<Process>| process.busy_until.get() + ms(100) < now();
        let is_quiet =
            || self.living_processes().iter().all(is_idle) && self.leftovers(false).is_empty();
        self.wait_until(limit, || self.are_finished(usize::MAX) && is_quiet())
            .await;

        checks::check_jobs(self, &self.dead_letters());
        self.report_leftovers(false);
        join_all(self.living_processes().iter().map(Process::terminate)).await;
        self.report_leftovers(true);
    }

    /// Sends quick messages of each kind. `longest_pause` lies between two of them.
    async fn send_traffic(self: Rc<Self>, longest_pause: Rc<Cell<Duration>>) {
        loop {
            let pause = between(
                &mut self.random.borrow_mut(),
                Duration::ZERO,
                longest_pause.get(),
            );
            sleep(pause).await;
            let is_burst = self.random.borrow_mut().u8(..40) == 0;
            for _ in 0..if is_burst { 12 } else { 1 } {
                if self.process(CLIENT).program.is_running() {
                    self.send(self.random_job());
                }
            }
        }
    }

    fn random_job(&self) -> Job {
        let random = &mut *self.random.borrow_mut();
        let longest = if random.bool() { ms(5) } else { QUICK_WORK };
        let work = Work::Takes(between(random, ms(1), longest));
        let mut job = match random.u8(..20) {
            0 => return Job::new(Kind::Event, work),
            1 => Job::new(Kind::Call, Work::CallsOwnService),
            2..6 => Job::new(Kind::Plain, work),
            _ => Job::new(Kind::Call, work),
        };
        match random.u8(..100) {
            0 => job.bytes = LARGE_MESSAGE_BYTES,
            1..10 => job.delay = between(random, ms(1), seconds(3)),
            _ => {}
        }
        job
    }

    fn longest_work(&self) -> Duration {
        let durations = self.scenario.special_calls.iter().map(|work| match work {
            Work::Takes(time) => *time,
            Work::NeverEnds => self.scenario.handler_timeout * 2,
            _ => Duration::ZERO,
        });
        durations.max().unwrap_or_default()
    }

    /// Whether the first `count` messages are done or dead letters, as far as that is promised.
    fn are_finished(&self, count: usize) -> bool {
        let history = self.history.borrow();
        let dead_letters = self.dead_letters();
        history
            .jobs
            .iter()
            .enumerate()
            .take(count)
            .all(|(id, job)| {
                job.done_at.is_some()
                    || dead_letters.contains(&id)
                    || !checks::is_promised(&self.scenario, &history, job)
            })
    }

    /// The keys that should be gone. The replies for a process that has ended are left to the option `cleanup`.
    fn leftovers(&self, have_all_ended: bool) -> Vec<String> {
        let processes = self.processes.borrow();
        let is_for_service = |key: &str| {
            let ended = processes
                .iter()
                .filter(|process| !process.program.is_alive() && process.host != CLIENT);
            ended
                .into_iter()
                .any(|process| key.starts_with(&*process.reply_queue))
        };
        let living = processes
            .iter()
            .filter(|process| process.program.is_alive() && process.host != CLIENT)
            .count();
        let mut leftovers = Vec::new();
        for broker in &self.brokers {
            let keys = broker.database.borrow().collections();
            for (key, length) in keys {
                let is_expected = if is_lease_bookkeeping(&key) {
                    // An index has the keys of pending pops. Its consumer is found by the heartbeats.
                    !have_all_ended && (key.contains(":lease-index:") || length <= living)
                } else {
                    key.ends_with(DEAD_LETTER_SUFFIX) || is_for_service(&key)
                };
                if !is_expected {
                    leftovers.push(format!("{key} ({length}) on {}", broker.host));
                }
            }
        }
        leftovers
    }

    fn report_leftovers(&self, have_all_ended: bool) {
        let leftovers = self.leftovers(have_all_ended);
        if !leftovers.is_empty() {
            self.violate(format!(
                "at {:.1?}, Redis still has {}",
                now(),
                leftovers.join(", ")
            ));
        }
    }
}
