//! Simulates a router's brokers in virtual time. All times are in milliseconds.

use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use super::super::at_least_once::backlog::UNKNOWN_POSITION;
use super::super::*;
use crate::routing::OnFailure;

const STEP: u64 = 5;
const DISCOVERY_TIME: u64 = 1200;

/// What happened to a message.
#[derive(Debug, Default)]
pub(super) struct Fate {
    pub(super) written: u32,
    pub(super) consumed: u32,
    pub(super) errors: Vec<(Failure, String)>,
}

enum Command {
    Ours(Action),
    /// Another sender writes this many messages.
    Foreign(usize),
}

#[derive(Default)]
pub(super) struct Redis {
    /// Pending commands and their send times.
    commands: VecDeque<(u64, Command)>,
    pub(super) delayed: Vec<Rc<Message>>,
    /// The queued messages, oldest first. `None` is a message from another sender.
    pub(super) list: VecDeque<Option<Rc<Message>>>,
    /// If set, every write fails with this error.
    pub(super) rejection: Option<&'static str>,
    pub(super) is_frozen: bool,
    pub(super) forbids_scripts: bool,
    pub(super) latency: u64,
    /// Whether bytes keep flowing while a command is delayed by `latency`.
    pub(super) shows_progress: bool,
    /// How many messages are consumed per step.
    pub(super) pops: usize,
    pub(super) polls: usize,
    /// `None` counts as idle.
    pub(super) drain_state: Option<DrainState>,
}

pub(super) struct World {
    pub(super) router: Router,
    pub(super) allowance: Arc<Allowance>,
    pub(super) brokers: Vec<Redis>,
    pub(super) fates: Vec<Fate>,
    /// Each change's broker, and whether the circuit opened or closed.
    pub(super) circuit_changes: Vec<(BrokerId, bool)>,
    /// The actions that the simulation doesn't execute.
    pub(super) other_actions: Vec<Action>,
    pub(super) now: u64,
    /// The queue that new messages are sent to.
    pub(super) queue: &'static str,
    pub(super) is_fire_and_forget: bool,
    pub(super) preferred_broker: Option<BrokerId>,
    /// The number of padding bytes added to each plain message.
    pub(super) padding: usize,
}

impl World {
    pub(super) fn new(count: usize, outbox_bytes: Option<usize>) -> Self {
        Self::with(count, outbox_bytes, RoutingConfig::default())
    }

    pub(super) fn with(
        count: usize,
        outbox_bytes: Option<usize>,
        mut config: RoutingConfig,
    ) -> Self {
        config.outbox_bytes = outbox_bytes;
        let allowance = Allowance::new(outbox_bytes);
        let mut world = Self {
            router: Router::new(config, 0, Arc::clone(&allowance)),
            allowance,
            brokers: Vec::from_iter((0..count).map(|_| Redis {
                pops: usize::MAX,
                ..Redis::default()
            })),
            fates: Vec::new(),
            circuit_changes: Vec::new(),
            other_actions: Vec::new(),
            now: 0,
            queue: "Work",
            is_fire_and_forget: false,
            preferred_broker: None,
            padding: 0,
        };
        for index in 0..count {
            world.route(|router, now| router.add_broker(index.to_string().into(), now));
            world.identify(index);
            world.transition(index, StateInput::Connected);
        }
        world
    }

    /// Tells the router that a new Redis is running at this broker's address.
    fn identify(&mut self, index: usize) {
        let endpoint = index.to_string().into();
        let redis = self.now * 1000 + index as u64;
        self.route(|router, now| router.identify(index as u64, &endpoint, redis, now));
    }

    pub(super) fn route<T>(&mut self, call: impl FnOnce(&mut Router, Time) -> T) -> T {
        let result = call(&mut self.router, Duration::from_millis(self.now));
        for action in mem::take(&mut self.router.actions) {
            match action {
                Action::Write(id, _)
                | Action::Force(id, _)
                | Action::Poll(id, _)
                | Action::Search(id, _)
                | Action::Move(id, ..)
                | Action::AskDrainState(id)
                | Action::Ping(id) => {
                    self.brokers[id as usize]
                        .commands
                        .push_back((self.now, Command::Ours(action)));
                }
                Action::Failed {
                    messages,
                    failure,
                    cause,
                    ..
                } => {
                    for message in messages {
                        self.fate(&message)
                            .errors
                            .push((failure, cause.clone().unwrap_or_default()));
                    }
                }
                Action::StateChanged(id, ConnectionState::Lost | ConnectionState::Gone) => {
                    self.brokers[id as usize].commands.clear()
                }
                Action::CircuitOpened(id, _) => self.circuit_changes.push((id, true)),
                Action::CircuitClosed(id, _) => self.circuit_changes.push((id, false)),
                _ => self.other_actions.push(action),
            }
        }
        result
    }

    pub(super) fn transition(&mut self, index: usize, input: StateInput) {
        self.route(|router, now| router.transition(index as u64, input, now));
    }

    pub(super) fn send(&mut self) {
        self.send_many(1, None);
    }

