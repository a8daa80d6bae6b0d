//! Counts the events that have a copy without an outcome, so that a flush can wait for them.

use std::collections::BTreeMap;

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// One tracker per sender, which is replaced whenever somebody starts to wait for it.
#[derive(Default)]
pub(crate) struct UnconfirmedEvents {
    current: BTreeMap<u32, TaskTracker>,
    replaced: Vec<(u32, TaskTracker)>,
}

/// The events that were unconfirmed at some moment.
pub(crate) struct EarlierEvents(Vec<TaskTracker>);

impl UnconfirmedEvents {
    /// Counts an event until the token is dropped, even if that's by a panic.
    pub(crate) fn track(&mut self, sender: u32) -> TaskTrackerToken {
        self.current.entry(sender).or_default().token()
    }

    /// Returns the matching senders' events. It leaves out any that they publish from now on, so
    /// that those can't prolong a wait.
    pub(crate) fn so_far(&mut self, matches: impl Fn(u32) -> bool) -> EarlierEvents {
        let matching = self.current.extract_if(.., |sender, _| matches(*sender));
        self.replaced.extend(matching);
        self.replaced.retain(|(_, tracker)| !tracker.is_empty());
        let matching = self.replaced.iter().filter(|(sender, _)| matches(*sender));
        EarlierEvents(matching.map(|(_, tracker)| tracker.clone()).collect())
    }
}

impl EarlierEvents {
    /// Returns how many are still unconfirmed.
    pub(crate) fn remaining(&self) -> usize {
        self.0.iter().map(TaskTracker::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_only_counts_the_earlier_events_of_its_senders() {
        let mut events = UnconfirmedEvents::default();
        let (first, _other_sender) = (events.track(1), events.track(2));
        let closing = events.so_far(|sender| sender == 1);
        let _later = events.track(1);
        let all = events.so_far(|_| true);
        assert_eq!((closing.remaining(), all.remaining()), (1, 3));
        drop(first);
        assert_eq!((closing.remaining(), all.remaining()), (0, 2));
    }
}
