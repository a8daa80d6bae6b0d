//! A pipelined Redis connection. It counts bytes so that its owner can tell a slow transfer from
//! silence, and an unsent command from one that Redis may have run. It never reconnects, so
//! commands are never repeated behind the owner's back.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::{self, MaybeUninit};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{self, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::select_ok;
use imqueue_redis::keys::{ClientName, scratch_key};
use imqueue_redis::{RedisErrorKind, Stream, Tls, describe_tls_error};
use redis::{Cmd, cmd};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::Settings;
use crate::client::credentials::{Authenticator, Renewal, Token};
use crate::client::pending_auth::PendingAuth;
use crate::client::resp::{Malformed, Parser, Reply};
use crate::scripts::EVEN_IF_FULL;
use crate::system::{SendQueue, TcpStream, into_stream};

/// Covers TCP's SYNs at 0, 1 and 3 s. After that, starting over is faster than waiting for the
/// next.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(3500);
/// Staggers connection attempts when a name has several addresses, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Covers both TLS and authentication, which take several round trips to a possibly busy Redis.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// RESP's overhead per argument: a type byte, a length and two CRLFs.
const MAX_FRAMING_BYTES: usize = 16;

/// The maximum size of one socket read.
const CHUNK_BYTES: usize = 128 * 1024;

/// The input buffer never reserves more than this multiple of the bytes that have arrived.
const MAX_RESERVE_FACTOR: usize = 8;

/// The string size limit for connections that don't read messages. It fits a CLIENT LIST of
/// 20,000 clients at 800 bytes each. On Redis 8.8, a reader in a pod takes about 550.
pub(crate) const MAX_CONTROL_STRING_BYTES: usize = 16_000_000;

/// The string size limit until the handshake completes.
const MAX_HANDSHAKE_STRING_BYTES: usize = 256 * 1024;

/// Where to connect, how to authenticate, and what to put in the client name.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    /// We use whichever address accepts the connection first.
    pub(crate) addresses: &'a [SocketAddr],
    pub(crate) server_name: &'a str,
    pub(crate) tls: Option<&'a Tls>,
    pub(crate) authenticator: &'a Rc<Authenticator>,
    pub(crate) queue: &'a str,
    pub(crate) role: &'a str,
}

/// A connection's byte counts. It isn't considered silent as long as either one is growing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Progress {
    /// Roughly how many bytes the peer has acknowledged, or on Windows, how many the OS has
    /// accepted.
    pub(crate) delivered: u64,
    pub(crate) received: u64,
}

pub(crate) struct Connection {
    pub(crate) peer: SocketAddr,
    stream: Box<dyn Stream>,
    send_queue: SendQueue,
    input: BytesMut,
    output: BytesMut,
    parser: Parser,
    /// Whether the next reply belongs to [`send_and_ignore`](Self::send_and_ignore).
    skips_reply: bool,
    /// How many commands were sent, which is also the index of the next one.
    commands_sent: u64,
    /// The index of the command that the next reply belongs to.
    next_reply_index: u64,
    /// Set while the connection is authenticated with a token that expires.
    renewal: Option<Renewal>,
    pending_auth: Option<PendingAuth>,
    /// Whether pub/sub events can arrive between replies.
    is_subscriber: bool,
    /// Total bytes written to the socket.
    pub(crate) written: u64,
    /// How many of those the OS is known to have. TLS may still be buffering the rest.
    pub(crate) flushed: u64,
    /// Total bytes read from the socket.
    pub(crate) received: u64,
}

impl Connection {
    /// Connects, authenticates and sends `first`. Also returns its reply, which may be an error.
    pub(crate) async fn open(
        target: Target<'_>,
        settings: &Settings,
        first: &Cmd,
    ) -> io::Result<(Self, Reply)> {
        let connect = connect_to_any(target.addresses);
        let socket = within(CONNECT_TIMEOUT, "no answer", connect).await?;
        // Only fetch a token once TCP has connected. That way, retrying a dead broker doesn't waste
        // tokens, and a slow provider can't hide that the broker is dead.
        let token = target.authenticator.for_new_connection().await?;

        within(HANDSHAKE_TIMEOUT, "not ready", async {
            let mut connection = Self {
                send_queue: SendQueue::of(&socket),
                peer: socket.peer_addr()?,
                stream: into_stream(socket, target.server_name, target.tls).await?,
                input: BytesMut::new(),
                output: BytesMut::new(),
                parser: Parser::new(MAX_HANDSHAKE_STRING_BYTES),
                skips_reply: false,
                commands_sent: 0,
                next_reply_index: 0,
                renewal: None,
                pending_auth: None,
                is_subscriber: args(first).next() == Some(b"SUBSCRIBE"),
                written: 0,
                flushed: 0,
                received: 0,
            };
            let name = ClientName::format(target.queue, target.role, &settings.owner);
            let reply = connection
                .handshake(target.authenticator, token, &name, first)
                .await?;
            connection.parser.max_string_bytes = MAX_CONTROL_STRING_BYTES;
            Ok((connection, reply))
        })
        .await
    }