    /// Sends `count` messages in a single turn of the event loop.
    pub(super) fn send_many(&mut self, count: usize, delay: Option<i64>) {
        let queue = self.queue;
        let on_failure = match self.is_fire_and_forget {
            true => OnFailure::Wait,
            false => OnFailure::Report,
        };
        let preferred_broker = self.preferred_broker;
        let padding = "\t".repeat(self.padding);
        let score = delay.map(|delay| self.now.saturating_add_signed(delay));
        let messages = (self.fates.len()..).take(count).map(|number| Message {
            key: queue.into(),
            packet: format!("{number}{padding}").into(),
            delay: score.map(delay_until),
            on_failure,
            preferred_broker,
            ..Message::default()
        });
        self.fates.extend((0..count).map(|_| Fate::default()));
        self.route(|router, now| router.send(messages.map(Rc::new), now));
    }

    /// Sends an rpc request.
    pub(super) fn call(&mut self, timeout: Option<u64>) {
        self.call_at(None, timeout);
    }

    /// Like `call`, but the request is due at `due_at`.
    pub(super) fn call_at(&mut self, due_at: Option<u64>, timeout: Option<u64>) {
        let number = self.fates.len();
        let call = Call::new(
            CallId::from_u128(number as u128),
            timeout.map(Duration::from_millis),
        );
        let request = Message {
            key: self.queue.into(),
            packet: number.to_string().into(),
            call: Some(Box::new(call)),
            delay: due_at.map(delay_until),
            ..Message::default()
        };
        self.fates.push(Fate::default());
        self.route(|router, now| {
            request.start_call_timer(now);
            router.send([Rc::new(request)], now);
        });
    }

    pub(super) fn answer(&mut self, number: usize) {
        self.route(|router, _| router.on_answered(CallId::from_u128(number as u128)));
    }

    /// Simulates writes from other senders, which arrive right after our last one.
    pub(super) fn others_send(&mut self, index: usize, count: usize) {
        self.brokers[index]
            .commands
            .push_back((self.now, Command::Foreign(count)));
    }

    pub(super) fn run(&mut self, time: u64) -> Vec<u64> {
        self.run_with(time, |_| {})
    }

    /// Like `run`, but sends 200 messages per second.
    pub(super) fn load(&mut self, time: u64) -> Vec<u64> {
        self.run_with(time, Self::send)
    }

    /// Advances the clock and returns how many messages each broker confirmed in that time.
    pub(super) fn run_with(&mut self, time: u64, mut each_step: impl FnMut(&mut Self)) -> Vec<u64> {
        let written = |world: &Self| {
            Vec::from_iter((0..world.brokers.len()).map(|index| world.counters(index).written))
        };
        let before = written(self);
        for _ in 0..time / STEP {
            each_step(self);
            self.now += STEP;
            for index in 0..self.brokers.len() {
                if !self.brokers[index].is_frozen {
                    self.work(index);
                }
            }
            if self.now == DISCOVERY_TIME {
                self.route(Router::on_discovery_finished);
            }
            if self.now.is_multiple_of(50) {
                self.route(Router::tick);
            }
        }
        written(self)
            .iter()
            .zip(before)
            .map(|(after, before)| after.saturating_sub(before))
            .collect()
    }

    pub(super) fn counters(&self, index: usize) -> BrokerCounters {
        let stats = self
            .router
            .stats(Time::ZERO)
            .find(|row| row.broker == index as u64);
        stats.map(|row| row.counters).unwrap_or_default()
    }

    /// Returns how many messages were consumed exactly `times` times.
    pub(super) fn consumed(&self, times: u32) -> usize {
        self.fates
            .iter()
            .filter(|fate| fate.consumed == times)
            .count()
    }

    pub(super) fn consume(&mut self, index: usize, count: usize) {
        let list = &mut self.brokers[index].list;
        for message in Vec::from_iter(list.drain(..count.min(list.len())).flatten()) {
            self.fate(&message).consumed += 1;
        }
    }

    /// Closes the writer. Redis runs the first `executed` pending commands, and the last `unsent`
    /// are never transmitted.
    pub(super) fn disconnect(&mut self, index: usize, executed: usize, unsent: usize) {
        let mut commands = mem::take(&mut self.brokers[index].commands);
        commands.retain(|(_, command)| matches!(command, Command::Ours(_)));
        let unsent = unsent.min(commands.len().saturating_sub(executed));
        for (_, command) in commands.into_iter().take(executed) {
            self.execute(index, command);
        }
        self.route(|router, now| router.on_closed(index as u64, unsent, "closed", now));
    }

    pub(super) fn reset(&mut self, index: usize, executed: usize, unsent: usize) {
        self.disconnect(index, executed, unsent);
        self.transition(index, StateInput::Connected);
    }

    pub(super) fn restart(&mut self, index: usize) {
        self.transition(index, StateInput::Source(Membership::Up));
        self.disconnect(index, 0, 0);
        self.brokers[index].list.clear();
        self.brokers[index].delayed.clear();
        self.brokers[index].drain_state = None;
        self.transition(index, StateInput::Dead);
        self.transition(index, StateInput::Source(Membership::Up));
        self.identify(index);
        self.transition(index, StateInput::Connected);
    }

