//! Tests the sweep for abandoned leases and orphaned keys.

use super::*;

/// A CLIENT LIST reply with this process and one other.
const CLIENTS: &str =
    "name=imq:First:writer:pid:1:host:client\nname=imq:Live:reader:pid:2:host:b\n";

#[test]
fn stock_lease_is_requeued_after_a_grace_period_if_it_expired_or_its_owner_is_gone() {
    // Without client names, there's no telling whether an owner is gone.
    for (clients, expected) in [
        (CLIENTS, &["expired", "orphaned"][..]),
        ("name=", &["expired"]),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].answer("CLIENT LIST", clients);
        let (past, future) = (START_UNIX_MS, START_UNIX_MS + 60_000);
        for (name, pid, expiry) in [
            ("expired", 2, past),
            ("held", 2, future),
            ("orphaned", 3, future),
        ] {
            fleet.brokers[0].push(
                &format!("{QUEUE}:worker:{name}:pid:{pid}:host:b:{expiry}"),
                &[name],
            );
        }
        fleet.read(QUEUE, options(true));
        fleet.run(2000);
        assert_eq!(fleet.started, []);
        fleet.run(3000);
        assert_eq!(fleet.started_packets(), ["expired"]);
        fleet.run(4000);
        let mut started = fleet.started_packets();
        started.sort_unstable();
        assert_eq!(started, expected);
    }
}

/// Leaves a lease that doesn't expire during the test. Its message is its ID.
fn lease(fleet: &Fleet, queue: &str, id: &str, pid: u32) {
    let expiry = START_UNIX_MS + 600_000;
    let key = format!("{queue}:worker:{id}:pid:{pid}:host:b:{expiry}");
    fleet.brokers[0].push(&key, &[id]);
}

/// Runs until a sweep has listed the clients, and acted on them.
fn sweep_with(fleet: &mut Fleet, clients: &'static str) {
    fleet.brokers[0].answer("CLIENT LIST", clients);
    let before = fleet.brokers[0].received("CLIENT LIST");
    let has_listed = (0..100).any(|_| {
        fleet.run(100);
        fleet.brokers[0].received("CLIENT LIST") > before
    });
    assert!(has_listed);
    fleet.run(1500);
}

#[test]
fn stock_lease_is_only_requeued_if_its_owner_is_absent_in_two_sweeps_in_a_row() {
    const ONLY_US: &str = "name=imq:First:writer:pid:1:host:client\n";
    let mut fleet = Fleet::new(1, None);
    lease(&fleet, QUEUE, "a", 2);
    fleet.read(QUEUE, options(true));
    for clients in [ONLY_US, CLIENTS, ONLY_US, "name=", ONLY_US] {
        sweep_with(&mut fleet, clients);
        assert_eq!(fleet.started, []);
    }
    // The second sweep doesn't depend on the scan, which may be elsewhere in a large database.
    let empty = Reply::Array(vec![Reply::String("0".into()), Reply::Array(Vec::new())]);
    fleet.brokers[0]
        .overrides
        .borrow_mut()
        .push(("SCAN", empty));
    sweep_with(&mut fleet, ONLY_US);
    assert_eq!(fleet.started_packets(), ["a"]);
}

#[test]
fn an_owner_is_judged_by_its_connections_or_its_alive_key_as_the_queue_says() {
    for (lists_clients, checks_alive_keys, expected) in [
        (true, false, &["hb-disconnected", "unmarked"][..]),
        (true, true, &["hb-lapsed", "unmarked"]),
        (false, true, &["hb-lapsed"]),
        (false, false, &[]),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].answer("CLIENT LIST", CLIENTS);
        fleet.brokers[0].execute("SET", ("imq:alive:pid:3:host:b", 1, "PX", 60_000));
        for (id, pid) in [("hb-lapsed", 2), ("hb-disconnected", 3), ("unmarked", 3)] {
            lease(&fleet, QUEUE, id, pid);
        }
        let options = QueueOptions {
            lists_clients,
            checks_alive_keys,
            ..options(true)
        };
        fleet.read(QUEUE, options);
        fleet.run(20_000);
        let mut started = fleet.started_packets();
        started.sort_unstable();
        assert_eq!(started, expected);
        assert_eq!(fleet.brokers[0].received("CLIENT LIST") > 0, lists_clients);
    }
}

#[test]
fn live_owners_with_alive_keys_cost_no_client_list_even_under_a_longer_prefix() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].execute("SET", ("imq:eu:alive:pid:3:host:b", 1, "PX", 60_000));
    lease(&fleet, "imq:eu:Work", "hb-a", 3);
    let options = QueueOptions {
        checks_alive_keys: true,
        ..options(true)
    };
    fleet.read(QUEUE, options);
    fleet.run(20_000);
    assert_eq!(fleet.brokers[0].count_keys("imq:eu:Work:worker:*"), 1);
    assert_eq!(fleet.brokers[0].received("CLIENT LIST"), 0);
}