    async fn handshake(
        &mut self,
        authenticator: &Rc<Authenticator>,
        token: Option<Token>,
        name: &str,
        first: &Cmd,
    ) -> io::Result<Reply> {
        if let Some(token) = &token {
            self.send(&token.auth_command());
        }
        self.send(&cmd("PING"));
        self.send(cmd("CLIENT").arg("SETNAME").arg(name));
        // RESP2 doesn't allow AUTH while subscribed, and briefly unsubscribing would lose events.
        let needs_resp3 = self.is_subscriber && token.as_ref().is_some_and(Token::expires);
        if needs_resp3 {
            self.send(&command("HELLO", 3));
        }
        self.send(first);

        if let Some(token) = &token
            && let Some(rejection) = token.rejection_in(&self.reply().await?)
        {
            authenticator.on_rejected();
            return Err(io::Error::other(rejection));
        }
        match self.reply().await? {
            Reply::String(text) if text == "PONG" => {}
            reply if reply.is_forbidden() => {}
            Reply::Error(error) => return Err(io::Error::other(error)),
            _ => return Err(not_redis()),
        }
        // Ignore the reply to CLIENT SETNAME, since an ACL may forbid it.
        self.reply().await?;
        if needs_resp3 {
            // Ignore errors here too. Without RESP3, every renewal is rejected, and that gets
            // logged.
            self.reply().await?;
        }
        let reply = self.reply().await?;
        self.renewal = token.and_then(|token| Renewal::of(authenticator, &token));
        Ok(reply)
    }

    /// How long a pop can block without risking that the token expires in the meantime.
    pub(crate) fn longest_block_time(&self) -> Duration {
        self.renewal
            .as_ref()
            .map_or(Duration::MAX, Renewal::longest_block_time)
    }

    /// Sends a new token if one is due. The connection's owner never sees these commands or their
    /// replies.
    fn reauthenticate_if_due(&mut self, task_context: &mut task::Context<'_>) {
        let renewal = self.renewal.as_mut();
        let Some(token) = renewal.and_then(|renewal| renewal.take_due_token(task_context)) else {
            return;
        };
        debug!(peer = %self.peer, "renewing a connection's credentials");
        let index = self.commands_sent;
        self.send(&token.auth_command());
        self.send(&cmd("HELLO"));
        self.pending_auth = Some(PendingAuth::new(index, token));
    }

    /// Swallows the replies to renewals and ignored commands, and returns all others.
    fn filter_reply(
        &mut self,
        reply: Reply,
        task_context: &task::Context<'_>,
    ) -> io::Result<Option<Reply>> {
        if self.is_subscriber && is_push(&reply) {
            return Ok(Some(reply));
        }
        if let Some(auth) = &mut self.pending_auth
            && auth.index == self.next_reply_index
        {
            let Some(outcome) = auth.on_reply(reply) else {
                return Ok(None);
            };
            let renewal = self.renewal.take();
            self.renewal =
                renewal.and_then(|renewal| renewal.after_reply(&auth.token, &outcome.reply));
            if !outcome.is_in_step {
                return Err(io::Error::other(
                    "cannot tell which replies belong to a credential renewal",
                ));
            }
            self.pending_auth = None;
            // Move past the AUTH and the HELLO, whether or not both were answered.
            self.next_reply_index += 2;
            // Poll again to start the next renewal's timer.
            task_context.waker().wake_by_ref();
            return Ok(None);
        }
        self.next_reply_index += 1;
        match reply.error() {
            // Some providers revoke a session but leave its connection open, so we have to
            // reconnect.
            Some(error) if RedisErrorKind::of(error) == RedisErrorKind::PasswordMissing => {
                Err(io::Error::other(error))
            }
            _ if mem::take(&mut self.skips_reply) => Ok(None),
            _ => Ok(Some(reply)),
        }
    }

