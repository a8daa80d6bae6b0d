//! Connects and authenticates to Redis over TCP, TLS or a Unix socket.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use imqueue_common::lookup_host;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError, cmd,
};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::{
    ConnectionAddr, ConnectionInfo, RedisErrorKind, Tls, describe_auth_error, describe_tls_error,
};

/// The default reply size limit. Anyone can announce a server that sends an endless reply, and the
/// `redis` crate would buffer all of it.
const MAX_REPLY_BYTES: usize = 256 * 1024;

/// Why a connection or a command failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// An error reply.
    #[error("{code} {detail}")]
    Reply {
        /// The first word of the reply, such as `NOAUTH`.
        code: String,
        /// The rest of the reply.
        detail: String,
    },
    /// The server didn't reply within this timeout.
    #[error("no reply in {0:?}")]
    Timeout(Duration),
    /// The server closed the connection.
    #[error("the connection was closed")]
    Closed,
    /// The reply was malformed or too long.
    #[error("the reply did not come from a Redis")]
    Protocol,
    /// A socket or TLS error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ClientError {
    /// Classifies an error reply. Any other error is `Other`.
    pub fn kind(&self) -> RedisErrorKind {
        match self {
            Self::Reply { .. } => RedisErrorKind::of(&self.to_string()),
            _ => RedisErrorKind::Other,
        }
    }
}

impl From<RedisError> for ClientError {
    fn from(error: RedisError) -> Self {
        let replies = error.clone().into_server_errors().unwrap_or_default();
        match replies.first() {
            Some((_, reply)) => Self::Reply {
                code: reply.code().replace(char::is_control, " "),
                detail: reply
                    .details()
                    .unwrap_or_default()
                    .replace(char::is_control, " "),
            },
            None if !error.is_io_error() => Self::Protocol,
            None if error.is_connection_dropped() => Self::Closed,
            None => Self::Io(io::Error::other(error)),
        }
    }
}

/// A TCP stream, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Disables Nagle's algorithm and, if `tls` is set, performs the handshake and verifies the
/// certificate for `host`.
pub async fn secure(
    socket: TcpStream,
    host: &str,
    tls: Option<&Tls>,
) -> io::Result<Box<dyn Stream>> {
    socket.set_nodelay(true)?;
    let Some(tls) = tls else {
        return Ok(Box::new(socket));
    };
    let (connector, name) = tls.connector(host).map_err(io::Error::other)?;
    let explain = |error: io::Error| describe_tls_error(&error).map_or(error, io::Error::other);
    Ok(Box::new(
        connector.connect(name, socket).await.map_err(explain)?,
    ))
}

/// A connection that handles one request at a time and never reconnects.
#[derive(Debug)]
pub struct Connection {
    client: MultiplexedConnection,
    /// The task that owns the stream. It's aborted when the connection is dropped.
    driver: JoinSet<()>,
    /// Bytes remaining before the current reply hits the size limit.
    budget: Arc<AtomicUsize>,
    /// The reply size limit. Exceeding it closes the connection.
    pub max_reply_bytes: usize,
}

impl Connection {
    /// Connects and authenticates.
    pub async fn open(info: &ConnectionInfo) -> Result<Self, ClientError> {
        let mut connection = match &info.addr {
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                Self::from_stream(tokio::net::UnixStream::connect(path).await?).await?
            }
            #[cfg(not(unix))]
            ConnectionAddr::Unix(_) => return Err(io::Error::from(ErrorKind::Unsupported).into()),
            ConnectionAddr::Tcp(host, port) => {
                let addresses = Vec::from_iter(lookup_host((host.as_str(), *port)).await?);
                let stream = TcpStream::connect(&addresses[..]).await?;
                let tls = info.uses_tls.then(|| info.tls.load()).transpose();
                let tls = tls.map_err(io::Error::other)?;
                Self::from_stream(secure(stream, host, tls.as_ref()).await?).await?
            }
        };
        // Send AUTH ourselves, because the `redis` crate's handshake would hide the error reply.
        if let Some(password) = &info.password {
            let password = password.read()?;
            let auth_result = connection
                .query(cmd("AUTH").arg(&info.user).arg(&password))
                .await;
            () = auth_result.map_err(|error| match error {
                ClientError::Reply { .. } => {
                    let text =
                        describe_auth_error(&error.to_string(), info.user.as_deref(), &password);
                    let (code, detail) = text.split_once(' ').unwrap_or((&text, ""));
                    ClientError::Reply {
                        code: code.into(),
                        detail: detail.into(),
                    }
                }
                other => other,
            })?;
        }
        Ok(connection)
    }

    async fn from_stream(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
    ) -> Result<Self, ClientError> {
        let budget = Arc::new(AtomicUsize::new(MAX_REPLY_BYTES));
        let (reader, writer) = tokio::io::split(stream);
        let stream = tokio::io::join(LimitedReader(reader, Arc::clone(&budget)), writer);
        let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (client, driver) =
            MultiplexedConnection::new_with_config(&settings, stream, config).await?;
        Ok(Self {
            client,
            driver: JoinSet::from_iter([driver]),
            budget,
            max_reply_bytes: MAX_REPLY_BYTES,
        })
    }

    /// Runs a command. Error replies are returned as [`ClientError::Reply`].
    pub async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, ClientError> {
        self.budget.store(self.max_reply_bytes, Relaxed);
        Ok(command.query_async(&mut self.client).await?)
    }

    /// Runs a command, returning `None` if the server forbids it or doesn't support it.
    pub async fn query_if_allowed<T: FromRedisValue>(
        &mut self,
        command: &Cmd,
    ) -> Result<Option<T>, ClientError> {
        match self.query(command).await {
            Err(error) if error.kind().is_forbidden() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Runs a pipeline, failing if any reply is an error.
    pub async fn pipeline<T: FromRedisValue>(
        &mut self,
        commands: &Pipeline,
    ) -> Result<T, ClientError> {
        self.budget.store(self.max_reply_bytes, Relaxed);
        Ok(commands.query_async(&mut self.client).await?)
    }

    /// Waits for the server to close the connection.
    pub async fn closed(&mut self) {
        self.driver.join_next().await;
    }
}

/// Fails with [`ClientError::Timeout`] if the request takes longer than `limit`.
pub async fn with_timeout<T, E: From<ClientError>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::time::timeout(limit, request)
        .await
        .or(Err(ClientError::Timeout(limit)))?
}

/// Returns an endless sequence of delays that start at `first` and double up to eight times that.
/// Jitter adds up to 100%.
pub fn backoff(first: Duration) -> ExponentialBackoff {
    let delays = ExponentialBuilder::new()
        .with_min_delay(first)
        .with_max_delay(8 * first);
    delays.with_jitter().without_max_times().build()
}

/// A reader that fails once its byte budget runs out.
struct LimitedReader<R>(R, Arc<AtomicUsize>);

impl<R: AsyncRead + Unpin> AsyncRead for LimitedReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let budget = self.1.load(Relaxed);
        if budget == 0 {
            return Poll::Ready(Err(io::Error::new(
                ErrorKind::InvalidData,
                ClientError::Protocol,
            )));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        self.1.store(
            budget.saturating_sub(buffer.filled().len() - before),
            Relaxed,
        );
        Poll::Ready(Ok(()))
    }
}
