//! Tests which confirmations wake the event loop.

use super::sending::{delayed, tracked};
use super::*;

impl Fleet {
    /// A connected fleet that never ticks, since a tick wakes the event loop for any confirmation.
    fn without_ticks(outbox_bytes: Option<usize>) -> Self {
        let routing = RoutingConfig {
            outbox_bytes,
            tick_interval: seconds(1000),
            ..RoutingConfig::default()
        };
        let mut fleet = Self::with(1, routing, MAX_MESSAGE_BYTES);
        fleet.report(address(0), Membership::Up);
        fleet
    }

    /// Sends messages in one turn, and counts the wakeups until they're all confirmed.
    #[track_caller]
    fn wakeups_for(&mut self, messages: impl IntoIterator<Item = Outgoing>) -> usize {
        let before = self.wakeups.load(Relaxed);
        let seqs = Vec::from_iter(messages.into_iter().map(|message| self.send(message)));
        self.settle();
        assert!(self.confirmed.ends_with(&seqs), "{:?}", self.confirmed);
        self.wakeups.load(Relaxed) - before
    }
}

#[test]
fn confirmation_only_wakes_the_event_loop_if_it_is_eager() {
    for outbox_bytes in [None, OUTBOX] {
        let mut fleet = Fleet::without_ticks(outbox_bytes);
        // A lazy job only wakes it when it's written, and an eager one when it's confirmed.
        for tracking in [Tracking::Eager, Tracking::Lazy] {
            for job in [job(QUEUE, "a"), delayed("b", 100_000)] {
                let wakeups = fleet.wakeups_for([Outgoing { tracking, ..job }]);
                assert_eq!(wakeups, 1, "{tracking:?}, {outbox_bytes:?}");
            }
        }
    }
}

#[test]
fn batch_wakes_the_event_loop_once_when_written_and_once_when_confirmed_wherever_its_eager_messages_are()
 {
    let eager = |packet| Outgoing {
        tracking: Tracking::Eager,
        ..job(QUEUE, packet)
    };
    let mut fleet = Fleet::without_ticks(OUTBOX);
    let batch = [tracked("a"), eager("b"), eager("c"), tracked("d")];
    assert_eq!(fleet.wakeups_for(batch), 2);
}

#[test]
fn confirmation_of_an_rpc_call_does_not_wake_the_event_loop() {
    let call = Outgoing {
        call: Some(CallOptions { timeout: None }),
        ..tracked("a")
    };
    assert_eq!(Fleet::without_ticks(None).wakeups_for([call]), 0);
}
