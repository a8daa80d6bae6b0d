//! What the tasks of a transport share.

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
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::broker::Broker;
use crate::connection::describe;
use crate::consumer::Consumer;
use crate::gate::Gate;
use crate::mailbox::Mailbox;
use crate::routing::{Action, BrokerId, Message, Router, State, Time};
use crate::running::Running;
use crate::{Event, Settings};

/// After a panic, a task starts again after this time.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Does what the router has decided, which can start tasks.
type Execute = fn(&Rc<Context>, Action);

/// The state of one transport. No borrow lasts across an `await`.
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) mailbox: Arc<Mailbox>,
    this: Weak<Self>,
    execute: Execute,
    pub(crate) started_at: Instant,
    pub(crate) router: RefCell<Router>,
    pub(crate) brokers: RefCell<BTreeMap<BrokerId, Rc<Broker>>>,
    pub(crate) consumers: RefCell<HashMap<u32, Rc<Consumer>>>,
    /// By queue. They outlive a reader for as long as its handlers run.
    pub(crate) gates: RefCell<HashMap<String, Weak<Gate>>>,
    next_message_id: Cell<u64>,
    /// The batches that the user has not answered.
    pub(crate) batches: RefCell<HashMap<u64, oneshot::Sender<(usize, bool)>>>,
    pub(crate) running: Running,
    pub(crate) last_failure: RefCell<Option<String>>,
    pub(crate) watchers: RefCell<Vec<mpsc::Sender<()>>>,
    pub(crate) ended: CancellationToken,
}

impl Context {
    pub(crate) fn new(settings: Settings, mailbox: Arc<Mailbox>, execute: Execute) -> Rc<Self> {
        let first_turn = Uuid::new_v4().as_fields().0 as usize;
        Rc::new_cyclic(|this| Self {
            router: RefCell::new(Router::new(settings.routing, first_turn)),
            settings,
            mailbox,
            execute,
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
        let context = Rc::clone(self);
        spawn_local(async move {
            while context.catch_panic(task(&context)).await.is_none() {
                sleep(RESTART_DELAY).await;
            }
        });
    }

    /// Starts a task that ends when the Redis of this broker is lost.
    pub(crate) fn spawn_for(
        self: &Rc<Self>,
        broker: &Rc<Broker>,
        task: impl AsyncFn(&Rc<Self>, &Broker) + 'static,
    ) {
        let (life, broker) = (broker.life.borrow().clone(), Rc::clone(broker));
        self.spawn(async move |context| {
            select! {
                biased;
                () = life.cancelled() => {}
                () = task(context, &broker) => {}
            }
        });
    }

    /// Starts a task that cannot start again.
    pub(crate) fn spawn_once(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let context = Rc::clone(self);
        spawn_local(async move { context.catch_panic(task).await });
    }

    pub(crate) async fn catch_panic<T>(&self, task: impl Future<Output = T>) -> Option<T> {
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
        if let Some(context) = self.this.upgrade() {
            actions
                .into_iter()
                .for_each(|action| (self.execute)(&context, action));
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

    /// The user has dispatched so many messages of a batch.
    pub(crate) fn answer(&self, batch: u64, count: usize, is_fast: bool) {
        if let Some(reader) = self.batches.borrow_mut().remove(&batch) {
            reader.send((count, is_fast)).ok();
        }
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

    pub(crate) fn log(&self, level: Level, code: &'static str, message: String) {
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

    pub(crate) fn is_available(&self) -> bool {
        self.router
            .borrow()
            .has_usable_broker(self.started_at.elapsed())
    }

    pub(crate) fn update_availability(&self) {
        self.mailbox
            .is_available
            .store(self.is_available(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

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
        let context = Context::new(settings, Arc::new(Mailbox::new(Arc::new(|| {}))), |_, _| {});
        let mut runs = 0;
        let test = async {
            context.spawn(async move |context| {
                runs += 1;
                let _borrowed = context.router.borrow_mut();
                assert!(runs > 2, "run {runs}");
                context.ended.cancel();
            });
            context.ended.cancelled().await;
        };
        LocalSet::new().run_until(test).await;

        let events = format!("{:?}", context.mailbox.take_events());
        assert!(
            events.contains("goes on: run 1") && events.contains("goes on: run 2"),
            "{events}"
        );
    }
}
