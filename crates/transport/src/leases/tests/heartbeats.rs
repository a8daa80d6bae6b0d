//! Tests what a consumer's heartbeat says, and when it may declare others dead.

use super::*;

/// Stops one read short of declaring a peer dead.
fn world_with_silent_peer() -> World {
    let mut world = World::new(None);
    world.peer_heartbeat = Some(ConsumerHeartbeat(7));
    world.wait(5);
    world
}

#[test]
fn peers_are_not_declared_dead_while_redis_rejects_heartbeats() {
    for task in ["SendHeartbeat", "ReadHeartbeats"] {
        let mut world = world_with_silent_peer();
        world.rejected_task = Some(task);
        assert_eq!(world.count_during(20, "TakeOver"), 0);
        world.rejected_task = None;
        assert_eq!(world.count_during(4, "TakeOver"), 0);
        assert_eq!(world.count_during(3, "TakeOver"), 1);
    }
}

#[test]
fn peers_get_five_more_seconds_after_an_outage_that_may_have_hit_them_too() {
    let outages: [fn(&mut World); 2] = [World::fail_round, |world| {
        world.table.on_broker_connected(&world.broker, world.now)
    }];
    for outage in outages {
        let mut world = world_with_silent_peer();
        outage(&mut world);
        assert_eq!(world.count_during(5, "TakeOver"), 0);
        assert_eq!(world.count_during(1, "TakeOver"), 1);
    }
}

#[test]
fn crashed_peer_is_taken_over_at_once_unless_we_are_crashing_too() {
    for (is_crashing, takeovers) in [(false, 1), (true, 0)] {
        let mut world = World::new(None);
        world.receive(PACKET);
        world.table.abandon_handlers(is_crashing, world.now);
        world.peer_heartbeat = Some(ConsumerHeartbeat::CRASHED);
        assert_eq!(world.count_during(1, "TakeOver"), takeovers);
    }
}

#[test]
fn consumer_never_takes_over_from_itself() {
    let mut world = world_with_silent_peer();
    world.table.consumer_id = "peer".into();
    assert_eq!(world.count_during(10, "TakeOver"), 0);
}

#[test]
fn heartbeat_reflects_a_stop_a_restart_and_the_last_acknowledgment_right_away() {
    let has_stopped = |world: &mut World| {
        assert!(world.table.needs_another_round(&world.broker));
        world.round();
        world.own_heartbeat.map(ConsumerHeartbeat::has_stopped)
    };
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.wait(1);
    world.table.close_reader(&world.queue);
    assert_eq!(has_stopped(&mut world), Some(true));

    // The running handler needs the heartbeat, even if the next reader doesn't use leases.
    let mut settings = world.table.queues[&world.queue].settings.clone();
    settings.lease_ttl = None;
    world.table.open_reader(&world.queue, settings);
    assert_eq!(has_stopped(&mut world), Some(false));

    world.table.close_reader(&world.queue);
    assert_eq!(world.count_during(10, "SendHeartbeat"), 10);
    world.finish(id);
    world.round();
    assert_eq!(has_stopped(&mut world), None);
    assert!(!world.table.uses_redis());
    assert_eq!(world.count_during(5, "Unlist"), 0);
    assert_eq!(world.table.stats(world.now), []);
}

#[test]
fn crashing_consumer_looks_alive_until_its_last_replies_are_written() {
    let mut world = World::new(None);
    world.receive(PACKET);
    world.table.abandon_handlers(true, world.now);
    world.table.close_reader(&world.queue);
    world.round();
    let heartbeat = world.own_heartbeat.unwrap();
    assert!(!heartbeat.has_stopped() && heartbeat != ConsumerHeartbeat::CRASHED);
    world.table.close(world.now);
    world.round();
    assert_eq!(world.own_heartbeat, Some(ConsumerHeartbeat::CRASHED));
}

#[test]
fn heartbeat_is_removed_even_if_the_first_attempt_fails() {
    let mut world = World::new(None);
    world.round();
    world.table.close_reader(&world.queue);
    world.fail_round();
    world.round();
    assert_eq!(world.own_heartbeat, None);
}

#[test]
fn stopped_queue_sends_no_commands_even_if_it_stays_in_the_stats() {
    let mut world = World::new(None);
    let id = world.receive(PACKET).unwrap();
    world.receive(PACKET);
    world.finish(id);
    world.table.close_reader(&world.queue);
    world.wait(1);
    world.tasks.clear();
    world.wait(5);
    assert_eq!((world.stats().duplicates, world.tasks), (1, vec![]));
    assert!(!world.table.uses_redis());
}

#[test]
fn clean_exit_removes_the_heartbeat_in_the_same_round_as_the_last_lease() {
    let mut world = World::new(None);
    world.receive(PACKET);
    world.round();
    world.table.abandon_handlers(false, world.now);
    world.table.close(world.now);
    assert_eq!(
        (world.outcomes(), world.own_heartbeat),
        (vec![Outcome::Requeue], None)
    );
}

#[test]
fn consumer_with_many_peers_does_not_read_their_heartbeats_every_second() {
    let mut world = World::new(None);
    let peers = (0..30).map(|peer| (peer.to_string(), ConsumerHeartbeat(1)));
    world
        .table
        .check_peers(&world.broker, &world.queue, peers.collect());
    assert_eq!(world.count_during(5, "ReadHeartbeats"), 1);
}

#[test]
fn each_dead_peer_is_taken_over_once_even_while_another_takeover_is_waiting() {
    let mut world = World::new(None);
    for count in [1, 2] {
        let peers = (0..count).map(|peer| (peer.to_string(), ConsumerHeartbeat::CRASHED));
        world
            .table
            .check_peers(&world.broker, &world.queue, peers.collect());
    }
    assert_eq!(world.count_during(2, "TakeOver"), 2);
}

#[test]
fn consumer_with_many_peers_keeps_reading_heartbeats_during_a_takeover() {
    let mut world = World::new(None);
    let peers = (0..30).map(|peer| (peer.to_string(), ConsumerHeartbeat::CRASHED));
    world
        .table
        .check_peers(&world.broker, &world.queue, peers.collect());
    assert_eq!(world.count_during(1, "ReadHeartbeats"), 1);
}
