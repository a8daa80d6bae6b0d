//! Notifications waiting for the user's event loop.
//!
//! Replies and published events (*deliveries*) can arrive by the thousands, and each one runs user
//! code. The event loop therefore takes them in small batches, round-robin across receivers, so
//! that a burst doesn't hold up calls, jobs or other receivers. `lib/transport/turn-quota.js` limits
//! the number of batches per turn.

use std::collections::{HashMap, VecDeque};

use crate::Notification;

/// Roughly how many callbacks a batch holds for deliveries, and again for other notifications. It
/// matches the size of a full write, so the calls triggered by one batch fill the next write.
const CALLBACKS_PER_BATCH: usize = 64;

struct Delivery {
    notification: Notification,
    /// How many other notifications came first. A delivery must never overtake them, because rpc
    /// only expects a reply once [`Notification::Accepted`] has resolved its `send()`.
    others_before: usize,
}

#[derive(Default)]
pub(crate) struct NotificationQueue {
    /// Keyed by receiver. Empty queues are removed.
    deliveries: HashMap<u32, VecDeque<Delivery>>,
    /// The keys of `deliveries`, in round-robin order.
    rotation: VecDeque<u32>,
    others: VecDeque<Notification>,
    /// The total number of notifications ever added to `others`.
    others_added: usize,
    pub(crate) published_bytes: usize,
    pub(crate) reply_bytes: usize,
}

impl NotificationQueue {
    pub(crate) fn push(&mut self, notification: Notification) {
        let (Notification::Published(receiver, _) | Notification::Replies { receiver, .. }) =
            notification
        else {
            self.others_added += 1;
            return self.others.push_back(notification);
        };
        self.published_bytes += published_bytes(&notification);
        self.reply_bytes += reply_bytes(&notification);
        let queue = self.deliveries.entry(receiver).or_default();
        if queue.is_empty() {
            self.rotation.push_back(receiver);
        }
        queue.push_back(Delivery {
            notification,
            others_before: self.others_added,
        });
    }

    /// Appends one batch to `notifications`.
    pub(crate) fn take_batch(&mut self, notifications: &mut Vec<Notification>) {
        fill_batch(notifications, || self.others.pop_front());
        fill_batch(notifications, || self.next_delivery());
        if self.others.is_empty() {
            self.others.shrink_to(CALLBACKS_PER_BATCH);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.others.is_empty() && self.rotation.is_empty()
    }

    pub(crate) fn has_deliveries(&self, receiver: u32) -> bool {
        self.deliveries.contains_key(&receiver)
    }

    fn next_delivery(&mut self) -> Option<Notification> {
        let receiver = *self.rotation.front()?;
        let queue = self.deliveries.get_mut(&receiver)?;
        if queue.front()?.others_before > self.others_added - self.others.len() {
            return None;
        }
        let notification = queue.pop_front()?.notification;
        self.rotation.pop_front();
        if queue.is_empty() {
            self.deliveries.remove(&receiver);
        } else {
            self.rotation.push_back(receiver);
        }
        self.published_bytes -= published_bytes(&notification);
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

fn published_bytes(notification: &Notification) -> usize {
    match notification {
        Notification::Published(_, payload) => size_of::<Notification>() + payload.len(),
        _ => 0,
    }
}

fn reply_bytes(notification: &Notification) -> usize {
    match notification {
        Notification::Replies { packets, .. } => packets
            .iter()
            .map(|packet| size_of::<Notification>() + packet.len())
            .sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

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
        while !queue.is_empty() {
            let mut batch = Vec::new();
            queue.take_batch(&mut batch);
            batches.push(batch);
        }
        assert_eq!((queue.published_bytes, queue.reply_bytes), (0, 0));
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
    fn event_burst_does_not_delay_other_notifications() {
        let burst = (0..1000).map(|_| Notification::Published(1, Bytes::new()));
        let batches = batches(burst.chain([replies(1), Notification::TimedOut(7)]));

        assert!(matches!(
            batches[0][..3],
            [
                Notification::TimedOut(7),
                Notification::Published(..),
                Notification::Replies { .. }
            ]
        ));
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
