//! The state shared by all hosts in a run: the brokers, the network and the history.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use imqueue_common::panic_text;
use imqueue_redis::keys::DEAD_LETTER_SUFFIX;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::history::{History, MessageId};
use super::packet::Packet;
use super::redis::Server;
use super::scenario::{Data, Host, Scenario};
use super::{ms, now, seconds};

/// A queue from which each service handles only one message at a time.
pub(super) const BACKLOG_QUEUE: &str = "imq:Backlog";

/// A queue with no consumer. Once `clear()` deletes its messages, they must never come back.
pub(super) const CLEARED_QUEUE: &str = "imq:Cleared";

pub(super) type Program = LocalBoxFuture<'static, ()>;

pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) random: RefCell<Rng>,
    pub(super) brokers: Vec<Rc<Server>>,
    /// Each host's clock skew, in milliseconds.
    pub(super) clock_skews: BTreeMap<Host, Rc<Cell<i64>>>,
    /// The (process host, broker host) pairs whose heartbeats are blocked.
    pub(super) cuts: RefCell<BTreeSet<(Host, Host)>>,
    /// For each broker, the hosts that haven't discovered it.
    pub(super) undiscovered: RefCell<BTreeMap<Host, &'static [Host]>>,
    /// Dead letters that were lost along with a broker's data. Senders keep no copies of dead
    /// letters.
    pub(super) deleted_dead_letters: RefCell<Vec<MessageId>>,
    /// A channel per host for starting programs on it.
    pub(super) launchers: BTreeMap<Host, mpsc::UnboundedSender<Program>>,
}

pub(super) fn dead_letters_on(broker: &Server) -> Vec<MessageId> {
    let packets = broker.lists_ending_with(DEAD_LETTER_SUFFIX);
    packets
        .iter()
        .map(|packet| Packet::decode(packet).message_id())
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

    /// Spawns a program on `host`.
    pub(super) fn launch(self: &Rc<Self>, host: Host, program: impl Future<Output = ()> + 'static) {
        let world = Rc::clone(self);
        self.launchers[host]
            .send(Box::pin(async move { world.guard(program).await }))
            .ok();
    }

    /// Runs a task and records any panic as a violation, since Tokio would otherwise swallow it.
    pub(super) async fn guard(&self, task: impl Future<Output = ()>) {
        if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
            self.violate(format!(
                "the simulation has panicked: {}",
                panic_text(&*panic)
            ));
        }
    }

    /// Returns every message that has become a dead letter, including any that were since lost.
    pub(super) fn dead_letters(&self) -> Vec<MessageId> {
        let stored = self
            .brokers
            .iter()
            .flat_map(|broker| dead_letters_on(broker));
        stored
            .chain(self.deleted_dead_letters.borrow().clone())
            .collect()
    }

    /// Returns the delayed messages and backlog calls on `host`, or on all brokers if it is `None`.
    /// This includes backlog calls that haven't started and aren't in any list, since a service
    /// with no free slot is requeuing them.
    pub(super) fn waiting_messages(&self, host: Option<Host>) -> Vec<MessageId> {
        let listed = self.listed_messages(None);
        let history = self.history.borrow();
        let in_transit = history
            .messages
            .iter()
            .enumerate()
            .filter_map(|(id, message)| {
                (message.is_in_backlog && message.runs.is_empty() && !listed.contains(&id))
                    .then_some(id)
            });
        in_transit.chain(self.listed_messages(host)).collect()
    }

    fn listed_messages(&self, host: Option<Host>) -> Vec<MessageId> {
        let brokers = self
            .brokers
            .iter()
            .filter(|broker| host.is_none_or(|host| host == broker.host));
        let packets = brokers
            .flat_map(|broker| {
                [
                    broker.lists_ending_with(BACKLOG_QUEUE),
                    broker.delayed_packets(),
                ]
            })
            .flatten();
        packets
            .map(|packet| Packet::decode(&packet).message_id())
            .collect()
    }

    /// Polls `condition` until it's true. Returns false if `limit` elapses first.
    pub(super) async fn wait_until(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let waiting = async {
            while !condition() {
                sleep(ms(250)).await;
            }
        };
        timeout(limit, waiting).await.is_ok()
    }

    pub(super) async fn restart_broker(
        self: &Rc<Self>,
        host: Host,
        data: Data,
        downtime: Duration,
    ) {
        self.kill_broker(host, data, async {}).await;
        sleep(downtime).await;
        self.launch(host, self.broker(host).start());
    }

    /// Kills a broker and prepares the data for its next start. `before_kill` runs just before it
    /// dies.
    pub(super) async fn kill_broker(
        &self,
        host: Host,
        data: Data,
        before_kill: impl Future<Output = ()>,
    ) {
        let broker = self.broker(host);
        let earlier = broker.database.borrow().clone();
        let start = now();
        if data == Data::AllButLastSecond {
            sleep(seconds(1)).await;
        }
        before_kill.await;
        broker.program().kill();
        if data != Data::All {
            self.deleted_dead_letters
                .borrow_mut()
                .extend(dead_letters_on(broker));
        }
        match data {
            Data::All => {}
            Data::AllButLastSecond => {
                self.history
                    .borrow_mut()
                    .lost_write_periods
                    .push(start..=now());
                broker.database.replace(earlier);
            }
            Data::Nothing => drop(broker.database.take()),
        }
    }
}
