//! Checks what each Lua script does on a real Redis, especially at its limits. `comparison.rs` can't
//! find a bug in a script, because the model runs the same code.

use futures_util::FutureExt;
use redis::{Cmd, ToRedisArgs};

use super::comparison::{Fixture, Pair};
use crate::broker::copy_method::CopyMethod;
use crate::client::connection::command;
use crate::client::resp::Reply;
use crate::leases::SCRIPTS;
use crate::scripts::{
    FIND_STRANDED, FORCE_REPLIES, LEASE_MORE, MOVE_DUE, NEXT_DUE, POP_MORE, POSITIONS, PUSH_FRONT,
    REMOVE_STRANDED, RESTORE_BATCH,
};

const REASON: &str = r#"{"cause":"crash"}"#;

/// Formats a reply compactly, such as `[1 a]`.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(" ")),
        Reply::Integer(number) => number.to_string(),
        Reply::String(bytes) => String::from_utf8_lossy(bytes).into(),
        other => format!("{other:?}"),
    }
}

impl Pair<'_> {
    fn run(&mut self, script: &Cmd) -> String {
        show(&self.query_real(script))
    }

    fn call(&mut self, name: &str, args: impl ToRedisArgs) -> String {
        self.run(&command(name, args))
    }

    /// Runs a script while Redis is out of memory.
    fn run_while_full(&mut self, script: &Cmd) -> String {
        self.call("CONFIG", ("SET", "maxmemory", 1));
        let reply = self.run(script);
        self.call("CONFIG", ("SET", "maxmemory", 0));
        reply
    }

    /// Returns a list's packets. Consumers pop the last one first.
    fn list(&mut self, key: &str) -> String {
        self.call("LRANGE", (key, 0, -1))
    }

    fn scores(&mut self, key: &str) -> String {
        self.call("ZRANGE", (key, 0, -1, "WITHSCORES"))
    }

    /// Stores each packet in a lease named `lease:PACKET`, and numbers them from 1 in `index`.
    fn lease(&mut self, packets: &[&str]) {
        for (number, packet) in (1..).zip(packets) {
            let lease = format!("lease:{packet}");
            self.call("LPUSH", (&lease, packet));
            self.call("ZADD", ("index", number, &lease));
        }
    }
}

#[test]
fn move_due_stops_after_500_messages_and_reports_the_next_due_time() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let members = Vec::from_iter((0..1200).map(|number| (number / 400, number)));
    redis.call("ZADD", ("delayed", members));

    for (now, reply, length) in [
        (1, "[500 1]", "500"),
        (1, "[300 2]", "800"),
        (1, "[0 2]", "800"),
        (2, "[]", "1200"),
    ] {
        let move_due = MOVE_DUE.eval(("delayed", "q"), now);
        assert_eq!(redis.run_while_full(&move_due), reply);
        assert_eq!(redis.call("LLEN", "q"), length);
    }
}

#[test]
fn move_due_stops_after_a_megabyte() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    for score in 1..=3 {
        let packet = score.to_string().repeat(500_000);
        redis.call("ZADD", ("delayed", score, packet));
    }

    assert_eq!(redis.run(&MOVE_DUE.eval(("delayed", "q"), 9)), "[2 3]");
}

#[test]
fn next_due_returns_the_earliest_score_without_its_packet() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    redis.call("ZADD", ("delayed", 7, "a", 5, "b"));

    for (latest, reply) in [(4, "[]"), (5, "[ 5]"), (9, "[ 5]")] {
        assert_eq!(redis.run(&NEXT_DUE.eval("delayed", latest)), reply);
    }
}

#[test]
fn pop_more_takes_the_oldest_messages_up_to_either_limit() {
    // The last byte limit is more than the whole queue takes up in Redis.
    for (kind, room) in [("pack", 20), ("move", 20), ("trim", 20), ("trim", 10_000)] {
        let fixture = Fixture::start();
        let mut redis = fixture.connect();
        redis.call("LPUSH", ("q", "a", "b", "c", "d", "e"));

        let reads = [
            (2, room, "[a b]"),
            (99, 2, "[c d]"),
            (99, 0, "[]"),
            (99, room, "[e]"),
            (99, room, "[]"),
        ];
        for (copy, (count, bytes, batch)) in (1..).zip(reads) {
            let pop = POP_MORE.eval(("q", copy, copy - 1), (count, bytes, 60_000, kind));
            let mut reply = redis.run_while_full(&pop);
            if kind != "pack" {
                assert_eq!(reply, "[]");
                reply = redis.call("SORT", (copy, "BY", "nosort", "DESC"));
            }
            assert_eq!(reply, batch);
        }
        assert_eq!(redis.call("KEYS", "*"), "[]");
    }
}

