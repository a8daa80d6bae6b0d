//! Chooses a connection's credentials, and decides when to reauthenticate.
//!
//! Most brokers have fixed credentials, but the manager's `credentials` option lets a user function
//! supply tokens. It runs on the event loop and may be slow or fail, so three rules apply:
//!
//! 1. Each new connection calls the function.
//! 2. If it fails or is slow, the connection falls back on its broker's last token, unless that has
//!    expired or been rejected. This way, a blocked event loop or provider outage doesn't cut off a
//!    broker.
//! 3. An open connection calls it again halfway through its token's remaining lifetime.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use imqueue_common::Level;
use imqueue_redis::{RedisErrorKind, describe_auth_error};
use redis::{Cmd, cmd};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use crate::api::log_code::LogCode;
use crate::api::mailbox::Mailbox;
use crate::client::resp::Reply;
use crate::{Auth, Credentials, CredentialsQuery, Notification};

/// Timeout for the `credentials` callback. It leaves room for a request to a cloud provider.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a new connection waits before falling back on the last token. It's well below the five
/// missed heartbeats after which other consumers would retry our leases.
const LAST_TOKEN_AFTER: Duration = Duration::from_secs(1);

/// Keeps renewals from spinning when a caching provider returns the same token until it expires.
const MIN_RENEWAL_DELAY: Duration = Duration::from_millis(250);

/// The renewal interval once the token has expired, if Redis leaves the connection open. By then,
/// the provider has been failing for a while, so we avoid flooding it.
const EXPIRED_RENEWAL_DELAY: Duration = Duration::from_secs(5);

/// Credentials and their expiry time on our own clock.
#[derive(Clone)]
pub(crate) struct Token {
    credentials: Credentials,
    expires_at: Option<Instant>,
}

impl Token {
    fn new(credentials: Credentials) -> Self {
        let expires_at = credentials
            .lifetime
            .and_then(|lifetime| Instant::now().checked_add(lifetime));
        Self {
            credentials,
            expires_at,
        }
    }

    pub(crate) fn auth_command(&self) -> Cmd {
        let Credentials { user, password, .. } = &self.credentials;
        cmd("AUTH").arg(user).arg(password).clone()
    }

    /// Returns the error in a reply to AUTH, with the password redacted. As in core, sending a
    /// password that Redis doesn't need isn't an error.
    pub(crate) fn rejection_in(&self, reply: &Reply) -> Option<String> {
        let error = reply.error()?;
        let Credentials { user, password, .. } = &self.credentials;
        (!reply.is_error(RedisErrorKind::PasswordNotNeeded))
            .then(|| describe_auth_error(error, user.as_deref(), password))
    }

    pub(crate) fn expires(&self) -> bool {
        self.expires_at.is_some()
    }

    fn has_expired(&self) -> bool {
        self.expires_at
            .is_some_and(|expiry| expiry <= Instant::now())
    }
}

/// Calls the user's `credentials` function on the event loop. There's one per transport.
pub(crate) struct CredentialsProvider {
    mailbox: Arc<Mailbox>,
    last_id: Cell<u64>,
    /// Unanswered queries, by ID.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Result<Credentials, String>>>>,
}

impl CredentialsProvider {
    pub(crate) fn new(mailbox: Arc<Mailbox>) -> Rc<Self> {
        Rc::new(Self {
            mailbox,
            last_id: Cell::new(0),
            waiting: RefCell::default(),
        })
    }

    /// Completes a query, unless it has already timed out.
    pub(crate) fn on_answer(&self, id: u64, result: Result<Credentials, String>) {
        if let Some(asker) = self.waiting.borrow_mut().remove(&id) {
            asker.send(result).ok();
        }
    }

    async fn ask(&self, query: CredentialsQuery) -> Result<Credentials, String> {
        let id = self.last_id.get() + 1;
        let (asker, answer) = oneshot::channel();
        self.last_id.set(id);
        self.waiting.borrow_mut().insert(id, asker);
        self.mailbox
            .emit(Notification::CredentialsWanted(id, query));
        let result = timeout(PROVIDER_TIMEOUT, answer).await;
        self.waiting.borrow_mut().remove(&id);
        match result {
            Ok(Ok(result)) => result,
            _ => Err(format!("did not return within {PROVIDER_TIMEOUT:?}")),
        }
    }
}

/// Supplies the credentials for every connection to one broker.
pub(crate) struct Authenticator {
    endpoint: Arc<str>,
    pub(crate) auth: RefCell<Auth>,
    provider: Rc<CredentialsProvider>,
    /// The provider's newest token. Cleared when Redis rejects an AUTH.
    last_token: RefCell<Option<Token>>,
}

impl Authenticator {
    pub(crate) fn new(
        endpoint: Arc<str>,
        auth: Auth,
        provider: Rc<CredentialsProvider>,
    ) -> Rc<Self> {
        Rc::new(Self {
            endpoint,
            auth: RefCell::new(auth),
            provider,
            last_token: RefCell::default(),
        })
    }

