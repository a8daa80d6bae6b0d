//! A Redis model that supports the transport's commands and runs its real Lua scripts.
//!
//! This file handles connections, blocking pops and pub/sub. The keyspace is in `database.rs`,
//! scripting is in `lua.rs`, and `comparison.rs` tests all three against a real server.

mod comparison;
mod database;
mod lua;
mod script_tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::future::pending;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use redis::Cmd;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::select;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};
use turmoil::net::{TcpListener, TcpStream};

pub(super) use self::database::Value;
use self::database::{Database, bulk_string, number, ok};
use self::lua::Scripts;
use super::history::History;
use super::pausable::Pausable;
use super::scenario::{Direction, Host};
use super::{ms, now};
use crate::client::connection::args;
use crate::client::resp::{Parser, Reply};
use crate::scripts::{POSITIONS, REMOVE_STRANDED};
use crate::system::random;

/// A slow link's added latency and throughput, in each direction.
const SLOW_LATENCY: Duration = ms(100);
const SLOW_BYTES_PER_MS: usize = 1000;

/// How often a connection checks whether its one-way cut has healed.
const CUT_POLL_INTERVAL: Duration = ms(50);

const MAX_COMMAND_BYTES: usize = 512 << 20;

type ClientId = i64;
type Interceptor = Box<dyn Fn(&[Bytes]) -> Option<Reply>>;

struct Client {
    name: String,
    channels: Vec<Bytes>,
    /// Whether its replies are dropped. Its commands still run.
    is_muted: bool,
    /// Whether its commands are dropped.
    is_ignored: bool,
    /// Like [`Server::is_slow`], for this connection's replies alone.
    is_slow: bool,
    /// Like [`Server::one_way_cut`], for this connection alone.
    cut: Option<Direction>,
    /// The reply to all of its writes, as if its server had become a replica.
    write_error: Option<&'static str>,
    /// Delivers events and replies to blocking pops. Dropping it closes the connection.
    pushes: mpsc::UnboundedSender<Reply>,
}

/// One broker. Its data can outlive its process.
pub(super) struct Server {
    pub(super) host: Host,
    pub(super) database: Rc<RefCell<Database>>,
    pub(super) is_slow: Cell<bool>,
    pub(super) is_leaving: Cell<bool>,
    pub(super) drops_replies: Cell<bool>,
    pub(super) refuses_connections: Cell<bool>,
    /// The host whose connections are blocked in one direction. As with TCP, everything is
    /// delivered once the cut heals.
    pub(super) one_way_cut: Cell<Option<(IpAddr, Direction)>>,
    /// The number of LPUSH commands received, which lets a drain detect new messages.
    pub(super) pushes: Cell<usize>,
    /// How many rejections of AUTH were never sent.
    pub(super) dropped_auth_replies: Cell<usize>,
    /// Whether HELLO gets no reply, as behind a faulty proxy.
    pub(super) ignores_hello: Cell<bool>,
    /// Sees every command, and may reply in place of the model. Seeds don't use it.
    pub(super) interceptor: RefCell<Interceptor>,
    has_core_acl: bool,
    history: Rc<RefCell<History>>,
    program: RefCell<Rc<Pausable>>,
    scripts: Scripts,
    run_id: Cell<u64>,
    last_client_id: Cell<ClientId>,
    clients: RefCell<BTreeMap<ClientId, Client>>,
    /// The pending blocking pops, oldest first.
    blocked: RefCell<VecDeque<(ClientId, Vec<Bytes>)>>,
}

impl Server {
    pub(super) const PORT: u16 = 6379;

    pub(super) fn new(host: Host, has_core_acl: bool, history: Rc<RefCell<History>>) -> Self {
        let database = Rc::default();
        Self {
            host,
            scripts: Scripts::new(Rc::clone(&database), has_core_acl),
            database,
            is_slow: Cell::new(false),
            is_leaving: Cell::new(false),
            drops_replies: Cell::new(false),
            refuses_connections: Cell::new(false),
            one_way_cut: Cell::new(None),
            pushes: Cell::new(0),
            dropped_auth_replies: Cell::new(0),
            ignores_hello: Cell::new(false),
            interceptor: RefCell::new(Box::new(|_| None)),
            has_core_acl,
            history,
            program: RefCell::default(),
            run_id: Cell::new(0),
            last_client_id: Cell::new(0),
            clients: RefCell::default(),
            blocked: RefCell::default(),
        }
    }