#[test]
fn pop_more_only_passes_packets_through_lua_if_the_queue_is_long_or_the_acl_requires_it() {
    for (length, rule, moves) in [
        (16, "+ping", false),
        (17, "+ping", true),
        (16, "-memory", true),
        (16, "-copy", true),
        (16, "-ltrim", true),
        (16, "-llen", true),
    ] {
        let fixture = Fixture::start();
        let mut redis = fixture.connect();
        redis.call("LPUSH", ("q", Vec::from_iter(0..length)));
        redis.call("ACL", ("SETUSER", "default", rule));

        redis.run(&POP_MORE.eval(("q", "copy", "old"), (2, 10_000, 60_000, "trim")));
        assert_eq!(redis.list("copy"), "[1 0]");
        assert_eq!(redis.call("LPOS", ("q", 2)), (length - 3).to_string());
        assert_eq!(redis.call("LINDEX", ("q", -1)), "2");
        assert_eq!(redis.call("INFO", "commandstats").contains("lmove"), moves);
        assert_eq!(redis.call("ACL", "LOG"), "[]");
    }
}

#[test]
fn copy_method_depends_on_the_acl_and_on_compression_and_causes_no_errors() {
    for (change, expected) in [
        ("ACL SETUSER default +ping", CopyMethod::Trim),
        ("CONFIG SET maxmemory 1", CopyMethod::Trim),
        ("CONFIG SET list-compress-depth 1", CopyMethod::Move),
        ("ACL SETUSER default -config", CopyMethod::Move),
        ("ACL SETUSER default -lrange", CopyMethod::Pack),
        ("ACL SETUSER default -pexpire", CopyMethod::Pack),
    ] {
        let fixture = Fixture::start();
        let mut redis = fixture.connect();
        let words = Vec::from_iter(change.split(' '));
        assert_eq!(redis.call(words[0], &words[1..]), "OK");

        let method = CopyMethod::find("q", async |command| Ok(redis.query_real(command)));
        assert_eq!(
            method.now_or_never().unwrap().unwrap(),
            expected,
            "{change}"
        );
        assert!(!redis.call("INFO", "errorstats").contains("errorstat_"));
    }
}

#[test]
fn restore_batch_puts_a_batch_back_once_and_in_order_or_cancels_its_pop() {
    for (kind, room, ttl) in [("pack", 9, "60"), ("move", 9, "-1"), ("trim", 9999, "-1")] {
        let fixture = Fixture::start();
        let mut redis = fixture.connect();
        let pop = |copy| POP_MORE.eval(("q", copy, "scratch"), (3, room, 60_000, kind));
        let restore = |copy| RESTORE_BATCH.eval(("q", copy, "scratch"), 30_000);
        redis.call("LPUSH", ("q", "a", "", "c", "d"));

        redis.run_while_full(&pop("early"));
        assert_eq!(redis.list("q"), "[d]");
        assert_eq!(redis.call("TTL", "early"), ttl);
        redis.call("ACL", ("SETUSER", "default", "-llen"));
        for count in ["3", "0"] {
            assert_eq!(redis.run_while_full(&restore("early")), count);
        }
        assert_eq!(redis.run(&restore("late")), "0");
        assert_eq!(redis.call("TTL", "late"), "30");
        assert_eq!(redis.run(&pop("late")), "[]");
        assert_eq!(redis.list("q"), "[d c  a]");
    }
}

#[test]
fn lease_more_fills_leases_in_order_up_to_the_byte_limit() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let keys = ["q", "first", "second", "third"];
    redis.call("LPUSH", ("q", "a", "b", "c"));

    assert_eq!(redis.run(&LEASE_MORE.eval(&keys, 2)), "[a b]");
    assert_eq!(keys.map(|key| redis.list(key)), ["[c]", "[a]", "[b]", "[]"]);
}

#[test]
fn push_front_puts_messages_ahead_of_the_backlog_once() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    redis.call("LPUSH", ("q", "c"));

    let push = PUSH_FRONT.eval(("q", "marker", "scratch"), (60_000, "b", "a"));
    assert_eq!(redis.run_while_full(&push), "2");
    assert_eq!(redis.run_while_full(&push), "0");
    assert_eq!(redis.list("q"), "[c b a]");
}

#[test]
fn force_replies_fails_once_64_replies_are_unread() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let force = FORCE_REPLIES.eval(("replies", "scratch"), "reply");
    redis.call("LPUSH", ("replies", vec!["unread"; 63]));

    assert_eq!(redis.run_while_full(&force), "64");
    assert!(redis.query_real(&force).is_out_of_memory());
}

