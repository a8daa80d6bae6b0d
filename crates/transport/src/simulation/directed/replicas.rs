//! Tests when a sender resends what it has written to a Redis that is or was a replica.

use super::*;

const PRIMARY: &str = "run_id:a\r\nrole:master\r\nmaster_replid:x\r\nmaster_replid2:000";
const WITH_REPLICA: &str = "run_id:a\r\nrole:master\r\nmaster_replid:y\r\nmaster_replid2:000";
const PROMOTED_FROM_X: &str = "run_id:a\r\nrole:master\r\nmaster_replid:z\r\nmaster_replid2:x";
const PROMOTED_FROM_Y: &str = "run_id:a\r\nrole:master\r\nmaster_replid:z\r\nmaster_replid2:y";
const UNSYNCED: &str = "run_id:a\r\nrole:slave\r\nmaster_link_status:down\r\nmaster_replid:x";
const SYNCED: &str = "run_id:a\r\nrole:slave\r\nmaster_link_status:up\r\nmaster_replid:x";
const RESYNCED: &str = "run_id:a\r\nrole:slave\r\nmaster_link_status:up\r\nmaster_replid:y";

/// Writes a job to a lone broker, which answers INFO with `info`.
fn fleet_with_job(info: &'static str) -> Fleet {
    let mut fleet = Fleet::undiscovered(1, OUTBOX);
    fleet.brokers[0].answer("INFO", info);
    fleet.report(address(0), Membership::Up);
    fleet.transport.command(Command::DiscoveryFinished);
    fleet.send(job(QUEUE, "a"));
    fleet.settle();
    fleet
}

#[test]
fn backlog_is_resent_once_for_each_demotion_and_each_sync() {
    for (states, resends) in [
        (&[SYNCED, SYNCED][..], 0),
        (&[UNSYNCED, UNSYNCED], 0),
        (&[PRIMARY, WITH_REPLICA], 0),
        (&[SYNCED, UNSYNCED, PROMOTED_FROM_X], 0),
        (&[PRIMARY, PROMOTED_FROM_Y], 1),
        (&[UNSYNCED, PROMOTED_FROM_Y], 1),
        (&[PRIMARY, UNSYNCED], 1),
        (&[PRIMARY, SYNCED], 1),
        (&[PRIMARY, UNSYNCED, SYNCED], 2),
        (&[SYNCED, RESYNCED], 1),
        (&[SYNCED, UNSYNCED, SYNCED], 1),
        (&[SYNCED, PROMOTED_FROM_X, SYNCED], 1),
    ] {
        let mut fleet = fleet_with_job(states[0]);
        for state in &states[1..] {
            fleet.brokers[0].answer("INFO", state);
            fleet.run(5000);
        }
        assert_eq!(fleet.stats().outbox.redelivered, resends, "{states:?}");
    }
}

#[test]
fn sync_is_noticed_across_a_reconnect() {
    let mut fleet = fleet_with_job(SYNCED);
    // By now, the backlog has stalled and is rarely polled.
    fleet.run(5000);
    fleet.brokers[0].answer("INFO", RESYNCED);
    fleet.brokers[0].execute("DEL", QUEUE);
    fleet.brokers[0].reject("LPUSH imq:Other", "READONLY");
    fleet.send(job("imq:Other", "b"));
    fleet.settle();
    fleet.brokers[0].overrides.borrow_mut().pop();
    fleet.run(5000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["a"]);
}

#[test]
fn later_writes_do_not_take_a_sync_for_delivery() {
    // Try each phase of the poll interval.
    for wait in (0..250).step_by(TICK as usize) {
        let mut fleet = fleet_with_job(SYNCED);
        fleet.run(wait);
        fleet.brokers[0].answer("INFO", RESYNCED);
        fleet.brokers[0].execute("DEL", QUEUE);
        for _ in 0..50 {
            fleet.send(job(QUEUE, "b"));
            fleet.run(TICK);
        }
        fleet.run(5000);
        assert!(fleet.brokers[0].list(QUEUE).contains(&"a".into()), "{wait}");
    }
}

#[test]
fn failover_and_return_under_an_idle_sender_repeats_no_later_job() {
    let mut fleet = fleet_with_job(PRIMARY);
    fleet.brokers[0].execute("DEL", QUEUE);
    fleet.run(5000);
    fleet.brokers[0].answer("INFO", PROMOTED_FROM_Y);
    fleet.send(job(QUEUE, "b"));
    fleet.run(5000);
    assert_eq!(fleet.brokers[0].list(QUEUE), ["b"]);
}
