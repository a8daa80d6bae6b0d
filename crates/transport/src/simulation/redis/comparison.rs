//! Sends the same commands to the model and a real Redis, and checks that their replies match.
//!
//! Uses the binary specified by `REDIS_SERVER`, the `redis-server` on the PATH, or else the one that
//! `npm test` has unpacked.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{env, thread};

use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use redis::Cmd;
use tokio::sync::mpsc;

use super::{ClientId, Server};
use crate::client::connection::{args, command, even_if_full};
use crate::client::resp::{Parser, Reply};
use crate::leases::SCRIPTS;
use crate::scripts::{
    COMPARE_REASONS, FIND_STRANDED, FORCE_REPLIES, LEASE_MORE, MOVE_DUE, NEXT_DUE, POP_MORE,
    POSITIONS, PUSH_FRONT, REMOVE_STRANDED, RESTORE_BATCH,
};
use crate::simulation::history::History;

const TIMEOUT: Duration = Duration::from_secs(10);

const LISTS: [&str; 5] = [
    "q",
    "q:dead-letters",
    "q:worker:1",
    "q:worker:2",
    "q:worker:3",
];
const REASONS: &str = "q:dead-letters:reasons";
const SORTED_SETS: [&str; 3] = ["q:delayed", "q:index", "q:heartbeats"];

pub(super) struct Fixture {
    real: Child,
    port: u16,
    model: Server,
}

/// A client connected to both the model and the real Redis.
pub(super) struct Pair<'a> {
    model: &'a Server,
    model_id: ClientId,
    model_pushes: mpsc::UnboundedReceiver<Reply>,
    socket: TcpStream,
    parser: Parser,
    input: BytesMut,
}

impl Fixture {
    pub(super) fn start() -> Self {
        let port = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let program = env::var("REDIS_SERVER").unwrap_or("redis-server".into());
        let unpacked = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.cache/redis/bin");
        let path = env::var("PATH").unwrap_or_default();
        let mut start = Command::new(&program);
        start
            .env("PATH", format!("{path}:{unpacked}"))
            .args([
                "--port",
                &port.to_string(),
                "--bind",
                "127.0.0.1",
                "--save",
                "",
            ])
            .stdout(Stdio::null());
        let real = start.spawn().unwrap_or_else(|error| {
            panic!("cannot run {program} ({error}). `npm run test:rust` unpacks a Redis")
        });
        let model = Server::new("model", false, Rc::new(RefCell::new(History::new())));
        Self { real, port, model }
    }

    pub(super) fn connect(&self) -> Pair<'_> {
        let deadline = Instant::now() + TIMEOUT;
        let socket = loop {
            match TcpStream::connect(("127.0.0.1", self.port)) {
                Ok(socket) => break socket,
                Err(error) => assert!(Instant::now() < deadline, "Redis does not start: {error}"),
            }
            thread::sleep(Duration::from_millis(10));
        };
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let (model_id, model_pushes) = self.model.add_client();
        Pair {
            model: &self.model,
            model_id,
            model_pushes,
            socket,
            parser: Parser::new(usize::from(u16::MAX)),
            input: BytesMut::new(),
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.real.kill().ok();
        self.real.wait().ok();
    }
}

impl Pair<'_> {
    /// Sends a command to both servers, asserts that they agree, and returns the reply.
    fn compare(&mut self, request: &Cmd) -> Reply {
        let real = normalize(self.query_real(request));
        let shown = Vec::from_iter(args(request).map(String::from_utf8_lossy));
        assert_eq!(
            self.query_model(request).map(normalize).as_ref(),
            Some(&real),
            "{shown:?}"
        );
        real
    }

    /// Sends a pop that blocks on both servers.
    fn block(&mut self, request: &Cmd, observer: &mut Pair<'_>) {
        let mut blocked = || {
            observer
                .query_real(&command("CLIENT", "LIST"))
                .as_str()
                .unwrap()
                .matches("flags=b")
                .count()
        };
        let before = blocked();
        let deadline = Instant::now() + TIMEOUT;
        self.socket
            .write_all(&request.get_packed_command())
            .unwrap();
        assert_eq!(self.query_model(request), None);
        while blocked() == before {
            assert!(Instant::now() < deadline, "the pop does not block");
        }
    }

    /// Compares the next event, or the reply to a blocked pop.
    fn compare_push(&mut self) -> Reply {
        let real = self.read_real();
        assert_eq!(self.model_pushes.try_recv().as_ref(), Ok(&real));
        real
    }

    fn query_model(&self, request: &Cmd) -> Option<Reply> {
        self.model.execute(
            self.model_id,
            &Vec::from_iter(args(request).map(Bytes::copy_from_slice)),
        )
    }

    pub(super) fn query_real(&mut self, request: &Cmd) -> Reply {
        self.socket
            .write_all(&request.get_packed_command())
            .unwrap();
        self.read_real()
    }

    fn read_real(&mut self) -> Reply {
        loop {
            if let Some(reply) = self.parser.take(&mut self.input).unwrap() {
                return reply;
            }
            let mut chunk = [0; 4096];
            let count = self.socket.read(&mut chunk).unwrap();
            assert!(count > 0, "Redis has closed the connection");
            self.input.extend_from_slice(&chunk[..count]);
        }
    }
}