    /// Sets the size above which strings in replies are skipped. Defaults to
    /// [`MAX_CONTROL_STRING_BYTES`].
    pub(crate) fn set_max_string_bytes(&mut self, bytes: usize) {
        self.parser.max_string_bytes = bytes;
    }

    /// Leaves room in each reply for a batch of this size, besides its largest message.
    pub(crate) fn allow_batches_of(&mut self, bytes: usize) {
        self.parser.batch_bytes = bytes;
    }

    /// Buffers a command. The buffer is only flushed while a caller is waiting for a reply.
    pub(crate) fn send(&mut self, command: &Cmd) {
        self.write_command(command.args_iter().len(), || args(command));
    }

    /// Like [`send`](Self::send), but avoids the extra copy of each packet that a [`Cmd`] makes.
    pub(crate) fn send_args(&mut self, args: &[&[u8]]) {
        self.write_command(args.len(), || args.iter().copied());
    }

    fn write_command<'a, Args: Iterator<Item = &'a [u8]>>(
        &mut self,
        count: usize,
        args: impl Fn() -> Args,
    ) {
        self.commands_sent += 1;
        let bytes: usize = args().map(|arg| arg.len() + MAX_FRAMING_BYTES).sum();
        self.output.reserve(bytes + MAX_FRAMING_BYTES);
        let mut digits = itoa::Buffer::new();
        let mut write = |parts: &[&[u8]]| {
            parts
                .iter()
                .for_each(|part| self.output.extend_from_slice(part))
        };
        write(&[b"*", digits.format(count).as_bytes(), b"\r\n"]);
        for arg in args() {
            write(&[
                b"$",
                digits.format(arg.len()).as_bytes(),
                b"\r\n",
                arg,
                b"\r\n",
            ]);
        }
    }

    /// Sends a command and discards its reply. Does nothing if the previous one is still
    /// unanswered. No other reply may be pending.
    pub(crate) fn send_and_ignore(&mut self, command: &Cmd) {
        if !mem::replace(&mut self.skips_reply, true) {
            self.send(command);
        }
    }

    /// Total bytes passed to [`send`](Self::send), whether or not they've been written.
    pub(crate) fn queued(&self) -> u64 {
        self.written + self.output.len() as u64
    }

    /// Discards the unwritten commands from this position in the output stream on.
    pub(crate) fn cancel_from(&mut self, position: u64) {
        self.output.truncate((position - self.written) as usize);
    }

    pub(crate) fn stop_renewing_credentials(&mut self) {
        self.renewal = None;
    }

    /// Fails if `collected`, the total size of a caller's replies, exceeds the limit for a single
    /// one.
    pub(crate) fn check_collected(&self, collected: usize) -> io::Result<()> {
        match collected > self.parser.max_reply_bytes() {
            true => Err(io::Error::other("the replies are too large")),
            false => Ok(()),
        }
    }

