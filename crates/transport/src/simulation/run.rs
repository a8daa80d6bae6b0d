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
use super::history::{History, Kind, Message};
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
        world.violate(format!("the run didn't finish: {error}"));
    }
    // Break the reference cycle: each process refers back to this list.
    processes.all.take();
    checks::report(&world, sim.elapsed())
}

/// Outlasts a restart, plus the 30 s that senders wait for a broker to return.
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
            // An undecodable packet doesn't identify its caller, and only jobs are retried.
            let kind = if matches!(work, Work::Undecodable | Work::Fails(_)) {
                Kind::Job
            } else {
                Kind::Call
            };
            self.processes.send(Message::new(kind, *work));
            sleep(TICK).await;
        }
        for _ in 0..self.world.scenario.backlog {
            self.processes.send(Message {
                is_in_backlog: true,
                ..Message::new(Kind::Call, Work::Takes(BACKLOG_WORK))
            });
            sleep(TICK).await;
        }
        for kind in [Kind::Job, Kind::Call]
            .into_iter()
            .cycle()
            .take(self.world.scenario.scheduled)
        {
            self.processes.send(Message {
                delay: SCHEDULED_DELAY,
                ..Message::new(kind, Work::Takes(ms(1)))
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
        let sent_so_far = self.world.history.borrow().messages.len();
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
            .wait_until(limit, || self.leaked_messages().is_empty())
            .await;
        self.leaked_messages()
            .into_iter()
            .for_each(|problem| self.world.violate(problem));

        checks::check_messages(&self.world, &self.world.dead_letters());
        self.report_leftovers(false);
        join_all(self.processes.living().iter().map(Process::terminate)).await;
        self.report_leftovers(true);
    }

    /// Fills a queue from the client, then clears it from `host`. Any message that comes back is
    /// reported as a leftover.
    async fn schedule_and_clear(&self, host: Host) {
        let client = self.processes.newest(CLIENT);
        for number in 0..12 {
            let delay = (number % 4 != 0).then_some(seconds(20 * number));
            client.send_to_cleared_queue(delay, number % 2 == 1);
            sleep(TICK).await;
        }
        sleep(ms(500)).await;
        self.processes.newest(host).clear().await;
        // Together with the two seconds before the first fault, this allows for one slow poll.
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
                    client.send_message(self.random_message());
                }
            }
        }
    }

    async fn stream_events(self: Rc<Self>) {
        loop {
            sleep(ms(10)).await;
            self.processes
                .send(Message::new(Kind::Event, Work::Takes(ms(1))));
        }
    }

    fn random_message(&self) -> Message {
        let random = &mut *self.world.random.borrow_mut();
        let longest = if random.bool() { ms(5) } else { QUICK_WORK };
        let work = Work::Takes(between(random, ms(1), longest));
        let mut message = match random.u8(..20) {
            0 => return Message::new(Kind::Event, work),
            1 => Message::new(Kind::Call, Work::CallsOwnService),
            2 if self.world.scenario.has_failing_jobs => {
                // Later retries are rare, since their backoffs make a run much longer.
                let failures = match random.u8(..20) {
                    0 => checks::MAX_FAILURES,
                    1..8 => 2,
                    _ => 1,
                };
                Message::new(Kind::Job, Work::Fails(failures))
            }
            2..6 => Message::new(Kind::Job, work),
            _ => Message::new(Kind::Call, work),
        };
        match random.u8(..100) {
            0 => message.bytes = LARGE_MESSAGE_BYTES,
            1..10 => message.delay = between(random, ms(1), seconds(3)),
            _ => {}
        }
        message
    }

    fn longest_work(&self) -> Duration {
        let durations = self
            .world
            .scenario
            .special_calls
            .iter()
            .map(|work| match work {
                Work::Takes(time) => *time,
                Work::Hangs => self.world.scenario.handler_timeout * 2,
                _ => Duration::ZERO,
            });
        durations.max().unwrap_or_default()
    }

    /// Whether the first `count` messages are all done or dead-lettered, ignoring those that aren't
    /// guaranteed to be.
    fn are_finished(&self, count: usize) -> bool {
        let history = self.world.history.borrow();
        let dead_letters = self.world.dead_letters();
        history
            .messages
            .iter()
            .enumerate()
            .take(count)
            .all(|(id, message)| {
                let is_dead_letter = dead_letters.contains(&id);
                message.done_at.is_some()
                    || (is_dead_letter && message.kind == Kind::Job)
                    || !checks::is_guaranteed(&self.world.scenario, &history, message)
            })
    }

    fn leaked_messages(&self) -> Vec<String> {
        let living = self.processes.living();
        living
            .iter()
            .filter_map(|process| checks::leaked_messages(&self.processes, process))
            .collect()
    }

    /// Returns the keys that should be gone by now. Replies to an exited service are left to the
    /// `cleanup` option.
    fn leftovers(&self, have_all_exited: bool) -> Vec<String> {
        let processes = self.processes.all.borrow();
        let is_for_service = |key: &str| {
            let exited = processes
                .iter()
                .filter(|process| !process.program.is_alive() && process.is_service());
            exited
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
                    // While consumers are running, their indexes list their pending pops, and each
                    // of them has a heartbeat entry.
                    !have_all_exited && (key.contains(":lease-index:") || length <= living)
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

    fn report_leftovers(&self, have_all_exited: bool) {
        let leftovers = self.leftovers(have_all_exited);
        if !leftovers.is_empty() {
            self.world.violate(format!(
                "at {:.1?}, Redis still has {}",
                now(),
                leftovers.join(", ")
            ));
        }
    }
}