    fn fate(&mut self, message: &Message) -> &mut Fate {
        &mut self.fates[str::from_utf8(&message.packet)
            .unwrap()
            .trim_end()
            .parse::<usize>()
            .unwrap()]
    }

    fn work(&mut self, index: usize) {
        while let broker = &mut self.brokers[index]
            && broker
                .commands
                .front()
                .is_some_and(|(at, _)| at + broker.latency <= self.now)
            && let Some((_, command)) = broker.commands.pop_front()
        {
            if let Some(outcome) = self.execute(index, command) {
                self.route(|router, now| router.on_reply(index as u64, outcome, now));
            }
        }
        if self.brokers[index].shows_progress {
            self.route(|router, now| router.on_progress(index as u64, now));
        }
        let broker = &mut self.brokers[index];
        broker
            .delayed
            .sort_by_key(|message| (score(message), message.packet.clone()));
        let due = broker
            .delayed
            .partition_point(|message| score(message) <= self.now);
        broker.list.extend(broker.delayed.drain(..due).map(Some));
        let pops = broker.pops;
        self.consume(index, pops);
    }

    fn execute(&mut self, index: usize, command: Command) -> Option<Outcome> {
        let broker = &mut self.brokers[index];
        let action = match command {
            Command::Ours(action) => action,
            Command::Foreign(count) => {
                broker.list.extend(vec![None; count]);
                return None;
            }
        };
        Some(match (action, broker.rejection) {
            (Action::Write(..), Some(error)) => Outcome::Rejected(error.into()),
            (Action::Force(..), Some(error)) if broker.list.len() >= 64 => {
                Outcome::Rejected(error.into())
            }
            (Action::AskDrainState(_), _) => {
                Outcome::Drain(broker.drain_state.unwrap_or(DrainState::Idle))
            }
            (Action::Move(_, MoveStep::Copy, messages), _) => {
                broker.list.extend(messages.into_iter().map(Some));
                Outcome::Written(broker.list.len() as u64)
            }
            (Action::Move(_, step, messages), _) => {
                let is_moved =
                    |entry: &Rc<Message>| messages.iter().any(|message| Rc::ptr_eq(message, entry));
                let found = broker
                    .list
                    .iter()
                    .flatten()
                    .filter(|entry| is_moved(entry))
                    .count();
                if matches!(step, MoveStep::Remove) {
                    broker
                        .list
                        .retain(|entry| !entry.as_ref().is_some_and(is_moved));
                }
                Outcome::Counted(found)
            }
            (Action::Search(_, messages), _) => {
                let has = |message| {
                    broker
                        .delayed
                        .iter()
                        .any(|other| Rc::ptr_eq(other, message))
                };
                Outcome::Found(messages.iter().map(has).collect())
            }
            (Action::Write(_, messages) | Action::Force(_, messages), _) => {
                match messages[0].delay {
                    Some(_) => broker.delayed.extend(messages.clone()),
                    None => broker.list.extend(messages.iter().cloned().map(Some)),
                }
                let length = broker.list.len() as u64;
                messages
                    .iter()
                    .for_each(|message| self.fate(message).written += 1);
                Outcome::Written(length)
            }
            (Action::Poll(_, poll), _) => {
                broker.polls += 1;
                let list = broker.list.iter().map(Option::as_ref);
                let list =
                    Vec::from_iter(list.filter(|entry| {
                        entry.map_or("Work", |message| &message.key) == &*poll.key
                    }));
                let position = |packet| {
                    let index = list
                        .iter()
                        .rposition(|entry| entry.is_some_and(|message| message.packet == packet));
                    let (back, front) = (poll.depths.0 as usize, poll.depths.1 as usize);
                    match index.filter(|index| *index < front || index + back >= list.len()) {
                        Some(index) => index as i64 + 1,
                        None if list.len() > back + front => UNKNOWN_POSITION,
                        None => 0,
                    }
                };
                Outcome::Polled(PollResult {
                    positions: poll
                        .packets
                        .iter()
                        .filter(|_| !broker.forbids_scripts)
                        .map(position)
                        .collect(),
                    next_due: poll.first_score.map(|first| {
                        broker
                            .delayed
                            .iter()
                            .map(|message| score(message))
                            .filter(|score| *score >= first)
                            .min()
                            .unwrap_or(u64::MAX)
                    }),
                    missing: Vec::from_iter(poll.delayed.iter().map(|packet| {
                        !broker
                            .delayed
                            .iter()
                            .any(|message| message.packet == packet)
                    })),
                    is_draining: broker.drain_state == Some(DrainState::Moving),
                    length: Some(list.len() as u64),
                    ..PollResult::default()
                })
            }
            _ => Outcome::Other,
        })
    }
}

fn delay_until(score: u64) -> Box<Delay> {
    Box::new(Delay {
        score,
        due_at: Duration::from_millis(score),
        timer_key: String::new(),
    })
}

fn score(message: &Message) -> u64 {
    message.delay.as_ref().map_or(0, |delay| delay.score)
}
