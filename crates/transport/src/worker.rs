//! One transport on its thread: executes the user's commands, and what the router decides.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::panic::AssertUnwindSafe;
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use imqueue_redis::keys::{delayed_key, is_reply_queue, timer_key};
use imqueue_udp_net::{Level, panic_text, unix_millis};
use redis::{Cmd, cmd};
use tokio::select;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::connection::{command, describe};
use crate::consumer::Consumer;
use crate::gate::{self, Gate};
use crate::handle::{Mail, Mailbox};
use crate::lease::{Job, Jobs};
use crate::resp::Reply;
use crate::routing::{Action, BrokerId, Delay, Input, Message, Router, State, Time};
use crate::running::{End, Running};
use crate::writer::{Broker, Purpose, endpoint};
use crate::{
    BrokerAddress, BrokerStats, Command, ConsumerKind, Event, Failure, Outgoing, Presence, Request,
    Settings, Stats, delay, keeper, listed, pubsub, readiness, sweep,
};

/// After a panic, a task starts again after this time.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// How often a flush looks whether it is done.
const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// How long a count of messages waits for a silent broker. A scrape of metrics may be behind it.
const LENGTH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a transport until it is dropped. Its tasks and connections end with it.
pub(crate) async fn run(settings: Settings, mailbox: Arc<Mailbox>) {
    let worker = Worker::new(settings, mailbox);
    let main = async {
        worker.spawn(async |worker| {
            let mut expects_batch = false;
            loop {
                let mail = worker.mailbox.receive(expects_batch).await;
                // A lone call is answered sooner if nothing waits for company.
                match mail
                    .iter()
                    .filter(|it| matches!(it, Mail::Send { .. }))
                    .count()
                {
                    0 => {}
                    count => expects_batch = count > 1,
                }
                worker.take_mail(mail);
            }
        });
        worker.spawn(async |worker| {
            loop {
                sleep(worker.settings.routing.tick_interval).await;
                worker.tick();
            }
        });
        worker.ended.cancelled().await;
    };
    LocalSet::new().run_until(main).await;
    worker.mailbox.close();
}

/// What the tasks of a transport share. No borrow lasts across an `await`.
pub(crate) struct Worker {
    pub(crate) settings: Settings,
    pub(crate) mailbox: Arc<Mailbox>,
    this: Weak<Self>,
    started_at: Instant,
    router: RefCell<Router>,
    brokers: RefCell<BTreeMap<BrokerId, Rc<Broker>>>,
    consumers: RefCell<HashMap<u32, Rc<Consumer>>>,
    /// By queue. They outlive a reader for as long as its handlers run.
    gates: RefCell<HashMap<String, Weak<Gate>>>,
    next_message_id: Cell<u64>,
    /// The batches that the user has not answered.
    batches: RefCell<HashMap<u64, oneshot::Sender<(usize, bool)>>>,
    pub(crate) running: Running,
    last_failure: RefCell<Option<String>>,
    watchers: RefCell<Vec<mpsc::Sender<()>>>,
    ended: CancellationToken,
}

impl Worker {
    fn new(settings: Settings, mailbox: Arc<Mailbox>) -> Rc<Self> {
        let first_turn = Uuid::new_v4().as_fields().0 as usize;
        Rc::new_cyclic(|this| Self {
            router: RefCell::new(Router::new(settings.routing, first_turn)),
            settings,
            mailbox,
            this: Weak::clone(this),
            started_at: Instant::now(),
            brokers: RefCell::default(),
            consumers: RefCell::default(),
            gates: RefCell::default(),
            next_message_id: Cell::new(1),
            batches: RefCell::default(),
            running: Running::default(),
            last_failure: RefCell::default(),
            watchers: RefCell::default(),
            ended: CancellationToken::new(),
        })
    }

    /// Starts a task. After a panic, it is logged and starts again.
    pub(crate) fn spawn(self: &Rc<Self>, mut task: impl AsyncFnMut(&Rc<Self>) + 'static) {
        let worker = Rc::clone(self);
        spawn_local(async move {
            while worker.catch_panic(task(&worker)).await.is_none() {
                sleep(RESTART_DELAY).await;
            }
        });
    }