    /// Fails if any commands are still unsent. Call this once they've all been answered, or a peer
    /// that replies without reading could make the buffer grow forever.
    pub(crate) fn check_all_sent(&self) -> io::Result<()> {
        match self.output.is_empty() {
            true => Ok(()),
            false => Err(not_redis()),
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress {
            delivered: self.written.saturating_sub(self.send_queue.bytes()),
            received: self.received,
        }
    }

    /// Waits for the next reply. This is cancel safe.
    pub(crate) async fn reply(&mut self) -> io::Result<Reply> {
        poll_fn(|task_context| self.poll_reply(task_context)).await
    }

    pub(crate) fn poll_reply(
        &mut self,
        task_context: &mut task::Context<'_>,
    ) -> Poll<io::Result<Reply>> {
        self.reauthenticate_if_due(task_context);
        // Keep reading after a failed write, since a reply that already arrived may explain it.
        let write_error = match self.poll_flush(task_context) {
            Poll::Ready(Err(error)) => Some(error),
            _ => None,
        };
        loop {
            // All connections share one thread, so don't let a flood of replies starve the others.
            let budget = ready!(coop::poll_proceed(task_context));
            if let Some(reply) = self
                .parser
                .take(&mut self.input)
                .map_err(|Malformed| not_redis())?
            {
                budget.made_progress();
                if self.input.is_empty() {
                    // Free the buffer while the connection is idle.
                    self.input = BytesMut::new();
                }
                match self.filter_reply(reply, task_context)? {
                    Some(reply) => return Poll::Ready(Ok(reply)),
                    None => continue,
                }
            }
            drop(budget);
            // Growing gradually would leave behind as much garbage as the buffer holds, so reserve a
            // large string's full size, but only once enough has arrived to believe it.
            let wanted = self.parser.wanted_input_bytes();
            if wanted > self.input.capacity().max(CHUNK_BYTES)
                && wanted / MAX_RESERVE_FACTOR <= self.input.len()
            {
                self.input.reserve(wanted + CHUNK_BYTES - self.input.len());
            }
            let mut chunk = [MaybeUninit::uninit(); CHUNK_BYTES];
            let mut chunk = ReadBuf::uninit(&mut chunk);
            match (
                Pin::new(&mut self.stream).poll_read(task_context, &mut chunk)?,
                chunk.filled(),
            ) {
                (Poll::Pending, _) => {
                    return write_error.map_or(Poll::Pending, |error| Poll::Ready(Err(error)));
                }
                (_, []) => return Poll::Ready(Err(io::Error::other("the connection was closed"))),
                (_, bytes) => {
                    self.received += bytes.len() as u64;
                    self.input.extend_from_slice(bytes);
                }
            }
        }
    }

    /// Writes what the socket takes right now, for an owner that isn't reading. The next read finds
    /// any error.
    pub(crate) fn flush_now(&mut self) {
        let _ = self.poll_flush(&mut task::Context::from_waker(task::Waker::noop()));
    }

    fn poll_flush(&mut self, task_context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        let writing = self.poll_write(task_context)?;
        ready!(Pin::new(&mut self.stream).poll_flush(task_context))?;
        self.flushed = self.written;
        writing.map(Ok)
    }

    fn poll_write(&mut self, task_context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let count = ready!(Pin::new(&mut self.stream).poll_write(task_context, &self.output))?;
            if count == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            self.written += count as u64;
            self.output.advance(count);
        }
        self.output = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

/// Whether a subscription's reply comes on top of the one per command. That's an event, or the
/// confirmation of a SUBSCRIBE's second channel. That's the spare one, whose name isn't UTF-8.
fn is_push(reply: &Reply) -> bool {
    match reply.items() {
        [kind, channel, Reply::Integer(_)] => {
            kind.as_str() == Some("subscribe") && channel.as_str().is_none()
        }
        items => items.first().and_then(Reply::as_str) == Some("message"),
    }
}

pub(crate) fn command(name: &str, args: impl redis::ToRedisArgs) -> Cmd {
    // Most commands fit, which saves reallocating for each argument.
    let mut command = Cmd::with_capacity(6, 256);
    command.arg(name).arg(args);
    command
}

pub(crate) fn args(command: &Cmd) -> impl Iterator<Item = &[u8]> {
    command.args_iter().filter_map(|arg| match arg {
        redis::Arg::Simple(bytes) => Some(bytes),
        _ => None,
    })
}

/// Wraps a command in a script so that Redis accepts it even when out of memory. The ACL must allow
/// the queue's scratch key.
pub(crate) fn even_if_full(queue: &str, command: &Cmd) -> Cmd {
    EVEN_IF_FULL.eval(scratch_key(queue), Vec::from_iter(args(command)))
}

/// Formats an error for the log, using the names that Node.js users will recognize.
pub(crate) fn describe(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => "ECONNREFUSED".into(),
        ErrorKind::ConnectionReset => "ECONNRESET".into(),
        _ => describe_tls_error(error).unwrap_or_else(|| error.to_string()),
    }
}

async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let attempt = async |(address, index): (&SocketAddr, u32)| {
        if index > 0 {
            sleep(ATTEMPT_DELAY * index).await;
        }
        TcpStream::connect(*address).await
    };
    if addresses.is_empty() {
        return Err(ErrorKind::AddrNotAvailable.into());
    }
    let attempts = addresses.iter().zip(0..).map(attempt).map(Box::pin);
    let (socket, _slower_attempts) = select_ok(attempts).await?;
    Ok(socket)
}

fn not_redis() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "this is not a Redis server, or it uses TLS",
    )
}

/// Runs `step` with a timeout, which fails with "{problem} in {time}".
pub(crate) async fn within<T>(
    time: Duration,
    problem: &str,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| io::Error::new(ErrorKind::TimedOut, format!("{problem} in {time:?}"));
    timeout(time, step).await.map_err(late)?
}