#[test]
fn cleanup_deletes_only_matching_keys_that_had_no_owner_anywhere_for_a_minute() {
    let mut fleet = Fleet::new(2, None);
    fleet.brokers[1].answer("CLIENT LIST", CLIENTS);
    let kept = [
        "imq:Live",
        "imq:Live:extra",
        "imq:Work:extra",
        "imq:Gone:dead-letters",
        "imq:Gone:dead-letters:reasons",
        "imq:watch:lock",
        "imq:alive:pid:3:host:b",
        "imq:eu:alive:pid:3:host:b",
        "other:Gone",
    ];
    let keys = [&kept[..], &["imq:Gone", "imq:Lively", "imq:alive:Gone"]].concat();
    keys.iter()
        .for_each(|key| fleet.brokers[0].push(key, &["a"]));
    fleet.read(
        QUEUE,
        QueueOptions {
            cleanup_filter: Some("*".into()),
            ..options(false)
        },
    );
    for (time, expected) in [(59_000, &keys[..]), (8000, &kept)] {
        fleet.run(time);
        let left = keys
            .iter()
            .copied()
            .filter(|key| fleet.brokers[0].count_keys(key) == 1);
        assert_eq!(Vec::from_iter(left), expected);
    }
    assert_eq!(fleet.logged(LogCode::CleanedUp), 1);
}

#[test]
fn sweep_handles_20_000_connections_and_warns_if_there_are_too_many_to_list() {
    const LINE_BYTES: usize = 700;
    for (connections, requeued, warnings) in [(20_000, 1, 0), (23_000, 0, 2)] {
        let mut fleet = Fleet::new(1, None);
        let list = CLIENTS.to_owned() + &"x".repeat(connections * LINE_BYTES);
        let lease = format!("{QUEUE}:worker:a:pid:3:host:b:{}", START_UNIX_MS + 60_000);
        fleet.brokers[0].answer("CLIENT LIST", list.leak());
        fleet.brokers[0].push(&lease, &["orphaned"]);
        fleet.read(QUEUE, options(true));
        fleet.run(11_000);
        assert_eq!(fleet.started.len(), requeued);
        assert_eq!(fleet.logged(LogCode::SweepRejected), warnings);
    }
}

#[test]
fn only_the_lock_holder_sweeps_and_it_does_so_every_interval() {
    let mut fleet = Fleet::new(2, None);
    fleet.brokers[1]
        .overrides
        .borrow_mut()
        .push(("SET", Reply::Nil));
    fleet.read(QUEUE, options(true));
    fleet.run(7000);
    assert_eq!(fleet.brokers[0].received("SCAN 0 MATCH imq:*:worker:"), 2);
    assert_eq!(fleet.brokers[1].received("SCAN"), 0);
}

#[test]
fn scan_matches_the_prefix_literally_and_resumes_after_ten_pages() {
    let mut fleet = Fleet::new(1, None);
    let endless = Reply::Array(vec![Reply::String("7".into()), Reply::Array(Vec::new())]);
    fleet.brokers[0]
        .overrides
        .borrow_mut()
        .push(("SCAN", endless));
    fleet.read(
        "[*]:Work",
        QueueOptions {
            prefix: "[*]".into(),
            ..options(true)
        },
    );
    fleet.run(7000);
    assert_eq!(
        fleet.brokers[0].received(r"SCAN 0 MATCH \[\*\]:*:worker:"),
        1
    );
    assert_eq!(
        fleet.brokers[0].received(r"SCAN 7 MATCH \[\*\]:*:worker:"),
        19
    );
}

#[test]
fn rejected_sweep_is_logged_and_gives_up_the_lock() {
    for (error, code) in [
        (FORBIDDEN, LogCode::CommandForbidden),
        ("BUSY", LogCode::SweepRejected),
    ] {
        let mut fleet = Fleet::new(1, None);
        fleet.brokers[0].reject("SCAN", error);
        fleet.read(QUEUE, options(true));
        fleet.run(7000);
        assert_eq!(
            (fleet.logged(code), fleet.brokers[0].received("SCAN")),
            (1, 1)
        );
    }
}

#[test]
fn failed_sweep_restarts_the_grace_period_since_an_owner_may_have_come_and_gone() {
    let mut fleet = Fleet::new(1, None);
    fleet.brokers[0].push("imq:Gone", &["a"]);
    fleet.read(
        QUEUE,
        QueueOptions {
            cleanup_filter: Some("*".into()),
            ..options(false)
        },
    );
    fleet.run(2000);
    fleet.brokers[0].reject("SCAN", "BUSY");
    fleet.run(5000);
    fleet.brokers[0].overrides.take();
    fleet.run(60_000);
    assert_eq!(fleet.brokers[0].list("imq:Gone"), ["a"]);
}
