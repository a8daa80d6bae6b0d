//! Connects the parts that check the Redis, find its addresses and pods, and announce it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use imqueue_broker::Broker;
use imqueue_kubernetes::{Mode, Pods, PodsEvent, PodsOptions};
use imqueue_udp_net::Destination;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::advertise::Wanted;
use crate::command::{Command, to_pods};
use crate::drain;
use crate::http;
use crate::log::{Level, Log};
use crate::redis::{Health, Probe, Reason, Run, Verdict};
use crate::settings::Settings;
use crate::signals::Signals;
use crate::status::Status;

/// The longest time between two checks of the Redis, so that a new replica is soon noticed.
const LONGEST_PERIOD: Duration = Duration::from_secs(1);

/// How often to try again to announce an address after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// How long to wait at the end until every `down` is sent.
const STOP_LIMIT: Duration = Duration::from_secs(1);

/// How many HTTP requests may wait for the status.
const STATUS_REQUESTS: usize = 16;

/// Why the program could not start, or had to stop.
#[derive(Debug, Error)]
#[non_exhaustive]
pub(crate) enum RunError {
    #[error("cannot start the event loop: {0}")]
    Runtime(#[source] io::Error),
    #[error("cannot listen for signals: {0}")]
    Signals(#[source] io::Error),
    #[error("--health-port: cannot listen on {0}: {1}")]
    HealthPort(SocketAddr, #[source] io::Error),
    #[error("imq-announcer stops, because a part of it failed. This is a bug: please report it")]
    Incomplete,
    #[error("cannot follow the pods: {0}")]
    Pods(#[from] imqueue_kubernetes::StartError),
}

/// Announces the Redis until a signal comes. Then it sends `down`.
///
/// # Errors
///
/// It could not start, and nothing was announced; or it has a bug, and `down` is sent.
pub(crate) fn run(settings: Settings) -> Result<(), RunError> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(RunError::Runtime)?;
    let result = runtime.block_on(async { App::start(settings)?.run().await });
    // Do not wait for a DNS lookup.
    runtime.shutdown_background();
    result
}

struct App {
    settings: Settings,
    broker: Broker,
    /// The run of the Redis that is announced.
    run: Option<Run>,
    verdicts: watch::Receiver<Verdict>,
    wanted: watch::Receiver<Wanted>,
    services: watch::Receiver<Vec<Destination>>,
    status_requests: mpsc::Receiver<oneshot::Sender<Status>>,
    news: Arc<Notify>,
    pods: Option<Pods>,
    log: Log,
}

impl App {
    fn start(settings: Settings) -> Result<Self, RunError> {
        let log = Log::new();
        let (request, status_requests) = mpsc::channel(STATUS_REQUESTS);
        if let Some(address) = settings.health {
            let listener = http::bind(address).and_then(TcpListener::from_std);
            let listener = listener.map_err(|error| RunError::HealthPort(address, error))?;
            tokio::spawn(http::serve(listener, request));
        }
        let verdicts = watch_redis(&settings, log.clone());
        let (redirect, services) = watch::channel(settings.command.destinations());
        let unknown = Wanted::Nothing(Level::Info, Reason::Unknown.to_string());
        let (want, wanted) = watch::channel(unknown);
        let plan = settings.plan.clone();
        tokio::spawn(plan.follow(verdicts.clone(), services.clone(), want));
        let target = settings.target.clone();
        tokio::spawn(drain::finish_killed(target, verdicts.clone(), log.clone()));
        let pods = match &settings.command {
            Command::Kubernetes(options, port) => {
                Some(follow_pods(options.clone(), *port, redirect, log.clone())?)
            }
            Command::Broadcast(_) | Command::Unicast(_) => None,
        };

        let news = Arc::new(Notify::new());
        let notify = Arc::clone(&news);
        let waker = Arc::new(move || notify.notify_one());
        let mut broker = Broker::new(
            settings.name.clone(),
            settings.interval,
            settings.key_file.clone(),
            waker,
        );
        broker.set_destinations(settings.command.destinations());
        Ok(Self {
            settings,
            broker,
            run: None,
            verdicts,
            wanted,
            services,
            status_requests,
            news,
            pods,
            log,
        })
    }

    async fn run(mut self) -> Result<(), RunError> {
        let mut signals = Signals::new().map_err(RunError::Signals)?;
        let mut retry = interval(RETRY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let news = Arc::clone(&self.news);
        self.log_change(Level::Info, "checks started");
        let result = loop {
            tokio::select! {
                biased;
                () = signals.received() => break Ok(()),
                changed = self.wanted.changed() => match changed {
                    Ok(()) => self.announce(),
                    Err(_) => break Err(RunError::Incomplete),
                },
                Ok(()) = self.services.changed() => {
                    let services = self.services.borrow_and_update().clone();
                    self.broker.set_destinations(services);
                }
                () = news.notified() => self.report(),
                Some(request) = self.status_requests.recv() => {
                    // The client may have closed its connection.
                    let _ = request.send(self.status());
                }
                _ = retry.tick() => {
                    if matches!(&*self.wanted.borrow(), Wanted::Up(..)) {
                        self.announce();
                    }
                    self.log.catch_up();
                }
            }
        };
        self.broker.stop(None);
        let all_sent = async {
            while !self.broker.is_gone() {
                news.notified().await;
                self.report();
            }
        };
        timeout(STOP_LIMIT, all_sent).await.ok();
        if result.is_ok() {
            self.log
                .write_limited(Level::Info, "end", "ended by a signal");
        }
        result
    }

    /// Announces what `wanted` says. Call it again now and then: an announcer may fail to start.
    fn announce(&mut self) {
        let wanted = self.wanted.borrow_and_update().clone();
        match wanted {
            Wanted::Up(run, addresses) => {
                if self.run.replace(run) != Some(run) {
                    self.broker.stop(None);
                }
                match self.broker.announce(&addresses, self.settings.transport) {
                    Ok(false) => {}
                    Ok(true) => {
                        let (at, id) = (self.broker.addresses().join(", "), self.broker.id());
                        self.log_change(Level::Info, &format!("announced at {at} as {id}"));
                    }
                    Err(error) => self.log.write_limited(Level::Error, "start", &error),
                }
            }
            Wanted::Leaving => {
                self.broker.leave();
                self.log_change(Level::Info, "not announced: it is being drained");
            }
            Wanted::Nothing(level, reason) => {
                self.broker.stop(None);
                self.log_change(level, &format!("not announced: {reason}"));
            }
        }
    }

    /// Logs what the announcers report.
    fn report(&mut self) {
        for (level, cause, line) in self.broker.lines() {
            match cause {
                // Whoever changes the key looks for the newest line.
                "keys" => self.log.write(level, &line),
                _ => self.log.write_limited(level, cause, &line),
            }
        }
    }

    fn status(&self) -> Status {
        let pods = self.pods.as_ref().map(Pods::status);
        let not_ready_reason = match (&*self.wanted.borrow(), pods) {
            (Wanted::Nothing(_, reason), _) => Some(reason.clone()),
            (Wanted::Leaving, _) => Some("it is being drained".to_owned()),
            (_, Some(pods)) if pods.age.is_none() => {
                Some("the Kubernetes API has not answered yet".to_owned())
            }
            (_, Some(pods)) if pods.pods == 0 && pods.mode == Mode::Waiting => {
                Some("the Kubernetes API does not answer, and no pod is known".to_owned())
            }
            _ => self.broker.not_ready_reason(),
        };
        Status {
            command: self.settings.command.name(),
            redis: self.verdicts.borrow().code(),
            announced: match not_ready_reason {
                None => self.broker.addresses(),
                Some(_) => Vec::new(),
            },
            not_ready_reason,
            sent: self.broker.stats(),
            pods,
        }
    }

    fn log_change(&self, level: Level, message: &str) {
        let redis = &self.settings.target.place;
        self.log
            .write_change(level, format!("Redis at {redis}: {message}"));
    }
}

fn watch_redis(settings: &Settings, log: Log) -> watch::Receiver<Verdict> {
    let (verdict, verdicts) = watch::channel(Verdict::Silent(Reason::Unknown));
    let probe = Probe {
        target: settings.target.clone(),
        health: Health::new(
            settings.redis_timeout,
            settings.replicas,
            settings.target.place.is_local(),
        ),
        period: (settings.interval / 2).min(LONGEST_PERIOD),
        verdict,
        log,
    };
    tokio::spawn(probe.run());
    verdicts
}

fn follow_pods(
    options: PodsOptions,
    port: u16,
    redirect: watch::Sender<Vec<Destination>>,
    log: Log,
) -> Result<Pods, imqueue_kubernetes::StartError> {
    Pods::watch(options, move |event| match event {
        PodsEvent::Changed(addresses) => drop(redirect.send(to_pods(addresses, port))),
        PodsEvent::Notice { level, message } => log.write(level, &message),
    })
}