/// Reduces an error to its kind, since the text varies between Redis versions.
fn normalize(reply: Reply) -> Reply {
    let kind = reply.error().and_then(|error| {
        ["OOM", "WRONGTYPE"]
            .into_iter()
            .find(|kind| error.contains(kind))
    });
    kind.map_or(reply, |kind| Reply::Error(kind.into()))
}

/// Returns a random command or script that the transport uses, occasionally on a key of the wrong
/// type.
fn random_command(random: &mut Rng) -> Cmd {
    let is_wrong = random.u8(..30) == 0;
    let mut pick = |choices: &[&'static str]| choices[random.usize(..choices.len())];
    let list = if is_wrong {
        pick(&SORTED_SETS)
    } else {
        pick(&LISTS)
    };
    let set = if is_wrong {
        pick(&LISTS)
    } else {
        pick(&SORTED_SETS)
    };
    let [lease, other_lease] = [(); 2].map(|()| pick(&LISTS[2..]));
    let [packet, other_packet] =
        [(); 2].map(|()| pick(&["a", "b", "long one", "q:worker:1", "q:worker:2"]));
    let [end, other_end] = [(); 2].map(|()| pick(&["LEFT", "RIGHT"]));
    let [copy, other_copy] = [(); 2].map(|()| pick(&["q:1:batch-copy", "q:2:batch-copy"]));
    let condition = pick(&["NX", "XX"]);
    let (kind, room) = (pick(&["pack", "move", "trim"]), pick(&["9", "100000"]));
    let [small, other_small] = [(); 2].map(|()| random.i32(-3..4));
    let count = random.u8(1..4);
    let [dead_letter, move_leases, relist, renew, retry, unlist] = SCRIPTS;
    match random.u8(..35) {
        0..3 => command("LPUSH", (list, packet, other_packet)),
        3 => command("RPUSH", (list, packet, other_packet)),
        4 => PUSH_FRONT.eval(
            ("q", "q:marker", "q:never-written"),
            (3_600_000, packet, other_packet),
        ),
        5 => command("RPOP", (list, random.bool().then_some(count))),
        6 => command("LMOVE", (list, lease, end, other_end)),
        7 => command("LLEN", list),
        8 => command(
            "LPOS",
            (
                list,
                packet,
                random.bool().then_some(("RANK", -1)),
                "MAXLEN",
                count,
            ),
        ),
        9 => command("LRANGE", (list, small, other_small)),
        10 => LEASE_MORE.eval(("q", lease, other_lease), count),
        11 => command("DEL", (list, lease)),
        12 => command("EXISTS", (list, set, lease)),
        13 => command(
            "SET",
            (
                "q:timer",
                packet,
                "PX",
                3_600_000,
                if random.bool() { "NX" } else { "GET" },
            ),
        ),
        14 => command("ZADD", (set, small, packet, other_small, other_packet)),
        15 => command("ZADD", (set, condition, small, packet)),
        16 => command("ZSCORE", (set, packet)),
        17 => command(
            "ZRANGEBYSCORE",
            (set, small, "+inf", "WITHSCORES", "LIMIT", 0, count),
        ),
        18 => command("ZREMRANGEBYSCORE", (set, small, other_small)),
        19 => even_if_full("q", &command("LMOVE", (list, lease, end, other_end))),
        20 => FORCE_REPLIES.eval((list, "q:never-written"), (packet, other_packet)),
        21 if random.bool() => NEXT_DUE.eval("q:delayed", small),
        21 => MOVE_DUE.eval(("q:delayed", list), small),
        22 if random.bool() => {
            POP_MORE.eval((list, copy, other_copy), (count, room, 3_600_000, kind))
        }
        22 => RESTORE_BATCH.eval((list, copy, "q:never-written"), 3_600_000),
        34 if random.bool() => command("LRANGE", (copy, 0, -1)),
        34 => command("PEXPIRE", (copy, 3_600_000)),
        30 => FIND_STRANDED.eval((list, "q:never-written"), (packet, other_packet)),
        31 => REMOVE_STRANDED.eval((list, "q:recent-removal"), (packet, other_packet)),
        23 => POSITIONS.eval(
            (list, "q:recent-removal"),
            (random.u8(..3), count, packet, other_packet),
        ),
        24 => relist.eval(("q:index", "q:heartbeats", lease), (packet, count)),
        25 => move_leases.eval(
            ("q:index", list, lease, other_lease),
            (count, if random.bool() { "keep" } else { "remove" }),
        ),
        26 => renew.eval(
            ("q:index", lease, other_lease, other_lease, lease),
            (count, 1, 2),
        ),
        27 => retry.eval(
            ("q:index", "q", "q:delayed", lease, other_lease),
            (count, 1, 3_600_000, 0.5, 0.9, &[0, 5000, 20_000][..]),
        ),
        28 => dead_letter.eval(
            (
                "q:index",
                "q",
                "q:dead-letters",
                lease,
                random.bool().then_some(list),
            ),
            (count, packet, r#"{"cause":"crash"}"#),
        ),
        32 => command(
            "HDEL",
            (
                if is_wrong { set } else { REASONS },
                sha1_smol::Sha1::from(packet).digest().to_string(),
            ),
        ),
        33 if random.bool() => COMPARE_REASONS.eval((list, REASONS), "count"),
        33 => COMPARE_REASONS.eval((list, REASONS), ("letters", -i32::from(count))),
        _ => unlist.eval(("q:index", "q:heartbeats"), packet),
    }
}

#[test]
fn commands_and_scripts_match_real_redis() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let random = &mut Rng::with_seed(1);
    for round in 0..400 {
        let is_full = round % 4 == 3;
        client.query_real(&command("CONFIG", ("SET", "maxmemory", u8::from(is_full))));
        fixture.model.database.borrow_mut().is_full = is_full;
        for _ in 0..50 {
            client.compare(&random_command(random));
        }
        for list in LISTS {
            client.compare(&command("LRANGE", (list, 0, -1)));
        }
        for set in SORTED_SETS {
            client.compare(&command(
                "ZRANGEBYSCORE",
                (set, "-inf", "+inf", "WITHSCORES"),
            ));
        }
        let scan = command("HSCAN", (REASONS, 0, "COUNT", 500));
        let pairs = |reply: Reply| {
            let pairs = reply.items()[1].items().chunks(2);
            std::collections::BTreeSet::from_iter(pairs.map(|pair| format!("{pair:?}")))
        };
        assert_eq!(
            pairs(client.query_model(&scan).unwrap()),
            pairs(client.query_real(&scan))
        );
        let scan = command("SCAN", (0, "MATCH", "q:*r*:*", "COUNT", 1000));
        let keys = |reply: Reply| {
            let names = reply.items()[1]
                .items()
                .iter()
                .filter_map(Reply::as_str)
                .map(String::from);
            // Retry timers expire in the real Redis, but the model's clock doesn't advance here.
            std::collections::BTreeSet::from_iter(names.filter(|name| !name.ends_with(":ttl")))
        };
        assert_eq!(
            keys(client.query_model(&scan).unwrap()),
            keys(client.query_real(&scan))
        );
    }
}

#[test]
fn hello_returns_a_subset_of_real_redis_properties() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let hello = redis::cmd("HELLO");
    let (real, model) = (
        client.query_real(&hello),
        client.query_model(&hello).unwrap(),
    );
    assert!(real.items().chunks(2).any(|pair| pair == model.items()));
}

