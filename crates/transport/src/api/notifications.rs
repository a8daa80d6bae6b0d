//! Notifications waiting for the user's event loop.
//!
//! Replies and events can arrive by the thousands, and each one runs user code. The event loop
//! therefore takes them in small batches, round-robin across receivers, so that a burst doesn't hold
//! up calls, jobs or other receivers. It takes events separately, because Redis drops a subscriber
//! that falls behind. `lib/transport/turn-quota.js` limits the number of batches per turn.

use std::collections::VecDeque;
use std::iter;

use bytes::Bytes;

use super::round_robin::RoundRobin;
use crate::Notification;

/// Roughly how many callbacks a batch holds for replies, and again for other notifications. It
/// matches the size of a full write, so the calls triggered by one batch fill the next write.
const CALLBACKS_PER_BATCH: usize = 64;

/// The memory that an event or a reply takes on top of its payload: a handle, and a heap header.
const EVENT_OVERHEAD: usize = size_of::<Bytes>() + 16;

struct Replies {
    notification: Notification,
    /// How many other notifications came first. A reply must never overtake them, because rpc only
    /// expects it once [`Notification::Accepted`] has resolved its `send()`.
    others_before: usize,
}

#[derive(Default)]
pub(crate) struct NotificationQueue {
    events: RoundRobin<Bytes>,
    replies: RoundRobin<Replies>,
    others: VecDeque<Notification>,
    /// The total number of notifications ever added to `others`.
    others_added: usize,
    pub(crate) event_bytes: usize,
    pub(crate) reply_bytes: usize,
}

impl NotificationQueue {
    pub(crate) fn push(&mut self, notification: Notification) {
        let Notification::Replies { receiver, .. } = notification else {
            self.others_added += 1;
            return self.others.push_back(notification);
        };
        self.reply_bytes += reply_bytes(&notification);
        let replies = Replies {
            notification,
            others_before: self.others_added,
        };
        self.replies.push(receiver, replies);
    }

    pub(crate) fn push_event(&mut self, receiver: u32, event: Bytes) {
        self.event_bytes += charged_bytes(&event);
        self.events.push(receiver, event);
    }

    /// Appends one batch to `notifications`, and returns whether there are more.
    pub(crate) fn take_batch(&mut self, notifications: &mut Vec<Notification>) -> bool {
        notifications.extend((!self.events.is_empty()).then_some(Notification::EventsWaiting));
        fill_batch(notifications, || self.others.pop_front());
        fill_batch(notifications, || self.next_replies());
        if self.others.is_empty() {
            self.others.shrink_to(CALLBACKS_PER_BATCH);
        }
        !self.others.is_empty() || !self.replies.is_empty()
    }

    pub(crate) fn take_events(&mut self, limit: usize) -> Vec<(u32, Bytes)> {
        let events = Vec::from_iter(iter::from_fn(|| self.events.pop_if(|_| true)).take(limit));
        for (_, event) in &events {
            self.event_bytes -= charged_bytes(event);
        }
        events
    }

    pub(crate) fn has_deliveries(&self, receiver: u32) -> bool {
        self.events.contains(receiver) || self.replies.contains(receiver)
    }

    fn next_replies(&mut self) -> Option<Notification> {
        let others_taken = self.others_added - self.others.len();
        let is_ready = |replies: &Replies| replies.others_before <= others_taken;
        let (_, Replies { notification, .. }) = self.replies.pop_if(is_ready)?;
        self.reply_bytes -= reply_bytes(&notification);
        Some(notification)
    }
}

fn fill_batch(
    notifications: &mut Vec<Notification>,
    mut next: impl FnMut() -> Option<Notification>,
) {
    let mut callbacks = 0;
    while callbacks < CALLBACKS_PER_BATCH
        && let Some(notification) = next()
    {
        callbacks += match &notification {
            Notification::Replies { packets, .. } => packets.len(),
            Notification::Accepted(seqs) | Notification::Failed { seqs, .. } => seqs.len().max(1),
            _ => 1,
        };
        notifications.push(notification);
    }
}

fn charged_bytes(payload: &Bytes) -> usize {
    EVENT_OVERHEAD + payload.len()
}

fn reply_bytes(notification: &Notification) -> usize {
    match notification {
        Notification::Replies { packets, .. } => packets.iter().map(charged_bytes).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(count: usize) -> Notification {
        Notification::Replies {
            receiver: 2,
            endpoint: "a:1".into(),
            packets: vec![Bytes::new(); count],
        }
    }

    fn batches(notifications: impl IntoIterator<Item = Notification>) -> Vec<Vec<Notification>> {
        let mut queue = NotificationQueue::default();
        notifications
            .into_iter()
            .for_each(|notification| queue.push(notification));
        let mut batches = Vec::new();
        let mut has_more = true;
        while has_more {
            let mut batch = Vec::new();
            has_more = queue.take_batch(&mut batch);
            batches.push(batch);
        }
        assert_eq!(queue.reply_bytes, 0);
        batches
    }

    #[test]
    fn each_reply_counts_toward_the_batch_limit() {
        assert_eq!(
            batches((0..10).map(|_| replies(CALLBACKS_PER_BATCH))).len(),
            10
        );
    }

    #[test]
    fn event_burst_delays_neither_notifications_nor_other_subscribers() {
        let mut queue = NotificationQueue::default();
        (0..1000).for_each(|_| queue.push_event(1, Bytes::new()));
        queue.push_event(3, Bytes::new());
        queue.push(replies(1));
        queue.push(Notification::TimedOut(7));
        let mut batch = Vec::new();

        assert!(!queue.take_batch(&mut batch));
        assert!(matches!(
            batch[..],
            [
                Notification::EventsWaiting,
                Notification::TimedOut(7),
                Notification::Replies { .. }
            ]
        ));
        assert!(matches!(queue.take_events(2)[..], [(1, _), (3, _)]));
        assert_eq!(queue.take_events(usize::MAX).len(), 999);
        assert_eq!(queue.event_bytes, 0);
    }

    #[test]
    fn replies_never_overtake_accepted_notifications() {
        let batches = batches(
            (0..1000)
                .map(|seq| Notification::Accepted(vec![seq]))
                .chain([replies(1)]),
        );

        assert!(matches!(
            batches.iter().flatten().last(),
            Some(Notification::Replies { .. })
        ));
    }
}
