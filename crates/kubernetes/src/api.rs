//! Queries the Kubernetes API for pods using the `kube` client.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use http::Response;
use http::header::RETRY_AFTER;
use imqueue_common::open_regular_file;
use kube::api::{ListParams, WatchParams};
use kube::client::ClientBuilder;
use kube::core::{self, WatchEvent};
use kube::{Client, Config};
use tokio::time::timeout;
use tower::util::MapResponseLayer;

use crate::failure::{Failure, Verb};
use crate::options::{ApiServer, PodsOptions, is_label};
use crate::pod::{Listing, PodList, RawPod, WatchUpdate};
use crate::watcher::{Events, Source};

/// The [`Source`] backed by the real Kubernetes API.
pub(crate) struct Api {
    options: PodsOptions,
    /// Cleared after a failure, so that the next attempt rereads its files and reconnects.
    session: Option<Session>,
}

#[derive(Clone)]
struct Session {
    client: Client,
    namespace: String,
    timeout: Duration,
    /// The last response's `Retry-After` header in seconds, or 0.
    retry_after: Arc<AtomicU32>,
}

/// Pods per request. A single pod can be 50 KB of JSON.
const PAGE_SIZE: u32 = 100;

/// Keeps a faulty API from paginating forever. A cluster has at most 150,000 pods.
const MAX_PAGES: usize = 5000;

/// Excludes finished pods, which can be numerous and don't need heartbeats.
const NOT_FINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed";

impl Api {
    pub(crate) const fn new(options: PodsOptions) -> Self {
        Self {
            options,
            session: None,
        }
    }

    fn session(&mut self) -> Result<Session, Failure> {
        if self.session.is_none() {
            self.session = Some(Session::open(&self.options)?);
        }
        Ok(self.session.clone().expect("it was just opened"))
    }

    async fn pages(&mut self) -> Result<Listing, Failure> {
        let session = self.session()?;
        let mut parameters = ListParams {
            label_selector: self.options.selector.clone(),
            field_selector: Some(NOT_FINISHED.into()),
            limit: Some(PAGE_SIZE),
            ..ListParams::default()
        };
        let mut pods = Vec::new();
        for _ in 0..MAX_PAGES {
            let request = session.pods().list(&parameters);
            let request = request.map_err(|error| Failure::Unreachable(error.to_string()))?;
            let page = session.client.request::<PodList>(request);
            let page = session.send(Verb::List, page).await?.check()?;
            pods.extend(page.pods);
            parameters.continue_token = page.next;
            if parameters.continue_token.is_none() {
                let version = page.version;
                return Ok(Listing { pods, version });
            }
        }
        Err(Failure::Protocol(format!(
            "a list of over {MAX_PAGES} pages"
        )))
    }

    async fn open(&mut self, version: &str) -> Result<Watch, Failure> {
        let parameters = WatchParams {
            label_selector: self.options.selector.clone(),
            field_selector: Some(NOT_FINISHED.into()),
            timeout: Some(self.options.watch_seconds()),
            ..WatchParams::default()
        };
        let session = self.session()?;
        let request = session.pods().watch(&parameters, version);
        let request = request.map_err(|error| Failure::Unreachable(error.to_string()))?;
        let events = session.client.request_events(request);
        let events = session.send(Verb::Watch, events).await?;
        Ok(Watch {
            events: Box::pin(events),
            session,
        })
    }

    /// Drops the connection after a failure.
    fn drop_if_failed<T>(&mut self, result: Result<T, Failure>) -> Result<T, Failure> {
        if result.is_err() {
            self.session = None;
        }
        result
    }
}

impl Session {
    /// Builds a client from the service account or `server` option, without sending anything.
    fn open(options: &PodsOptions) -> Result<Self, Failure> {
        let mut config = match &options.server {
            None => Config::incluster().map_err(|error| Failure::account(&error))?,
            Some(server) => config_for(server)?,
        };
        let own = config.default_namespace.trim();
        let namespace = options.namespace.as_deref().unwrap_or(own).to_owned();
        if !is_label(&namespace) {
            let named = format!("its namespace {namespace:?} is not valid");
            return Err(Failure::Account(named));
        }
        // Otherwise, kube silently retries for up to an hour if the API asks it to back off.
        config.default_retry = false;
        config.connect_timeout = Some(options.timeout);
        let builder = ClientBuilder::try_from(config).map_err(|error| Failure::account(&error))?;
        let retry_after = Arc::<AtomicU32>::default();
        let recorded = Arc::clone(&retry_after);
        let record = MapResponseLayer::new(move |response: Response<_>| {
            let header = response.headers().get(RETRY_AFTER);
            let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
            recorded.store(seconds.unwrap_or(0), Relaxed);
            response
        });
        Ok(Self {
            client: builder.with_layer(&record).build(),
            retry_after,
            namespace,
            timeout: options.timeout,
        })
    }

    fn pods(&self) -> core::Request {
        core::Request::new(format!("/api/v1/namespaces/{}/pods", self.namespace))
    }

    async fn send<T>(
        &self,
        verb: Verb,
        request: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, Failure> {
        match timeout(self.timeout, request).await {
            Ok(answer) => answer.map_err(|error| {
                Failure::from_kube(error, verb, &self.namespace)
                    .with_retry_after(self.retry_after.load(Relaxed))
            }),
            Err(_) => Err(Failure::TimedOut(self.timeout)),
        }
    }
}

fn config_for(server: &ApiServer) -> Result<Config, Failure> {
    // Check the files first, because kube's errors include the path, which could be a misplaced
    // token.
    for (name, path) in [("CA", &server.ca_file), ("token", &server.token_file)] {
        if let Some(Err(error)) = path.as_deref().map(open_regular_file) {
            return Err(Failure::Account(format!("the {name} file: {error}")));
        }
    }
    let url = server.url.parse();
    let mut config = Config::new(url.map_err(|error| Failure::account(&error))?);
    config.root_cert_file.clone_from(&server.ca_file);
    let token_file = server.token_file.as_ref();
    config.auth_info.token_file = token_file.map(|path| path.to_string_lossy().into_owned());
    Ok(config)
}

impl Source for Api {
    type Watch = Watch;

    async fn list(&mut self) -> Result<Listing, Failure> {
        let result = self.pages().await;
        self.drop_if_failed(result)
    }

    async fn watch(&mut self, version: &str) -> Result<Watch, Failure> {
        let result = self.open(version).await;
        self.drop_if_failed(result)
    }

    fn scope(&self) -> String {
        let namespace = self
            .session
            .as_ref()
            .map(|session| session.namespace.as_str());
        let namespace = namespace.or(self.options.namespace.as_deref());
        let scope = format!("namespace {}", namespace.unwrap_or("of this pod"));
        match &self.options.selector {
            Some(selector) => format!("{scope} with labels {selector}"),
            None => scope,
        }
    }
}

/// An open watch request.
pub(crate) struct Watch {
    events: Pin<Box<dyn Stream<Item = kube::Result<WatchEvent<RawPod>>>>>,
    session: Session,
}

impl Events for Watch {
    async fn next(&mut self) -> Result<Option<WatchUpdate>, Failure> {
        match self.events.try_next().await {
            Ok(Some(event)) => WatchUpdate::parse(event, &self.session.namespace).map(Some),
            // Watches often break, so treat that as a normal close. If the problem persists, the
            // next request will fail.
            Ok(None) | Err(kube::Error::ReadEvents(_)) => Ok(None),
            Err(error) => Err(Failure::from_kube(
                error,
                Verb::Watch,
                &self.session.namespace,
            )),
        }
    }
}
