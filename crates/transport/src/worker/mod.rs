//! One transport on its thread, and what its tasks share.

mod actions;
mod mail;
mod requests;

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
use imqueue_udp_net::{Level, panic_text};
use tokio::select;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::broker::Broker;
use crate::connection::describe;
use crate::consumer::Consumer;
use crate::gate::Gate;
use crate::handle::{Mail, Mailbox};
use crate::lease::Jobs;
use crate::routing::{BrokerId, Message, Router, State, Time};
use crate::running::Running;
use crate::{BrokerStats, Event, Settings, Stats, keeper, readiness, sweep};

/// After a panic, a task starts again after this time.
const RESTART_DELAY: Duration = Duration::from_secs(1);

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