    /// Plants a bug by replacing `text` in every script.
    pub(super) fn change_scripts(&self, text: &'static str, replacement: &'static str) {
        self.scripts.change.set(Some((text, replacement)));
    }

    /// Returns the broker's current process.
    pub(super) fn program(&self) -> Rc<Pausable> {
        Rc::clone(&self.program.borrow())
    }

    /// Returns a new server process, which must be run on this broker's host.
    pub(super) fn start(self: &Rc<Self>) -> impl Future<Output = ()> + use<> {
        self.program.take();
        self.run_id.set(random());
        self.is_leaving.set(false);
        self.clients.take();
        self.blocked.take();
        let server = Rc::clone(self);
        async move { server.program().run(server.listen()).await }
    }

    pub(super) fn close_connections(&self, part_of_name: &str) {
        self.clients
            .borrow_mut()
            .retain(|_, client| !client.name.contains(part_of_name));
    }

    pub(super) fn mute_connections(&self, part_of_name: &str) {
        for client in self.clients.borrow_mut().values_mut() {
            client.is_muted |= client.name.contains(part_of_name);
        }
    }

    pub(super) fn ignore_connections(&self, part_of_name: &str) {
        for client in self.clients.borrow_mut().values_mut() {
            client.is_ignored |= client.name.contains(part_of_name);
        }
    }

    pub(super) fn slow_down_connections(&self, part_of_name: &str) {
        for client in self.clients.borrow_mut().values_mut() {
            client.is_slow |= client.name.contains(part_of_name);
        }
    }

    pub(super) fn count_connections(&self, part_of_name: &str) -> usize {
        let clients = self.clients.borrow();
        clients
            .values()
            .filter(|client| client.name.contains(part_of_name))
            .count()
    }

    pub(super) fn cut_connections(&self, part_of_name: &str, cut: Option<Direction>) {
        let mut clients = self.clients.borrow_mut();
        let named = clients
            .values_mut()
            .filter(|client| client.name.contains(part_of_name));
        named.for_each(|client| client.cut = cut);
    }

    pub(super) fn reject_writes(&self, part_of_name: &str, error: &'static str) {
        for client in self.clients.borrow_mut().values_mut() {
            if client.name.contains(part_of_name) {
                client.write_error = Some(error);
            }
        }
    }

    /// Returns the elements of all lists whose keys end with `suffix`.
    pub(super) fn lists_ending_with(&self, suffix: &str) -> Vec<Bytes> {
        self.database
            .borrow()
            .elements(|key| key.ends_with(suffix.as_bytes()))
    }

    pub(super) fn delayed_packets(&self) -> Vec<Bytes> {
        self.database
            .borrow()
            .members(|key| key.ends_with(b":delayed"))
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        let request = ["EXISTS", key].map(|word| Bytes::copy_from_slice(word.as_bytes()));
        let mut database = self.database.borrow_mut();
        database.now = now();
        database.execute(&request) == Reply::Integer(1)
    }