#[test]
fn positions_reports_a_packet_as_gone_only_after_searching_the_whole_queue() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let search = |back, front| POSITIONS.eval(("q", "flag"), (back, front, "a", "c", "e", "gone"));
    redis.call("LPUSH", ("q", "a", "b", "c", "d", "e"));

    assert_eq!(redis.run(&search(2, 2)), "[1 -1 5 -1]");
    assert_eq!(redis.run(&search(2, 3)), "[1 3 5 0]");
    assert_eq!(redis.run(&search(0, 3)), "[1 3 -1 -1]");
}

#[test]
fn removing_stranded_messages_stops_at_a_missing_one_and_withholds_positions() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let (keys, packets) = (("q", "flag"), ("c", "b", "gone", "a"));
    redis.call("LPUSH", ("q", "a", "b", "c", "d"));

    assert_eq!(
        redis.run_while_full(&FIND_STRANDED.eval(keys, packets)),
        "2"
    );
    assert_eq!(
        redis.run_while_full(&REMOVE_STRANDED.eval(keys, packets)),
        "2"
    );
    assert_eq!(redis.list("q"), "[d a]");
    assert_eq!(redis.run(&POSITIONS.eval(keys, (9, 9, "d"))), "[-1]");
    assert_eq!(redis.run(&POSITIONS.eval(keys, (0, 9, "d"))), "[2]");
}

#[test]
fn move_requeues_leases_up_to_the_byte_limit_and_unindexes_them_on_request() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [_, move_leases, ..] = SCRIPTS;
    let keys = ("index", "q", "lease:a", "lease:b", "lease:c");
    redis.lease(&["a", "b", "c"]);
    redis.call("LPUSH", ("lease:a", "newer"));

    let keep = move_leases.eval(keys, (1, "keep"));
    assert_eq!(redis.run_while_full(&keep), "[1]");
    assert_eq!(redis.call("ZCARD", "index"), "3");

    let remove = move_leases.eval(keys, (1, "remove"));
    assert_eq!(redis.run_while_full(&remove), "[0 1]");
    assert_eq!(redis.scores("index"), "[lease:c 3]");
    assert_eq!(redis.list("q"), "[newer a b]");
}

#[test]
fn renew_renames_existing_leases_up_to_the_byte_limit() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [.., renew, _, _] = SCRIPTS;
    let renames = [
        ("lease:a", "new:a"),
        ("lease:b", "new:b"),
        ("lease:c", "new:c"),
    ];
    redis.lease(&["a", "b", "c"]);
    redis.call("DEL", "lease:a");

    let renew = renew.eval(("index", &renames), (1, &[1, 2, 3]));
    assert_eq!(redis.run_while_full(&renew), "[0 1]");
    assert_eq!(redis.scores("index"), "[new:b 2 lease:c 3]");
    assert_eq!(redis.list("new:b"), "[b]");
}

#[test]
fn retries_share_a_timer_per_second_and_their_counts_outlive_the_backoff() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [.., retry, _] = SCRIPTS;
    let keys = ("index", "q", "delayed", "lease:a", "lease:b", "lease:c");
    let (now, week) = (1_800_000_000_100_u64, 604_800_000);
    let jitter = &[1.0, 1.000_001, 1.25][..];
    redis.lease(&["a", "b", "c"]);
    redis.run_while_full(&retry.eval(keys, (99, now, 60_000, jitter, week)));

    assert_eq!(redis.call("KEYS", "*:ttl").split(' ').count(), 2);
    let mut ttl = |key: &str| redis.call("PTTL", key).parse::<u64>().unwrap();
    assert!((week - 30_000..=week + 900).contains(&ttl("q:retry-1800604801:ttl")));
    let count = format!("q:failures:{}", sha1_smol::Sha1::from("c").digest());
    assert!(ttl(&count) > week * 5 / 4);
}

