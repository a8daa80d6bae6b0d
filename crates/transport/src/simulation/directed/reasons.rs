//! Tests the reasons for dead letters, and the sweep that deletes them.

use bytes::Bytes;
use imqueue_common::LEAVING_KEY;
use serde_json::{Value, json};

use super::reading::DEAD_LETTERS;
use super::*;

const REASONS: &str = "imq:Work:dead-letters:reasons";

fn hash(packet: &str) -> String {
    sha1_smol::Sha1::from(packet).digest().to_string()
}

fn reason(fleet: &Fleet, packet: &str) -> Option<Value> {
    let request = ["HSCAN", REASONS].map(Bytes::from);
    let reply = fleet.brokers[0]
        .server
        .database
        .borrow_mut()
        .execute(&request);
    let mut pairs = reply.items()[1].items().chunks(2);
    let pair = pairs.find(|pair| pair[0].as_str() == Some(&hash(packet)))?;
    pair[1].as_str()?.parse().ok()
}

/// Starts a reader whose only job becomes a dead letter if it fails in any way.
fn on_last_attempt(key: &str) -> Fleet {
    let mut fleet = Fleet::new(1, OUTBOX);
    let count = format!("{QUEUE}:failures:{}", hash("a"));
    fleet.brokers[0].execute("SET", (count, 6, "PX", 60_000));
    fleet.brokers[0].push(key, &["a"]);
    let options = QueueOptions {
        handler_timeout: seconds(5),
        ..options(true)
    };
    fleet.read(QUEUE, options);
    fleet
}

#[test]
fn reason_has_the_error_the_attempts_the_time_and_the_process() {
    let mut fleet = on_last_attempt(QUEUE);
    fleet.finish(HandlerOutcome::Failed(r#"{"message":"down"}"#.into()));
    fleet.run(500);
    let mut reason = reason(&fleet, "a").unwrap();
    let time = reason["time"].take().as_u64().unwrap();
    assert!((START_UNIX_MS..START_UNIX_MS + 5000).contains(&time));
    let expected = json!({
        "attempts": 7, "cause": "error", "error": { "message": "down" },
        "process": "pid:1:host:client", "time": null,
    });
    assert_eq!(reason, expected);
}

#[test]
fn reason_tells_a_timeout_from_a_crash_and_names_the_process_that_crashed() {
    let lease = format!("{QUEUE}:worker:stock:pid:9:host:gone:{START_UNIX_MS}");
    for (key, cause, process) in [
        (QUEUE, "timeout", "pid:1:host:client"),
        (&lease, "crash", "pid:9:host:gone"),
    ] {
        let mut fleet = on_last_attempt(key);
        fleet.run(9000);
        let reason = reason(&fleet, "a").unwrap();
        assert_eq!([&reason["cause"], &reason["process"]], [cause, process]);
    }
}

/// Adds dead letters with reasons, after an older one that has none.
fn with_reasons(packets: &[&str]) -> Fleet {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].push(DEAD_LETTERS, &["unexplained"]);
    for packet in packets {
        fleet.brokers[0].push(DEAD_LETTERS, &[packet]);
        fleet.brokers[0].execute("HSET", (REASONS, hash(packet), "{}"));
    }
    fleet.read(QUEUE, options(true));
    fleet.run(6000);
    fleet
}

#[test]
fn sweep_deletes_only_the_reasons_of_removed_dead_letters_even_on_a_full_broker() {
    let packets = Vec::from_iter((0..1200).map(|number| number.to_string()));
    let packets = Vec::from_iter(packets.iter().map(String::as_str));
    let mut fleet = with_reasons(&packets);
    fleet.brokers[0].set_full(true);
    fleet.brokers[0].execute("LREM", (DEAD_LETTERS, 1, "700"));
    fleet.run(6000);
    for packet in ["0", "199", "200", "699", "700", "701", "1199"] {
        assert_eq!(
            reason(&fleet, packet).is_some(),
            packet != "700",
            "{packet}"
        );
    }
    fleet.brokers[0].execute("DEL", DEAD_LETTERS);
    fleet.run(6000);
    assert_eq!(fleet.brokers[0].count_keys(REASONS), 0);
}

#[test]
fn sweep_only_reads_a_list_again_once_something_was_removed() {
    let mut fleet = with_reasons(&["a"]);
    let code = scripts::COMPARE_REASONS.code();
    let read = format!("EVAL {code} 2 {DEAD_LETTERS} {REASONS} letters");
    fleet.brokers[0].push(DEAD_LETTERS, &["new"]);
    fleet.run(20_000);
    assert_eq!(fleet.brokers[0].received(&read), 1);
}

#[test]
fn sweep_keeps_reasons_while_a_drain_has_their_list() {
    for flag in [LEAVING_KEY, "imqueue-broker:staged"] {
        let mut fleet = with_reasons(&["a"]);
        fleet.brokers[0].execute("SET", (flag, "", "PX", 12_000));
        fleet.brokers[0].execute("DEL", DEAD_LETTERS);
        for (time, is_kept) in [(11_000, true), (7000, false)] {
            fleet.run(time);
            assert_eq!(reason(&fleet, "a").is_some(), is_kept, "{flag}");
        }
    }
}

#[test]
fn sweep_only_scans_for_reasons_once_a_minute() {
    let mut fleet = with_reasons(&[]);
    fleet.brokers[0].execute("HSET", (REASONS, hash("gone"), "{}"));
    fleet.run(100_000);
    assert_eq!(fleet.brokers[0].count_keys(REASONS), 0);
    let scan = "SCAN 0 MATCH imq:*:dead-letters:reasons";
    assert_eq!(fleet.brokers[0].received(scan), 2);
}