    /// Returns `None` if this broker doesn't need authentication.
    pub(crate) async fn for_new_connection(self: &Rc<Self>) -> io::Result<Option<Token>> {
        let query = match self.auth.borrow().clone() {
            Auth::None => return Ok(None),
            Auth::Fixed(credentials) => return Ok(Some(Token::new(credentials))),
            Auth::Provided(query) => query,
        };
        // Use a separate task, so that a late answer is still cached and a timeout is still logged.
        let mut asking = spawn_local(Rc::clone(self).ask(query));
        let result = match timeout(LAST_TOKEN_AFTER, &mut asking).await {
            Ok(result) => result?,
            Err(_) => match self.usable_last_token() {
                Some(token) => Ok(token),
                None => asking.await?,
            },
        };
        result
            .or_else(|error| self.usable_last_token().ok_or(error))
            .map(Some)
    }

    /// Forgets the last token, which isn't worth trying once Redis has rejected one.
    pub(crate) fn on_rejected(&self) {
        self.last_token.take();
    }

    fn usable_last_token(&self) -> Option<Token> {
        let last_token = self.last_token.borrow().clone();
        last_token.filter(|token| !token.has_expired())
    }

    async fn ask(self: Rc<Self>, query: CredentialsQuery) -> io::Result<Token> {
        match self.provider.ask(query).await {
            Ok(credentials) => {
                let token = Token::new(credentials);
                self.last_token.replace(Some(token.clone()));
                Ok(token)
            }
            Err(problem) => {
                let problem = format!("the \"credentials\" function {problem}");
                self.warn(LogCode::CredentialsFailed, &problem);
                Err(io::Error::other(problem))
            }
        }
    }

    fn warn(&self, code: LogCode, problem: &str) {
        self.provider.mailbox.emit(Notification::Log {
            level: Level::Warn,
            code,
            subject: Arc::clone(&self.endpoint),
            message: format!("{}: {problem}", self.endpoint),
            count: 0,
            cause: None,
        });
    }
}

/// Keeps an open connection authenticated. The connection sends each AUTH and reports the reply.
pub(crate) struct Renewal {
    authenticator: Rc<Authenticator>,
    /// When the last token that Redis accepted on this connection expires.
    expires_at: Instant,
    /// Resolves with the next token once it's due. `None` while an AUTH is in flight.
    next_token: Option<LocalBoxFuture<'static, Token>>,
}

impl Renewal {
    /// Schedules the renewal of a token that Redis just accepted. Returns `None` if it never
    /// expires.
    pub(crate) fn of(authenticator: &Rc<Authenticator>, token: &Token) -> Option<Self> {
        Some(Self::until(Rc::clone(authenticator), token.expires_at?))
    }

    fn until(authenticator: Rc<Authenticator>, expires_at: Instant) -> Self {
        let next_token = next_token(Rc::clone(&authenticator), expires_at).boxed_local();
        Self {
            authenticator,
            expires_at,
            next_token: Some(next_token),
        }
    }

    /// Returns the next token if it's time to send it.
    pub(crate) fn take_due_token(&mut self, task_context: &mut task::Context<'_>) -> Option<Token> {
        let Poll::Ready(token) = self.next_token.as_mut()?.poll_unpin(task_context) else {
            return None;
        };
        self.next_token = None;
        Some(token)
    }

    /// Schedules the next renewal. The connection stays open after a rejection, since its old token
    /// may still be valid.
    pub(crate) fn after_reply(self, sent: &Token, reply: &Reply) -> Option<Self> {
        let Some(rejection) = sent.rejection_in(reply) else {
            return Self::of(&self.authenticator, sent);
        };
        let problem = format!("Redis rejected the renewed credentials ({rejection})");
        self.authenticator
            .warn(LogCode::CredentialsRejected, &problem);
        self.authenticator.on_rejected();
        Some(Self::until(self.authenticator, self.expires_at))
    }

    /// An AUTH has to wait behind a blocking pop, so this limit on pops ensures that it runs in
    /// time.
    pub(crate) fn longest_block_time(&self) -> Duration {
        renewal_delay(self.expires_at) / 2
    }
}

async fn next_token(authenticator: Rc<Authenticator>, expires_at: Instant) -> Token {
    loop {
        sleep(renewal_delay(expires_at)).await;
        let Auth::Provided(query) = authenticator.auth.borrow().clone() else {
            // The broker has since switched to fixed credentials, which its next connection will
            // use.
            return std::future::pending().await;
        };
        // Use a separate task, so that the query is cleaned up even if the connection closes first.
        if let Ok(Ok(token)) = spawn_local(Rc::clone(&authenticator).ask(query)).await {
            return token;
        }
    }
}

fn renewal_delay(expires_at: Instant) -> Duration {
    match expires_at.saturating_duration_since(Instant::now()) {
        Duration::ZERO => EXPIRED_RENEWAL_DELAY,
        remaining => (remaining / 2).max(MIN_RENEWAL_DELAY),
    }
}