#[test]
fn retry_backs_off_until_the_schedule_runs_out() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [dead_letter, .., retry, _] = SCRIPTS;
    let schedule = &[0, 5000, 20_000, 80_000][..];
    let retry = retry.eval(
        ("index", "q", "delayed", "lease:a"),
        (99, 7, 60_000, 0.5, schedule),
    );
    redis.call("LPUSH", ("q", "waiting"));

    for delayed in ["[]", "[a 2507]", "[a 10007]", "[a 40007]"] {
        redis.lease(&["a"]);
        assert_eq!(redis.run_while_full(&retry), "[1]");
        assert_eq!(redis.list("q"), "[waiting a]");
        assert_eq!(redis.scores("delayed"), delayed);
        assert_eq!(redis.call("EXISTS", ("index", "lease:a")), "0");
    }
    // The failure count and the three timers for stock services all expire.
    assert!(redis.call("INFO", "keyspace").contains("keys=6,expires=4"));

    redis.lease(&["a"]);
    assert_eq!(redis.run_while_full(&retry), "[2]");
    assert_eq!(redis.scores("index"), "[lease:a 1]");

    let dead_letter = dead_letter.eval(
        ("index", "q", "dead", "lease:a", "replies"),
        (99, "error", REASON),
    );
    for reply in ["[1]", "[0]"] {
        assert_eq!(redis.run_while_full(&dead_letter), reply);
        assert_eq!(redis.list("dead"), "[a]");
        assert_eq!(redis.list("replies"), "[error]");
        assert_eq!(redis.scores("index"), "[]");
        assert_eq!(redis.call("KEYS", "q:failures:*"), "[]");
    }
}

#[test]
fn dead_letter_stores_reasons_up_to_the_byte_limit() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [dead_letter, ..] = SCRIPTS;
    let keys = ("index", "q", "dead", "gone", "lease:a", "lease:b");
    let hash = sha1_smol::Sha1::from("a").digest();
    redis.lease(&["a", "b"]);
    redis.call("SET", (format!("q:failures:{hash}"), 3));

    let script = dead_letter.eval(keys, (1, "", "{}", REASON, "{}"));
    assert_eq!(redis.run(&script), "[0 1]");
    assert_eq!(redis.scores("index"), "[lease:b 2]");
    assert_eq!(
        redis.call("HGETALL", "dead:reasons"),
        format!(r#"[{hash} {{"attempts":3,"cause":"crash"}}]"#)
    );
}

#[test]
fn dead_letter_that_cannot_have_a_reason_is_still_made_and_inherits_none() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [dead_letter, ..] = SCRIPTS;
    let script = dead_letter.eval(("index", "q", "dead", "lease:a"), (99, "", REASON));
    let hash = sha1_smol::Sha1::from("a").digest().to_string();

    for (max_memory, acl) in [(1, "+@all"), (0, "-hset"), (0, "-@hash")] {
        redis.lease(&["a"]);
        redis.call("HSET", ("dead:reasons", &hash, "earlier"));
        redis.call("CONFIG", ("SET", "maxmemory", max_memory));
        redis.call("ACL", ("SETUSER", "default", acl));
        assert_eq!(redis.run(&script), "[1]");
        redis.call("ACL", ("SETUSER", "default", "+@all"));
        redis.call("CONFIG", ("SET", "maxmemory", 0));
        assert_eq!(redis.call("EXISTS", "dead:reasons"), "0", "{acl}");
    }
    redis.lease(&["a"]);
    redis.call("LPUSH", ("dead:reasons", "a queue"));
    assert_eq!(redis.run(&script), "[1]");
    assert_eq!(redis.list("dead:reasons"), "[a queue]");

    redis.lease(&["a"]);
    let only_these = ("resetkeys", "~index", "~q*", "~dead", "~lease:*");
    redis.call("ACL", ("SETUSER", "default", only_these));
    assert_eq!(redis.run(&script), "[1]");
    assert_eq!(redis.list("dead"), "[a a a a a]");
}

#[test]
fn relist_indexes_an_existing_lease_without_changing_a_heartbeat() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [_, _, relist, ..] = SCRIPTS;
    redis.call("LPUSH", ("lease", "a"));
    redis.call("ZADD", ("heartbeats", 9, "live"));

    for (lease, consumer) in [("gone", "idle"), ("lease", "dead"), ("lease", "live")] {
        redis.run_while_full(&relist.eval(("index", "heartbeats", lease), (consumer, 4)));
    }
    assert_eq!(redis.scores("index"), "[lease 4]");
    assert_eq!(redis.scores("heartbeats"), "[dead 1 live 9]");
}

#[test]
fn unlist_keeps_the_heartbeat_of_a_consumer_that_holds_a_lease() {
    let fixture = Fixture::start();
    let mut redis = fixture.connect();
    let [.., unlist] = SCRIPTS;
    redis.lease(&["a"]);
    redis.call("ZADD", ("heartbeats", 1, "busy", 1, "idle"));

    redis.run_while_full(&unlist.eval(("index", "heartbeats"), "busy"));
    redis.run_while_full(&unlist.eval(("empty-index", "heartbeats"), "idle"));
    assert_eq!(redis.scores("heartbeats"), "[busy 1]");
}
