//! The phases of a run: startup, traffic and faults, a settling period, and shutdown.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use futures_util::future::join_all;
use imqueue_redis::keys::{DEAD_LETTER_SUFFIX, is_lease_bookkeeping};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::bug::Bug;
use super::checks::{self, Report};
use super::history::{History, Job, Kind};
use super::process::{Process, Processes};
use super::redis::Server;
use super::scenario::{BROKERS, CLIENT, Fault, Host, Scenario, Work, between};
use super::world::{Program, World};
use super::{faults, ms, now, seconds};
use crate::system::seed_random;

/// A network packet takes one tick to arrive. Shorter ticks slow down the simulation, since every
/// tick runs every host.
const TICK: Duration = ms(10);

/// The time a run gets to settle after the last fault, on top of the time allowed for its handlers.
/// This covers all backoffs.
const SETTLE_TIME: Duration = seconds(300);

/// How long the handler takes for each backlog call.
const BACKLOG_WORK: Duration = seconds(2);

/// The maximum handler duration for a quick call.
const QUICK_WORK: Duration = ms(300);

const LARGE_MESSAGE_BYTES: usize = 200_000;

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
    let other_hosts = scenario
        .process_hosts()
        .into_iter()
        .filter(|host| *host != CLIENT);
    for host in BROKERS.into_iter().chain(other_hosts) {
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
        clock_skews: scenario
            .process_hosts()
            .into_iter()
            .map(|host| (host, Rc::default()))
            .collect(),
        cuts: RefCell::default(),
        undiscovered: RefCell::default(),
        deleted_dead_letters: RefCell::default(),
        launchers,
        history,
        scenario,
    });
    let processes = Processes::new(&world);
    let director = Rc::new(Director {
        world: Rc::clone(&world),
        processes: Rc::clone(&processes),
    });
    sim.client(CLIENT, async move {
        spawn_local(client_software);
        director.world.guard(director.direct()).await;
        Ok(())
    });
    if let Err(error) = sim.run() {
        world.violate(format!("the run does not end: {error}"));
    }
    // Break the reference cycle: each process refers back to this list.
    processes.all.take();
    checks::report(&world, sim.elapsed())
}

/// Long enough for a restart, and for the 30 s after which a sender gives up on a broker.
const SCHEDULED_DELAY: Duration = seconds(45);

/// Drives the scenario. Runs on the client's host, but outside the client process.
struct Director {
    world: Rc<World>,
    processes: Rc<Processes>,
}

impl Director {
    async fn direct(self: &Rc<Self>) {
        for broker in &self.world.brokers {
            if let Some(Bug::Script(text, replacement)) = self.world.scenario.bug {
                broker.change_scripts(text, replacement);
            }
            self.world.launch(broker.host, broker.start());
        }
        sleep(ms(50)).await;
        for host in self.world.scenario.process_hosts() {
            self.processes.start(host);
        }
        spawn_local(checks::watch_memory(Rc::clone(&self.processes)));
        sleep(ms(500)).await;
        if let Some(host) = self.world.scenario.cleared_by {
            self.schedule_and_clear(host).await;
        }
        for work in &self.world.scenario.special_calls {
            // There is no way to identify the caller from an undecodable packet.
            let kind = if *work == Work::Undecodable {
                Kind::Plain
            } else {
                Kind::Call
            };
            self.processes.send(Job::new(kind, *work));
            sleep(TICK).await;
        }
        for _ in 0..self.world.scenario.backlog {
            self.processes.send(Job {
                is_in_backlog: true,
                ..Job::new(Kind::Call, Work::Takes(BACKLOG_WORK))
            });
            sleep(TICK).await;
        }
        for kind in [Kind::Plain, Kind::Call]
            .into_iter()
            .cycle()
            .take(self.world.scenario.scheduled)
        {
            self.processes.send(Job {
                delay: SCHEDULED_DELAY,
                ..Job::new(kind, Work::Takes(ms(1)))
            });
        }

        let stream = self
            .world
            .scenario
            .has_event_stream
            .then(|| spawn_local(Rc::clone(self).stream_events()));
        let pause = Rc::new(Cell::new(ms(150)));
        let traffic = spawn_local(Rc::clone(self).send_traffic(Rc::clone(&pause)));
        sleep(seconds(2)).await;
        if self.world.scenario.faults_overlap {
            self.inject_overlapping_faults().await;
        } else {
            for (fault, rest) in &self.world.scenario.faults {
                faults::inject(&self.processes, *fault).await;
                sleep(*rest).await;
            }
        }
        stream.inspect(JoinHandle::abort);
        // Keep light traffic flowing to show that unfinished messages don't hold up others.
        pause.set(seconds(2));
        let sent_so_far = self.world.history.borrow().jobs.len();
        let limit = self.longest_work() * 3
            + BACKLOG_WORK * self.world.scenario.backlog as u32
            + SETTLE_TIME;
        let is_settled = self
            .world
            .wait_until(limit, || self.are_finished(sent_so_far))
            .await;
        traffic.abort();
        let limit = if is_settled { limit } else { seconds(10) };
        let is_idle = |process: &Rc<Process>| process.busy_until.get() + ms(100) < now();
        let is_quiet =
            || self.processes.living().iter().all(is_idle) && self.leftovers(false).is_empty();
        self.world
            .wait_until(limit, || self.are_finished(usize::MAX) && is_quiet())
            .await;
        // Memory samples can be up to two seconds old.
        sleep(seconds(2)).await;
        self.world
            .wait_until(limit, || self.kept_messages().is_empty())
            .await;
        self.kept_messages()
            .into_iter()
            .for_each(|problem| self.world.violate(problem));

        checks::check_jobs(&self.world, &self.world.dead_letters());
        self.report_leftovers(false);
        join_all(self.processes.living().iter().map(Process::terminate)).await;
        self.report_leftovers(true);
    }

