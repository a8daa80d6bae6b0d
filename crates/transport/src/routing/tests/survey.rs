//! What it costs to verify replies. No survey ends unless a test says so.

use std::rc::Rc;

use imqueue_redis::Readers;

use super::simulation::{Fate, World};
use super::{Message, OUTBOX};

const REPLY_QUEUE: &str = "imq:Client-0:client";

fn reply(world: &mut World) {
    let message = Message {
        key: REPLY_QUEUE.into(),
        packet: world.fates.len().to_string().into(),
        preferred_broker: Some(0),
        ..Message::default()
    };
    world.fates.push(Fate::default());
    world.route(|router, now| router.send([Rc::new(message)], now));
}

#[test]
fn a_new_client_takes_one_survey_even_if_the_broker_cannot_tell() {
    let readers = Readers::parse(&format!("name={REPLY_QUEUE}:reader:pid:1:host:a"));
    for answers in [vec![(0, readers)], vec![]] {
        let mut world = World::new(2, OUTBOX);
        reply(&mut world);
        world.run(2000);
        assert_eq!(world.router.outbox_stats().messages, 1);

        world.route(|router, now| router.on_survey(&answers, now));
        world.run_with(5000, reply);
        world.run(1000);
        assert_eq!(world.router.outbox_stats().messages, 0);
        assert_eq!(world.consumed(1), world.fates.len());
    }
}

#[test]
fn replies_that_wait_for_a_slow_survey_do_not_overflow_the_outbox() {
    let mut world = World::new(2, Some(200_000));
    let mut peak = 0;
    world.run_with(10_000, |world| {
        reply(world);
        peak = peak.max(world.router.outbox_stats().bytes);
    });
    assert!(peak >= 100_000, "{peak}");
    assert_eq!(world.router.outbox_stats().evicted, 0);
}
