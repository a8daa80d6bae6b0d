//! Whether a transport can do its work now, and if not, why.

use std::time::Duration;

use tokio::time::sleep;

use crate::broker::Broker;
use crate::calls::probe;
use crate::context::Context;
use crate::routing::{Presence, State};
use crate::{BrokerState, ConsumerKind};

/// Just below the interval of the router's PINGs, which an idle broker then does not need.
const PROBE_INTERVAL: Duration = Duration::from_millis(900);

/// No probe shows that an ACL allows a write again. So its refusal counts only for this time.
const DENIAL_TIME: Duration = Duration::from_secs(2);

/// Finds out whether a broker would take a write. A service that is not ready may get nothing to write.
pub(crate) async fn keep_probing(context: &Context, broker: &Broker) {
    while broker.connected(context).await {
        if let Ok(reply) = broker.call_one(context, &probe(context)).await {
            // An ACL may allow all that a queue needs, but not the probe.
            let refusal = reply
                .error()
                .filter(|error| !reply.is_forbidden() && !error.starts_with("WRONGTYPE"));
            broker.probe_refusal.replace(refusal.map(Into::into));
            refusal.iter().for_each(|it| broker.note_error(it));
        }
        sleep(PROBE_INTERVAL).await;
    }
}

pub(crate) fn state(context: &Context, broker: &Broker) -> BrokerState {
    let is_denied = broker
        .denied_at
        .get()
        .is_some_and(|at| at.elapsed() < DENIAL_TIME);
    match context.state(broker) {
        State::Connected(_)
            if context.silence(broker) > context.settings.routing.redeliver_after =>
        {
            BrokerState::Hung
        }
        State::Connected(_) if is_denied || broker.probe_refusal.borrow().is_some() => {
            BrokerState::Refusing
        }
        State::Connected(Presence::Up) => BrokerState::Ready,
        State::Connected(_) => BrokerState::Leaving,
        _ => BrokerState::Disconnected,
    }
}

/// `None` if a broker takes writes, and each reader reads from one.
pub(crate) fn obstacle(context: &Context) -> Option<String> {
    let brokers = Vec::from_iter(
        context
            .brokers()
            .into_iter()
            .filter(|it| !it.is_duplicate.get()),
    );
    let can_write = |it: &Broker| {
        matches!(
            state(context, it),
            BrokerState::Ready | BrokerState::Leaving
        )
    };
    let replies = |it: &Broker| {
        !matches!(
            state(context, it),
            BrokerState::Hung | BrokerState::Disconnected
        )
    };
    let mut readers = context
        .consumers()
        .into_iter()
        .filter(|it| matches!(it.kind, ConsumerKind::Reader(_)));

    let problem = if brokers.is_empty() {
        return Some(context.last_failure());
    } else if !context.is_available() || !brokers.iter().any(|it| can_write(it)) {
        "no broker takes writes".to_owned()
    } else {
        format!(
            "{} is not read",
            readers.find(|it| !it.reads_from(replies))?.queue
        )
    };
    let causes = brokers.iter().take(3).map(|it| {
        let cause = match state(context, it) {
            BrokerState::Hung => Some("no reply".to_owned()),
            _ => it.last_error.borrow().clone(),
        };
        format!(
            "{}: {}",
            it.endpoint,
            cause.as_deref().unwrap_or("connecting")
        )
    });
    Some(format!("{problem} ({})", Vec::from_iter(causes).join("; ")))
}