    /// Starts a task that ends when the Redis of this broker is lost.
    pub(crate) fn spawn_for(
        self: &Rc<Self>,
        broker: &Rc<Broker>,
        task: impl AsyncFn(&Self, &Broker) + 'static,
    ) {
        let (life, broker) = (broker.life.borrow().clone(), Rc::clone(broker));
        self.spawn(async move |worker| {
            select! {
                biased;
                () = life.cancelled() => {}
                () = task(worker, &broker) => {}
            }
        });
    }

    /// Starts a task that cannot start again.
    pub(crate) fn spawn_once(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let worker = Rc::clone(self);
        spawn_local(async move { worker.catch_panic(task).await });
    }

    async fn catch_panic<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        let result = AssertUnwindSafe(task).catch_unwind().await;
        let report = |panic: Box<dyn std::any::Any + Send>| {
            let message = format!(
                "a bug in the transport, which goes on: {}",
                panic_text(&*panic)
            );
            self.log(Level::Error, "panic", message);
        };
        result.map_err(report).ok()
    }

    /// Calls the router, and executes what it decides.
    pub(crate) fn route<T>(&self, call: impl FnOnce(&mut Router, Time) -> T) -> T {
        let mut router = self.router.borrow_mut();
        let result = call(&mut router, self.started_at.elapsed());
        let actions = mem::take(&mut router.actions);
        drop(router);
        if let Some(worker) = self.this.upgrade() {
            actions
                .into_iter()
                .for_each(|action| worker.execute(action));
        }
        result
    }

    pub(crate) fn state(&self, broker: &Broker) -> State {
        self.router.borrow().state(broker.id)
    }

    pub(crate) fn silence(&self, broker: &Broker) -> Duration {
        self.router.borrow().silence(broker.id)
    }

    pub(crate) fn broker(&self, id: BrokerId) -> Option<Rc<Broker>> {
        self.brokers.borrow().get(&id).cloned()
    }

    pub(crate) fn brokers(&self) -> Vec<Rc<Broker>> {
        self.brokers.borrow().values().cloned().collect()
    }

    pub(crate) fn consumers(&self) -> Vec<Rc<Consumer>> {
        self.consumers.borrow().values().cloned().collect()
    }

    /// Returns the first of them.
    pub(crate) fn new_message_ids(&self, count: usize) -> u64 {
        self.next_message_id
            .replace(self.next_message_id.get() + count as u64)
    }

    /// Starts it if the Redis of this broker has none yet.
    pub(crate) fn keeper(&self, broker: &Broker) -> Option<Jobs> {
        let (worker, broker) = (self.this.upgrade()?, self.broker(broker.id)?);
        let mut jobs = broker.keeper.borrow_mut();
        Some(
            jobs.get_or_insert_with(|| keeper::start(&worker, &broker))
                .clone(),
        )
    }

    fn gate(&self, queue: &str, kind: &ConsumerKind) -> Option<Rc<Gate>> {
        let ConsumerKind::Reader(options) = kind else {
            return None;
        };
        if is_reply_queue(queue) || (options.concurrency.is_none() && options.lease_ttl.is_none()) {
            return None;
        }
        let mut gates = self.gates.borrow_mut();
        gates.retain(|_, it| it.strong_count() > 0);
        let gate = gates.get(queue).and_then(Weak::upgrade);
        let gate = gate.unwrap_or_else(|| Rc::new(Gate::new(options.concurrency)));
        gates.insert(queue.to_owned(), Rc::downgrade(&gate));
        Some(gate)
    }

    /// Hands packets to the user. Returns how many were dispatched, and whether that was fast.
    pub(crate) async fn dispatch(
        &self,
        consumer: u32,
        batch: u64,
        broker: &Broker,
        packets: Vec<Bytes>,
    ) -> (usize, bool) {
        let ((sender, answer), count) = (oneshot::channel(), packets.len());
        self.batches.borrow_mut().insert(batch, sender);
        self.emit(Event::Messages {
            consumer,
            batch,
            endpoint: Arc::clone(&broker.endpoint),
            packets,
        });
        // If the user has ended in the middle of a batch, any of its messages may have run.
        answer.await.unwrap_or((count, false))
    }

    /// Sends messages of the transport itself.
    pub(crate) fn send(&self, messages: impl Iterator<Item = Message>) {
        let messages = Vec::from_iter(messages.map(Rc::new));
        let bytes = messages.iter().map(|it| it.packet.len()).sum();
        self.mailbox.unsent_bytes.fetch_add(bytes, Relaxed);
        self.route(|router, now| router.send(messages, now));
    }

    pub(crate) fn emit(&self, event: Event) {
        self.mailbox.emit(event);
    }

    fn log(&self, level: Level, code: &'static str, message: String) {
        self.emit(Event::Log {
            level,
            code,
            subject: Arc::default(),
            message,
        });
    }

    pub(crate) fn log_about(
        &self,
        broker: &Broker,
        level: Level,
        code: &'static str,
        text: String,
    ) {
        let subject = Arc::clone(&broker.endpoint);
        self.emit(Event::Log {
            level,
            code,
            message: format!("{subject}: {text}"),
            subject,
        });
    }

    pub(crate) fn connection_failed(&self, broker: &Broker, error: &io::Error) {
        let problem = format!("cannot connect ({})", describe(error));
        broker.note_error(&problem);
        self.last_failure
            .replace(Some(format!("{}: {problem}", broker.endpoint)));
        self.log_about(broker, Level::Warn, "connectionFailed", problem);
    }

    /// Why no broker can be used.
    pub(crate) fn last_failure(&self) -> String {
        let unknown = if self.brokers.borrow().is_empty() {
            "no broker is known"
        } else {
            "no broker replies"
        };
        self.last_failure
            .borrow()
            .as_deref()
            .unwrap_or(unknown)
            .to_owned()
    }

    fn take_mail(self: &Rc<Self>, mail: Vec<Mail>) {
        let mut messages = Vec::new();
        let flush =
            |messages: &mut Vec<_>| self.route(|router, now| router.send(messages.drain(..), now));
        for mail in mail {
            match mail {
                Mail::Send {
                    message,
                    is_awaited,
                } => messages.push(Rc::new(self.message(message, is_awaited))),
                Mail::Command(Command::Dispatched {
                    batch,
                    count,
                    is_fast,
                }) => self.answer(batch, count, is_fast),
                Mail::Command(Command::Release { message, is_done }) => {
                    self.running
                        .end_handlers(message, if is_done { End::Done } else { End::Abandoned });
                }
                Mail::Command(Command::Source(place, presence)) => self.on_source(place, presence),
                Mail::Command(Command::Request(id, request)) => {
                    flush(&mut messages);
                    self.begin(id, request);
                }
                Mail::Stats(sender) => drop(sender.send(self.stats())),
                Mail::Obstacle(sender) => drop(sender.send(readiness::obstacle(self))),
                Mail::Watch(watcher) => self.watchers.borrow_mut().push(watcher),
                Mail::End(limit) => self.spawn(async move |worker| {
                    timeout(limit, worker.wind_down()).await.ok();
                    worker.ended.cancel();
                }),
            }
        }
        flush(&mut messages);
    }

    fn message(&self, outgoing: Outgoing, is_awaited: bool) -> Message {
        let Outgoing {
            sender,
            ticket,
            answers,
            is_tracked,
            key,
            packet,
            delay,
        } = outgoing;
        let delay = delay.map(|(time, id)| Delay {
            score: unix_millis().saturating_add(time.as_millis() as u64),
            due_at: self.started_at.elapsed() + time,
            timer_key: timer_key(&key, id),
        });
        if !is_reply_queue(&key) {
            gate::note_request();
        }
        answers.iter().for_each(|id| self.running.expect_reply(*id));
        Message {
            key: key.into(),
            packet: packet.into(),
            delay: delay.map(Box::new),
            sender,
            ticket,
            is_tracked: Cell::new(is_tracked || is_awaited),
            answers: Cell::new(answers),
            is_awaited: Cell::new(is_awaited),
            outbox_slot: Cell::new(None),
        }
    }

    fn answer(&self, batch: u64, count: usize, is_fast: bool) {
        if let Some(reader) = self.batches.borrow_mut().remove(&batch) {
            reader.send((count, is_fast)).ok();
        }
    }

    fn on_source(self: &Rc<Self>, place: BrokerAddress, presence: Presence) {
        let endpoint = endpoint(&place);
        let known = self
            .brokers
            .borrow()
            .values()
            .find(|it| *it.endpoint == endpoint)
            .cloned();
        if let Some(broker) = known {
            self.route(|router, now| router.transition(broker.id, Input::Source(presence), now));
            // If its host has rebooted, the writer is half-open. It closes when it is used.
            drop(broker.call(self, &[cmd("PING")]));
            if presence == Presence::Unlisted {
                self.spawn_for(&broker, listed::drop_when_empty);
            }
        } else if presence == Presence::Up {
            let broker = Rc::new(Broker::new(self.route(Router::add_broker), place));
            self.brokers
                .borrow_mut()
                .insert(broker.id, Rc::clone(&broker));
            self.connect(&broker);
        }
    }

    /// Reads a Redis that no source knows, until it is empty.
    pub(crate) fn empty_out(&self, place: BrokerAddress) {
        if let Some(worker) = self.this.upgrade()
            && self
                .brokers()
                .iter()
                .all(|it| *it.endpoint != endpoint(&place))
        {
            worker.on_source(place.clone(), Presence::Up);
            worker.on_source(place, Presence::Unlisted);
        }
    }

    /// Starts the tasks for a new Redis.
    fn connect(self: &Rc<Self>, broker: &Rc<Broker>) {
        broker.life.replace(CancellationToken::new());
        broker.keeper.take();
        for consumer in self.consumers() {
            consumer.attach(self, broker);
        }
        self.spawn_for(broker, async |worker, broker| {
            broker.keep_connected(worker).await
        });
        self.spawn_for(broker, sweep::run);
        self.spawn_for(broker, readiness::keep_probing);
    }

    fn tick(&self) {
        self.route(|router, now| {
            for broker in self
                .brokers
                .borrow()
                .values()
                .filter(|it| it.has_progressed())
            {
                router.on_progress(broker.id, now);
            }
            router.tick(now);
        });
        self.update_availability();
        self.mailbox.remind();
    }

    pub(crate) fn is_available(&self) -> bool {
        self.router
            .borrow()
            .has_usable_broker(self.started_at.elapsed())
    }

    fn update_availability(&self) {
        self.mailbox
            .is_available
            .store(self.is_available(), Relaxed);
    }

    fn execute(self: &Rc<Self>, action: Action) {
        let with = |id, call: &dyn Fn(&Rc<Broker>)| self.broker(id).iter().for_each(call);
        match action {
            Action::Write(id, messages) => {
                self.accept(&messages);
                with(id, &|broker| broker.write(&messages));
            }
            Action::Force(id, replies) => with(id, &|broker| broker.force(&replies)),
            Action::Search(id, messages) => with(id, &|broker| broker.search(&messages)),
            Action::Kept(messages) => self.accept(&messages),
            Action::Stalled { replies, cause, is_full } => {
                if is_full {
                    self.end_replies(&replies, End::Done);
                }
                let line = format!("replies for {} wait, since no broker takes them: {cause}", replies[0].key);
                self.log(Level::Warn, "repliesWait", line);
            }
            Action::Poll(id, poll) => with(id, &|broker| broker.poll(&poll)),
            Action::Ping(id) => with(id, &|broker| broker.request(&[cmd("PING")], Purpose::Ping)),
            Action::Dequeued(bytes) => drop(self.mailbox.unsent_bytes.fetch_sub(bytes, Relaxed)),
            Action::Confirmed(id, messages) => {
                self.mailbox.confirm(tracked_tickets(&messages));
                self.end_replies(&messages, End::Done);
                if let Message { key, delay: Some(delay), .. } = &*messages[0] {
                    with(id, &|broker| delay::schedule(self, broker, key, delay.score));
                }
            }
            Action::Failed { messages, failure, cause, broker } => {
                let at = broker.and_then(|id| self.broker(id)).map(|it| format!(" at {}", it.endpoint));
                self.end_replies(&messages, End::Failed);
                for messages in messages.chunk_by(|a, b| a.key == b.key) {
                    self.emit(Event::Failed {
                        tickets: tracked_tickets(messages).collect(),
                        first_ticket: messages.iter().map(|it| it.ticket).min().unwrap_or_default(),
                        count: messages.len(),
                        failure,
                        target: format!("{}{}", messages[0].key, at.as_deref().unwrap_or_default()),
                        cause: cause.clone().unwrap_or_else(|| self.last_failure()),
                    });
                }
            }
            Action::StateChanged(id, state) => with(id, &|broker| self.on_state_changed(broker, state)),
            Action::CircuitOpened(id, cause) => {
                with(id, &|it| self.emit(Event::Circuit(Arc::clone(&it.endpoint), true, cause.clone())));
            }
            Action::CircuitClosed(id, cause) => {
                with(id, &|it| self.emit(Event::Circuit(Arc::clone(&it.endpoint), false, cause.clone())));
            }
            Action::AllHung(id) => with(id, &|broker| {
                let problem = "it does not reply, and no other broker works".to_owned();
                self.log_about(broker, Level::Warn, "allHung", problem);
            }),
            Action::Forgotten(count) => self.log(
                Level::Warn,
                "outboxFull",
                format!("the outbox is full (option \"maxOutboxBytes\"): {count} messages are not redelivered if their broker crashes"),
            ),
        }
    }

    fn accept(&self, messages: &[Rc<Message>]) {
        let awaited = messages.iter().filter(|it| it.is_awaited.take());
        awaited.for_each(|it| self.emit(Event::Accepted(it.ticket)));
    }

    fn end_replies(&self, messages: &[Rc<Message>], end: End) {
        let answered = messages.iter().filter_map(|it| it.answers.take());
        answered.for_each(|id| self.running.end(id, end));
    }

    fn on_state_changed(self: &Rc<Self>, broker: &Rc<Broker>, state: State) {
        let life = broker.life.borrow().clone();
        match state {
            State::Connected(_) => drop(self.last_failure.take()),
            State::Connecting(_) if life.is_cancelled() => self.connect(broker),
            State::Connecting(_) => {}
            State::Lost | State::Gone => {
                broker.disconnect();
                life.cancel();
                broker.timers.borrow_mut().clear();
                self.emit(Event::Lost(Arc::clone(&broker.endpoint)));
                if state == State::Gone {
                    self.brokers.borrow_mut().remove(&broker.id);
                }
            }
        }
        broker.state_changed.notify_waiters();
        self.update_availability();
    }

    /// The first step of a request runs at once, so that it keeps its place among the messages.
    fn begin(self: &Rc<Self>, id: u64, request: Request) {
        let worker = Rc::clone(self);
        let mut task = Box::pin(async move {
            let result = worker.catch_panic(worker.serve(id, request)).await;
            let bug = || Err((Failure::OutcomeUnknown, "a bug in the transport".to_owned()));
            worker.emit(Event::Done(id, result.unwrap_or_else(bug)));
        });
        if (&mut task).now_or_never().is_none() {
            spawn_local(task);
        }
    }

    async fn serve(
        self: &Rc<Self>,
        ticket: u64,
        request: Request,
    ) -> Result<u64, (Failure, String)> {
        let patience = self.settings.routing.ping_timeout;
        match request {
            Request::Connect => {
                let brokers = self.brokers();
                join_all(
                    brokers
                        .iter()
                        .map(|it| it.unless_silent(self, patience, it.connected(self))),
                )
                .await;
            }
            Request::Open(id, queue, kind) => {
                let gate = self.gate(&queue, &kind);
                let consumer = Rc::new(Consumer::new(id, queue.into(), kind, gate));
                self.consumers.borrow_mut().insert(id, Rc::clone(&consumer));
                self.brokers()
                    .iter()
                    .for_each(|broker| consumer.attach(self, broker));
                timeout(patience, consumer.ready(self)).await.ok();
            }
            Request::Close(id) => {
                let consumer = self.consumers.borrow().get(&id).cloned();
                if let Some(consumer) = consumer {
                    consumer.close(self).await;
                    self.consumers.borrow_mut().remove(&id);
                }
            }
            Request::Flush => self.flush(|router, _| router.is_flushed(ticket)).await,
            Request::CloseSender(sender) => {
                self.flush(|router, now| router.close_sender(sender, ticket, now))
                    .await
            }
            Request::Publish(event) => return pubsub::publish(self, &event).await,
            Request::Length(key) => {
                return Ok(self.sum(command("LLEN", key), LENGTH_TIMEOUT).await);
            }
            Request::Clear(key) => drop(
                self.sum(command("DEL", (&key, delayed_key(&key))), patience)
                    .await,
            ),
            Request::Shutdown(limit) => {
                timeout(limit, self.wind_down()).await.ok();
                self.route(|router, _| router.abort("the transport has ended"));
                self.watchers.borrow_mut().clear();
            }
        }
        Ok(0)
    }

    async fn flush(&self, is_done: impl Fn(&mut Router, Time) -> bool) {
        while !self.route(&is_done) {
            sleep(FLUSH_INTERVAL).await;
        }
    }

    /// Runs a command on all brokers, and adds up the replies. The log names a broker that has none.
    async fn sum(&self, command: Cmd, limit: Duration) -> u64 {
        let ask = async |broker: Rc<Broker>| {
            let call = async {
                broker.connected(self).await;
                broker.call_one(self, &command).await
            };
            let cause = match broker.unless_silent(self, limit, call).await {
                Some(Ok(Reply::Integer(count))) => return count as u64,
                Some(Ok(Reply::Error(error))) => error,
                _ => "no reply".to_owned(),
            };
            let problem = format!("queueLength() or clear() leaves this broker out: {cause}");
            self.log_about(&broker, Level::Warn, "brokerSkipped", problem);
            0
        };
        join_all(
            self.brokers()
                .into_iter()
                .filter(|it| !it.is_duplicate.get())
                .map(ask),
        )
        .await
        .into_iter()
        .sum()
    }

    async fn wind_down(&self) {
        let consumers = self.consumers();
        consumers.iter().for_each(|it| it.closed.cancel());
        for batch in self.mailbox.withdraw_batches() {
            self.answer(batch, 0, false);
        }
        self.batches.borrow_mut().clear();
        join_all(consumers.iter().map(|it| it.close(self))).await;
        self.flush(|router, _| router.is_flushed(u64::MAX)).await;
        self.running.clear();

        let finish = async |broker: Rc<Broker>| {
            let (sender, leases_ended) = oneshot::channel();
            broker
                .keeper
                .borrow()
                .clone()
                .map(|jobs| jobs.send(Job::Finish(sender)));
            let finished = async {
                leases_ended.await.ok();
                // Its reply shows that the events have arrived.
                broker.call_one(self, &cmd("PING")).await
            };
            broker
                .unless_silent(self, self.settings.routing.slow_after, finished)
                .await;
        };
        join_all(self.brokers().into_iter().map(finish)).await;
    }

    fn stats(&self) -> Stats {
        let router = self.router.borrow();
        let brokers = router.stats(self.started_at.elapsed()).filter_map(
            |(id, circuit, pending, counters)| {
                let broker = self.broker(id).filter(|it| !it.is_duplicate.get())?;
                Some(BrokerStats {
                    endpoint: Arc::clone(&broker.endpoint),
                    state: readiness::state(self, &broker),
                    last_error: broker.last_error.borrow().clone(),
                    circuit,
                    pending,
                    counters,
                })
            },
        );
        Stats {
            brokers: brokers.collect(),
            outbox: router.outbox_stats(),
        }
    }
}

/// A sender learns only one outcome of a message.
fn tracked_tickets(messages: &[Rc<Message>]) -> impl Iterator<Item = u64> {
    messages
        .iter()
        .filter(|it| it.is_tracked.take())
        .map(|it| it.ticket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[tokio::test(start_paused = true)]
    async fn a_task_that_panics_is_logged_and_starts_again() {
        let settings = Settings {
            routing: Config::default(),
            owner: String::new(),
            first_queue: String::new(),
            user: None,
            password: None,
            tls: None,
        };
        let worker = Worker::new(settings, Arc::new(Mailbox::new(Arc::new(|| {}))));
        let mut runs = 0;
        let test = async {
            worker.spawn(async move |worker| {
                runs += 1;
                let _borrowed = worker.router.borrow_mut();
                assert!(runs > 2, "run {runs}");
                worker.ended.cancel();
            });
            worker.ended.cancelled().await;
        };
        LocalSet::new().run_until(test).await;

        let events = format!("{:?}", worker.mailbox.take_events());
        assert!(
            events.contains("goes on: run 1") && events.contains("goes on: run 2"),
            "{events}"
        );
    }
}
