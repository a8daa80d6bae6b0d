//! Tests publishing and subscribing.

use super::*;

pub(super) fn publish(payload: &str, fans_out: bool) -> Request {
    Request::Publish(Publication {
        sender: 1,
        channel: "imq:News".into(),
        payload: payload.into(),
        fans_out,
        settle_time: ms(0),
    })
}

pub(super) fn subscribe(fleet: &mut Fleet) -> u32 {
    fleet.open(QUEUE, ReceiverKind::Subscriber("imq:News".into()))
}

#[test]
fn event_arrives_once_if_either_broker_rejects_it_or_lacks_the_subscriber() {
    for rejected in ["PUBLISH", "SUBSCRIBE"] {
        for (index, fans_out) in [(0, false), (1, false), (0, true), (1, true)] {
            let mut fleet = Fleet::new(2, None);
            fleet.brokers[index].reject(rejected, FORBIDDEN);
            subscribe(&mut fleet);
            fleet.request(publish("a", fans_out), 200).unwrap();
            fleet.settle();
            assert_eq!(fleet.delivered, ["a"]);
            assert_eq!(fleet.logged(LogCode::NoSubscriber), 0);
            assert_eq!(
                fleet.failed_steps().contains(&"OnSubscribe"),
                rejected == "SUBSCRIBE"
            );
        }
    }
}

#[test]
fn event_without_subscribers_tries_two_brokers_and_warns_unless_it_fans_out() {
    for (fans_out, attempts, warnings) in [(false, 2, 1), (true, 3, 0)] {
        let mut fleet = Fleet::new(3, None);
        assert_eq!(fleet.request(publish("a", fans_out), 200), Ok(0));
        fleet.settle();
        let counts = fleet
            .brokers
            .iter()
            .map(|broker| broker.received("PUBLISH imq:News "));
        assert_eq!(counts.sum::<usize>(), attempts);
        assert_eq!(fleet.logged(LogCode::NoSubscriber), warnings);
    }
}

#[test]
fn failed_event_is_only_safe_to_retry_if_every_broker_rejected_it() {
    for fans_out in [false, true] {
        let mut fleet = Fleet::new(2, None);
        fleet
            .brokers
            .iter()
            .for_each(|broker| broker.reject("PUBLISH", FORBIDDEN));
        assert_eq!(
            fleet.request(publish("a", fans_out), 200),
            Err(Failure::NoBroker)
        );
        fleet.brokers[0].server.drops_replies.set(true);
        assert_eq!(
            fleet.request(publish("b", fans_out), 200),
            Err(Failure::OutcomeUnknown)
        );
    }
}

#[test]
fn event_waits_for_a_broker_for_two_seconds_or_until_discovery_finishes() {
    let mut fleet = Fleet::undiscovered(0, None);
    let early = fleet.begin(publish("a", false));
    fleet.run(3000);
    assert_eq!(fleet.result(early), None);
    fleet.transport.command(Command::DiscoveryFinished);
    let late = fleet.begin(publish("b", false));
    fleet.run(1900);
    assert_eq!(fleet.result(early), Some(Err(Failure::OutcomeUnknown)));
    assert_eq!(fleet.result(late), None);
    fleet.settle();
    assert_eq!(fleet.result(late), Some(Err(Failure::OutcomeUnknown)));
}

#[test]
fn idle_subscription_is_replaced_only_if_it_stops_answering() {
    let mut fleet = Fleet::new(1, None);
    subscribe(&mut fleet);
    fleet.run(9000);
    assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 0);
    assert_eq!(fleet.not_ready_reason(), None);
    fleet.brokers[0].server.mute_connections("subscription");
    fleet.run(8000);
    assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 1);
    fleet.begin(publish("a", false));
    fleet.settle();
    assert_eq!(fleet.delivered, ["a"]);
}

#[test]
fn subscriber_warns_about_a_lost_broker_unless_it_had_left() {
    for (membership, warnings) in [(Membership::Up, 1), (Membership::Down, 0)] {
        let mut fleet = Fleet::new(1, None);
        subscribe(&mut fleet);
        fleet.report(address(0), membership);
        fleet.brokers[0].server.program().kill();
        fleet.run(500);
        assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), warnings);
    }
}

#[test]
fn oversized_event_is_skipped_and_the_rest_arrive_before_unsubscribing_finishes() {
    let mut fleet = Fleet::new(1, None);
    let subscriber = subscribe(&mut fleet);
    for payload in ["a", &"x".repeat(2 * MAX_MESSAGE_BYTES), "b"] {
        fleet.begin(publish(payload, false));
    }
    fleet.run(TICK);
    fleet.request(Request::Close(subscriber), 200).unwrap();
    assert_eq!(fleet.delivered, ["a", "b"]);
    assert_eq!(fleet.logged(LogCode::MessageTooLarge), 1);
    assert_eq!(fleet.logged(LogCode::SubscriptionInterrupted), 0);
}

#[test]
fn shutdown_waits_for_events_and_logs_those_left_unconfirmed() {
    for is_frozen in [false, true] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].server.is_slow.set(true);
        fleet.brokers[0].set_frozen(is_frozen);
        fleet.begin(publish("a", false));
        fleet.shut_down(false);
        assert_eq!(fleet.logged(LogCode::PublishFailed), usize::from(is_frozen));
    }
}