    /// Returns the number of subscribers.
    pub(super) fn publish(&self, channel: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> i64 {
        let [channel, payload] = [channel.as_ref(), payload.as_ref()].map(Bytes::copy_from_slice);
        let event = Reply::Array(vec![
            bulk_string("message"),
            Reply::String(channel.clone()),
            Reply::String(payload),
        ]);
        let clients = self.clients.borrow();
        let subscribers = clients
            .values()
            .filter(|client| client.channels.contains(&channel));
        subscribers
            .filter(|client| client.pushes.send(event.clone()).is_ok())
            .count() as i64
    }

    fn client_list(&self) -> String {
        let line = |(id, client): (&ClientId, &Client)| format!("id={id} name={}\n", client.name);
        self.clients.borrow().iter().map(line).collect()
    }

    /// Runs a command without a simulated connection, for the drain model.
    pub(super) fn execute_directly(&self, command: &Cmd) {
        let request = Vec::from_iter(args(command).map(Bytes::copy_from_slice));
        let reply = self.database.borrow_mut().execute(&request);
        assert_eq!(reply.error(), None);
        self.serve_blocked();
    }

    async fn listen(self: &Rc<Self>) {
        let listener = TcpListener::bind(("0.0.0.0", Self::PORT)).await.unwrap();
        while let Ok((mut socket, _)) = listener.accept().await {
            let server = Rc::clone(self);
            spawn_local(async move {
                if server.refuses_connections.get() {
                    socket
                        .write_all(b"-ERR max number of clients reached\r\n")
                        .await
                        .ok();
                    return;
                }
                let (client, pushes) = server.add_client();
                server.serve(client, socket, pushes).await;
                server.clients.borrow_mut().remove(&client);
                server.unblock(client);
            });
        }
    }

    fn add_client(&self) -> (ClientId, mpsc::UnboundedReceiver<Reply>) {
        let (pushes, receiver) = mpsc::unbounded_channel();
        self.last_client_id.update(|id| id + 1);
        let id = self.last_client_id.get();
        self.clients.borrow_mut().insert(
            id,
            Client {
                name: String::new(),
                channels: Vec::new(),
                is_muted: false,
                is_ignored: false,
                is_slow: false,
                cut: None,
                write_error: None,
                pushes,
            },
        );
        (id, receiver)
    }

    /// Serves a connection until it closes.
    async fn serve(
        &self,
        client: ClientId,
        mut socket: TcpStream,
        mut pushes: mpsc::UnboundedReceiver<Reply>,
    ) -> Option<()> {
        let mut input = BytesMut::new();
        let mut parser = Parser::new(MAX_COMMAND_BYTES);
        let mut output = Vec::new();
        let mut blocked_until = None;
        let mut has_quit = false;
        let peer = socket.peer_addr().ok()?.ip();
        let is_cut = |direction| {
            let own_cut = self.clients.borrow().get(&client).and_then(|own| own.cut);
            own_cut == Some(direction) || self.one_way_cut.get() == Some((peer, direction))
        };
        loop {
            if self.clients.borrow().get(&client)?.is_ignored {
                input.clear();
            }
            while blocked_until.is_none()
                && !is_cut(Direction::ToBroker)
                && let Some(request) = parser.take(&mut input).unwrap()
            {
                let request =
                    Vec::from_iter(request.items().iter().filter_map(Reply::bytes).cloned());
                has_quit |= request[0] == "QUIT";
                match self.execute(client, &request) {
                    // Since 7.2, Redis drops this reply if it has other output (redis/redis#15640).
                    Some(Reply::Error(_)) if request[0] == "AUTH" && !output.is_empty() => {
                        self.dropped_auth_replies.update(|count| count + 1)
                    }
                    Some(_) if request[0] == "HELLO" && self.ignores_hello.get() => {}
                    Some(reply) => encode(&reply, &mut output),
                    None => {
                        blocked_until =
                            Some(Instant::now() + Duration::from_secs_f64(number(request.last()?)))
                    }
                }
            }
            if !output.is_empty() && self.drops_replies.get() {
                return None;
            }
            if self.clients.borrow().get(&client)?.is_muted {
                output.clear();
            } else if !is_cut(Direction::FromBroker) {
                let is_slow = self.is_slow.get() || self.clients.borrow().get(&client)?.is_slow;
                Self::write(&mut socket, &output, is_slow).await?;
                output.clear();
            }
            if has_quit {
                return None;
            }

            let timed_out = async {
                match blocked_until {
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            input.reserve(4096);
            select! {
                biased;
                pushed = pushes.recv() => {
                    encode(&pushed?, &mut output);
                    blocked_until = None;
                }
                () = sleep(CUT_POLL_INTERVAL), if is_cut(Direction::FromBroker) || is_cut(Direction::ToBroker) => {}
                count = socket.read_buf(&mut input), if !is_cut(Direction::ToBroker) => {
                    let count = count.ok().filter(|count| *count > 0)?;
                    if self.is_slow.get() {
                        // Only add latency to the first chunk, since later ones were already in
                        // transit while we slept.
                        let is_first_part = input.len() == count && parser.reply_bytes() == 0;
                        sleep(SLOW_LATENCY * u32::from(is_first_part) + ms((count / SLOW_BYTES_PER_MS) as u64)).await;
                    }
                }
                () = timed_out => drop(self.unblock(client)),
            }
        }
    }

    async fn write(socket: &mut TcpStream, bytes: &[u8], is_slow: bool) -> Option<()> {
        if bytes.is_empty() || !is_slow {
            return socket.write_all(bytes).await.ok();
        }
        sleep(SLOW_LATENCY).await;
        for part in bytes.chunks(20 * SLOW_BYTES_PER_MS) {
            sleep(ms((part.len() / SLOW_BYTES_PER_MS) as u64)).await;
            socket.write_all(part).await.ok()?;
        }
        Some(())
    }

    /// Returns `None` if the command blocks, in which case its reply arrives through `pushes`.
    fn execute(&self, client: ClientId, request: &[Bytes]) -> Option<Reply> {
        self.database.borrow_mut().now = now();
        let mut reply = Some(self.reply_to(client, request));
        if matches!(&request[0][..], b"BRPOP" | b"BLMOVE") && reply == Some(Reply::Nil) {
            self.blocked
                .borrow_mut()
                .push_back((client, request.to_vec()));
            reply = None;
        }
        self.history
            .borrow_mut()
            .detail((self.host, client, &request[0], request.len()), || {
                self.describe(client, request, reply.as_ref())
            });
        self.serve_blocked();
        reply
    }

    fn reply_to(&self, client: ClientId, request: &[Bytes]) -> Reply {
        if let Some(reply) = self.interceptor.borrow()(request) {
            return reply;
        }
        if self.has_core_acl && !database::is_in_core_acl(request) {
            return Reply::Error("NOPERM this user has no permissions to run the command".into());
        }
        let mut clients = self.clients.borrow_mut();
        let subcommand = request.get(1).map_or(&[][..], |argument| &argument[..]);
        let own = clients.get_mut(&client);
        if let Some(error) = own.as_ref().and_then(|own| own.write_error)
            && (request[0] == "EVAL" || database::is_write(&request[0]))
        {
            return Reply::Error(error.into());
        }
        match (&request[0][..], subcommand, own) {
            (_, _, None) | (b"QUIT", ..) => ok(),
            (b"PING", _, Some(own)) if !own.channels.is_empty() => {
                Reply::Array(vec![bulk_string("pong"), bulk_string("")])
            }
            (b"PING", ..) => bulk_string("PONG"),
            (b"HELLO", ..) => Reply::Array(vec![bulk_string("proto"), Reply::Integer(2)]),
            (b"INFO", ..) => bulk_string(&format!(
                "run_id:{:040x}\r\nrole:master\r\n",
                self.run_id.get()
            )),
            (b"CONFIG", b"GET", _) if request[2] == "list-compress-depth" => {
                Reply::Array(vec![Reply::String(request[2].clone()), bulk_string("0")])
            }
            (b"CLIENT", b"ID", _) => Reply::Integer(client),
            (b"CLIENT", b"SETNAME", Some(own)) => {
                own.name = String::from_utf8_lossy(&request[2]).into_owned();
                ok()
            }
            (b"CLIENT", b"LIST", _) => {
                drop(clients);
                bulk_string(&self.client_list())
            }
            (b"CLIENT", b"UNBLOCK", _) => {
                drop(clients);
                Reply::Integer(self.unblock(number(&request[2]) as ClientId).into())
            }
            (b"SUBSCRIBE", _, Some(own)) => {
                own.channels = request[1..].to_vec();
                let confirm = |index: usize| {
                    let channel = Reply::String(request[index].clone());
                    let count = Reply::Integer(index as i64);
                    Reply::Array(vec![bulk_string("subscribe"), channel, count])
                };
                for index in 2..request.len() {
                    own.pushes.send(confirm(index)).ok();
                }
                confirm(1)
            }
            (b"UNSUBSCRIBE", _, Some(own)) => {
                own.channels.retain(|channel| *channel != request[1]);
                let channel = Reply::String(request[1].clone());
                let count = Reply::Integer(own.channels.len() as i64);
                Reply::Array(vec![bulk_string("unsubscribe"), channel, count])
            }
            (b"PUBLISH", ..) => {
                drop(clients);
                Reply::Integer(self.publish(&request[1], &request[2]))
            }
            (b"EVAL", ..) => {
                let reply = self.scripts.evaluate(request);
                if request[1] == REMOVE_STRANDED.code() {
                    self.history.borrow_mut().removals.push((self.host, now()));
                }
                if request[1] == POSITIONS.code() && reply.items().contains(&Reply::Integer(-1)) {
                    self.history
                        .borrow_mut()
                        .blind_polls
                        .push((self.host, now()));
                }
                reply
            }
            (name, ..) => {
                self.pushes
                    .update(|count| count + usize::from(name == b"LPUSH"));
                self.database.borrow_mut().execute(request)
            }
        }
    }

    /// Hands new elements to the longest-waiting pops, as Redis does after each command.
    fn serve_blocked(&self) {
        let clients = self.clients.borrow();
        self.blocked.borrow_mut().retain(|(id, request)| {
            let Some(client) = clients.get(id) else {
                return false;
            };
            let mut database = self.database.borrow_mut();
            if !database.has(&request[1]) {
                return true;
            }
            // Redis only checks `maxmemory` when a command arrives, not when it's unblocked.
            let reply = database.execute_even_if_full(request);
            self.history.borrow_mut().detail(id, || {
                format!("{} serves the pop of {}", self.host, client.name)
            });
            client.pushes.send(reply).ok();
            false
        });
    }

    /// Answers a client's blocking pop with nil. Returns false if it wasn't blocked.
    fn unblock(&self, client: ClientId) -> bool {
        let mut blocked = self.blocked.borrow_mut();
        let position = blocked.iter().position(|(id, _)| *id == client);
        let was_blocked = position
            .and_then(|position| blocked.remove(position))
            .is_some();
        if was_blocked && let Some(client) = self.clients.borrow().get(&client) {
            client.pushes.send(Reply::Nil).ok();
        }
        was_blocked
    }

    fn describe(&self, client: ClientId, request: &[Bytes], reply: Option<&Reply>) -> String {
        let clients = self.clients.borrow();
        let mut line = format!(
            "{} [{}]",
            self.host,
            clients.get(&client).map_or("", |client| &client.name)
        );
        for (position, argument) in request.iter().enumerate() {
            let is_script = position == 1 && request[0] == "EVAL";
            let shown = argument.trim_ascii_start();
            write!(
                line,
                " {}",
                shown[..shown.len().min(if is_script { 40 } else { 100 })].escape_ascii()
            )
            .unwrap();
        }
        let reply = reply.map_or("blocks".into(), |reply| format!("{reply:?}"));
        format!("{line} -> {reply:.300}")
    }
}

fn encode(reply: &Reply, output: &mut Vec<u8>) {
    use std::io::Write;

    match reply {
        Reply::Nil => output.extend(b"$-1\r\n"),
        Reply::Integer(number) => write!(output, ":{number}\r\n").unwrap(),
        Reply::TooLarge(_) => unreachable!("only the parser makes this"),
        Reply::Error(error) => write!(output, "-{error}\r\n").unwrap(),
        Reply::String(text) => {
            write!(output, "${}\r\n", text.len()).unwrap();
            output.extend_from_slice(text);
            output.extend(b"\r\n");
        }
        Reply::Array(items) => {
            write!(output, "*{}\r\n", items.len()).unwrap();
            items.iter().for_each(|item| encode(item, output));
        }
    }
}
