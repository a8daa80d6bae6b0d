//! Picks the brokers for an event's two copies. `tasks/publish.rs` sends them.

use std::time::Duration;

use super::broker_record::RequestKind;
use super::{BrokerId, Router, Time};

/// The maximum size of a broker's unconfirmed spare copies. They don't count toward its window, so
/// they never keep originals or messages from being written.
const MAX_SPARE_BYTES: usize = 8_000_000;

/// Where an event's spare copy goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SpareRoute {
    Through(BrokerId),
    /// Its broker is keeping up with a burst, but has no room right now.
    Wait,
    Nowhere,
}

impl Router {
    pub(crate) fn pick_for_event(
        &mut self,
        channel: &str,
        settle_time: Duration,
        excluded: &[BrokerId],
        now: Time,
    ) -> Option<BrokerId> {
        self.balancer
            .pick_for_event(&self.brokers, channel, settle_time, excluded, now)
    }

    /// Picks the channel's next broker, but skips one that stays slow. That's the fault that two
    /// copies allow for, and spares would only slow it down further.
    pub(crate) fn pick_for_spare(
        &mut self,
        channel: &str,
        settle_time: Duration,
        mut excluded: Vec<BrokerId>,
        now: Time,
    ) -> SpareRoute {
        while let Some(id) = self.pick_for_event(channel, settle_time, &excluded, now)
            && let Some(index) = self.index(id)
        {
            let (broker, health) = (&self.brokers[index], self.health_at(index));
            if broker.spare_bytes < MAX_SPARE_BYTES && broker.slow_for <= self.config.hung_after {
                return SpareRoute::Through(id);
            }
            if broker.slow_for.is_zero() && !health.is_suspect {
                return SpareRoute::Wait;
            }
            excluded.push(id);
        }
        SpareRoute::Nowhere
    }

    /// Like [`begin`](Self::begin), for a spare copy.
    pub(crate) fn begin_spare(&mut self, id: BrokerId, bytes: usize, now: Time) {
        if let Some(index) = self.index(id) {
            self.brokers[index].begin(RequestKind::Spare, bytes, now);
        }
    }
}