    /// The client fills a queue, and `host` clears it. If any of these messages comes back, it's a leftover.
    async fn schedule_and_clear(&self, host: Host) {
        let client = self.processes.newest(CLIENT);
        for number in 0..12 {
            let delay = (number % 4 != 0).then_some(seconds(20 * number));
            client.send_to_cleared_queue(delay, number % 2 == 1);
            sleep(TICK).await;
        }
        sleep(ms(500)).await;
        self.processes.newest(host).clear().await;
        // The first fault begins two seconds later, which gives the client just enough time for one slow poll.
        sleep(ms(500)).await;
    }

    /// Injects the faults concurrently. A fault only waits for earlier ones that affect the same
    /// host.
    async fn inject_overlapping_faults(&self) {
        let busy_hosts = RefCell::new(BTreeSet::new());
        let inject = async |fault: Fault, start: Duration| {
            sleep(start).await;
            let hosts = BTreeSet::from_iter(fault.hosts());
            while !busy_hosts.borrow().is_disjoint(&hosts) {
                sleep(ms(100)).await;
            }
            busy_hosts.borrow_mut().extend(&hosts);
            faults::inject(&self.processes, fault).await;
            // Give the supervisor time to restart a crashed process.
            sleep(ms(400)).await;
            busy_hosts.borrow_mut().retain(|host| !hosts.contains(host));
        };
        let mut start = Duration::ZERO;
        let injections = self.world.scenario.faults.iter().map(|(fault, pause)| {
            start += *pause;
            inject(*fault, start - *pause)
        });
        join_all(injections).await;
        sleep(seconds(3)).await;
    }

    /// Sends quick messages of every kind, pausing for up to `longest_pause` between them.
    async fn send_traffic(self: Rc<Self>, longest_pause: Rc<Cell<Duration>>) {
        loop {
            let pause = between(
                &mut self.world.random.borrow_mut(),
                Duration::ZERO,
                longest_pause.get(),
            );
            sleep(pause).await;
            let is_burst = self.world.random.borrow_mut().u8(..40) == 0;
            let clients = self.world.scenario.clients();
            let client = self
                .processes
                .newest(clients[self.world.random.borrow_mut().usize(..clients.len())]);
            for _ in 0..if is_burst { 12 } else { 1 } {
                if client.program.is_running() {
                    client.send_job(self.random_job());
                }
            }
        }
    }

    async fn stream_events(self: Rc<Self>) {
        loop {
            sleep(ms(10)).await;
            self.processes
                .send(Job::new(Kind::Event, Work::Takes(ms(1))));
        }
    }

    fn random_job(&self) -> Job {
        let random = &mut *self.world.random.borrow_mut();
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
        let durations = self
            .world
            .scenario
            .special_calls
            .iter()
            .map(|work| match work {
                Work::Takes(time) => *time,
                Work::NeverEnds => self.world.scenario.handler_timeout * 2,
                _ => Duration::ZERO,
            });
        durations.max().unwrap_or_default()
    }

    /// Whether the first `count` messages are done or dead-lettered, to the extent that this is
    /// guaranteed.
    fn are_finished(&self, count: usize) -> bool {
        let history = self.world.history.borrow();
        let dead_letters = self.world.dead_letters();
        history
            .jobs
            .iter()
            .enumerate()
            .take(count)
            .all(|(id, job)| {
                let is_dead_letter = dead_letters.contains(&id);
                job.done_at.is_some()
                    || (is_dead_letter && job.kind == Kind::Plain)
                    || !checks::is_promised(&self.world.scenario, &history, job)
            })
    }

    fn kept_messages(&self) -> Vec<String> {
        let living = self.processes.living();
        living
            .iter()
            .filter_map(|process| checks::kept_messages(&self.processes, process))
            .collect()
    }

    /// Returns the keys that should be gone by now. Replies to an exited service are left to the
    /// `cleanup` option.
    fn leftovers(&self, have_all_ended: bool) -> Vec<String> {
        let processes = self.processes.all.borrow();
        let is_for_service = |key: &str| {
            let ended = processes
                .iter()
                .filter(|process| !process.program.is_alive() && process.is_service());
            ended
                .into_iter()
                .any(|process| key.starts_with(&*process.reply_queue))
        };
        let living = processes
            .iter()
            .filter(|process| process.program.is_alive() && process.is_service())
            .count();
        let mut leftovers = Vec::new();
        for broker in &self.world.brokers {
            let keys = broker.database.borrow().collections();
            for (key, length) in keys {
                let is_expected = if is_lease_bookkeeping(&key) {
                    // An index holds the keys of pending pops, and its consumer is found through
                    // the heartbeats.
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
            self.world.violate(format!(
                "at {:.1?}, Redis still has {}",
                now(),
                leftovers.join(", ")
            ));
        }
    }
}