#[test]
fn due_messages_move_once_each_across_batches() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let members = Vec::from_iter((0..1200).map(|number| (number / 400, number)));
    client.compare(&command("ZADD", ("q:delayed", members)));
    for expected in [500, 800, 800] {
        client.compare(&MOVE_DUE.eval(("q:delayed", "q"), 1));
        assert_eq!(
            client.compare(&command("LLEN", "q")),
            Reply::Integer(expected)
        );
    }
}

#[test]
fn blocking_pops_and_pub_sub_match_real_redis() {
    let fixture = Fixture::start();
    let [mut first, mut second, mut sender] = [(); 3].map(|()| fixture.connect());

    first.block(
        &command("BLMOVE", ("q", "lease", "RIGHT", "LEFT", 10)),
        &mut sender,
    );
    second.block(&command("BRPOP", ("q", 10)), &mut sender);
    sender.compare(&command("LPUSH", ("q", "a", "b", "c")));
    assert_eq!(first.compare_push().as_str(), Some("a"));
    second.compare_push();
    second.compare(&command("BRPOP", ("q", 10)));
    sender.compare(&command("LLEN", "lease"));

    let real_id = first.query_real(&command("CLIENT", "ID")).integer();
    first.block(&command("BRPOP", ("q", 10)), &mut sender);
    for expected in [1, 0].map(Reply::Integer) {
        assert_eq!(
            sender.query_real(&command("CLIENT", ("UNBLOCK", real_id))),
            expected
        );
        assert_eq!(
            sender.query_model(&command("CLIENT", ("UNBLOCK", first.model_id))),
            Some(expected)
        );
    }
    first.compare_push();

    first.compare(&command("SUBSCRIBE", "news"));
    sender.compare(&command("PUBLISH", ("news", "hello")));
    sender.compare(&command("PUBLISH", ("other", "hello")));
    first.compare_push();
    first.compare(&redis::cmd("PING"));
}
