//! The sidecar. `probe.rs` checks Redis, `advertise.rs` finds the addresses to announce, and
//! [`RedisAnnouncer`] sends the heartbeats. This file connects the three.

mod advertise;
mod http;
mod metrics;
mod probe;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imqueue_common::Level;
use imqueue_heartbeat::{HealthStatus, RedisAnnouncer};
use imqueue_kubernetes::{Pods, PodsEvent, PodsOptions};
use imqueue_membership::Scheme;
use imqueue_redis::ConnectionInfo;
use imqueue_udp::Destination;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};
use tracing::info;
use uuid::Uuid;

pub(crate) use self::advertise::Advertiser;
use self::advertise::DesiredState;
use self::metrics::Snapshot;
use self::probe::{Probe, ProbeResult};
use crate::log::{self, StateChangeLog};
use crate::signals::Signals;

/// Maximum interval between health checks.
const MAX_PROBE_PERIOD: Duration = Duration::from_secs(1);

/// How often to reapply the desired state, in case an announcer failed to start or had to wait.
const RECONCILE_PERIOD: Duration = Duration::from_millis(250);

/// How long to keep running after a signal. Redis is often signaled at the same time, and this lets
/// us see it exit and send `down`.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(300);

pub(crate) struct SidecarOptions {
    pub(crate) redis: ConnectionInfo,
    pub(crate) redis_timeout: Duration,
    /// Whether to announce Redis even if it's a replica.
    pub(crate) replicas: bool,
    pub(crate) name: String,
    /// The UDP port that services listen on.
    pub(crate) port: u16,
    pub(crate) interval: Duration,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) scheme: Scheme,
    pub(crate) advertiser: Advertiser,
    pub(crate) audience: Audience,
    /// Address of the health and metrics server.
    pub(crate) health: Option<SocketAddr>,
}

/// Who receives the heartbeats.
pub(crate) enum Audience {
    Broadcast,
    Kubernetes(Box<PodsOptions>),
    Unicast(Vec<Destination>),
}

#[derive(Debug, Error)]
pub(crate) enum SidecarError {
    #[error("--health-port: cannot listen on {0}: {1}")]
    HealthPort(SocketAddr, #[source] io::Error),
    #[error("cannot watch the pods: {0}")]
    Pods(#[from] imqueue_kubernetes::PodsError),
    #[error("a sidecar task panicked. This is a bug: please report it")]
    Panicked,
}

/// Announces Redis until the process is signaled to stop.
pub(crate) async fn run(options: SidecarOptions, mut signals: Signals) -> Result<(), SidecarError> {
    let (requester, mut requests) = mpsc::channel(1);
    if let Some(address) = options.health {
        let listener = http::bind(address).and_then(TcpListener::from_std);
        let listener = listener.map_err(|error| SidecarError::HealthPort(address, error))?;
        tokio::spawn(http::serve(listener, requester));
    }
    let (services, pods) = watch_services(&options)?;

    let (publisher, health) = watch::channel((HealthStatus::Starting, Uuid::nil()));
    let period = (options.interval / 2).min(MAX_PROBE_PERIOD);
    let probe = Probe::new(options.redis.clone(), options.replicas);
    let mut probe = tokio::spawn(probe.run(period, options.redis_timeout, publisher));

    let (publisher, desired) = watch::channel(DesiredState::Withdrawn(HealthStatus::Starting));
    tokio::spawn(
        options
            .advertiser
            .clone()
            .run(health.clone(), services.clone(), publisher),
    );

    let has_log_records = Arc::new(Notify::new());
    let notifier = Arc::clone(&has_log_records);
    let waker = Arc::new(move || notifier.notify_one());
    let mut announcer = RedisAnnouncer::new(
        options.name.clone(),
        options.interval,
        options.key_file.clone(),
        waker,
    );
    announcer.set_destinations(services.borrow().clone());

    info!("Redis at {}: health checks started", options.redis.addr);
    let changes = StateChangeLog::new(Instant::now());
    let mut sidecar = Sidecar {
        options,
        announcer,
        health,
        desired,
        services,
        pods,
        changes,
    };
    let mut serve = async || loop {
        tokio::select! {
            changed = sidecar.desired.changed() => if changed.is_err() { return },
            _ = &mut probe => return,
            Ok(()) = sidecar.services.changed() => {
                sidecar.announcer.set_destinations(sidecar.services.borrow().clone());
            }
            Some(request) = requests.recv() => drop(request.send(sidecar.snapshot())),
            () = has_log_records.notified() => {}
            () = sleep(RECONCILE_PERIOD) => {}
        }
        sidecar.reconcile();
    };
    tokio::select! {
        () = serve() => return Err(SidecarError::Panicked),
        () = signals.received() => {}
    }
    timeout(SHUTDOWN_GRACE, serve()).await.ok();
    info!("terminated by a signal");
    Ok(())
}

fn watch_services(
    options: &SidecarOptions,
) -> Result<(watch::Receiver<Vec<Destination>>, Option<Pods>), SidecarError> {
    let port = options.port;
    let to = move |ip| Destination::from(SocketAddr::new(ip, port));
    let fixed = match &options.audience {
        Audience::Broadcast => vec![to(Ipv4Addr::BROADCAST.into())],
        Audience::Unicast(hosts) => hosts.clone(),
        Audience::Kubernetes(pods) => {
            let (publisher, services) = watch::channel(Vec::new());
            let pods = Pods::watch(*pods.clone(), move |event| match event {
                PodsEvent::Changed(ips) => drop(publisher.send(ips.into_iter().map(to).collect())),
                PodsEvent::LogRecord { level, message } => log::write(level, &message),
            })?;
            return Ok((services, Some(pods)));
        }
    };
    Ok((watch::channel(fixed).1, None))
}

struct Sidecar {
    options: SidecarOptions,
    announcer: RedisAnnouncer,
    health: watch::Receiver<ProbeResult>,
    desired: watch::Receiver<DesiredState>,
    services: watch::Receiver<Vec<Destination>>,
    pods: Option<Pods>,
    changes: StateChangeLog,
}

impl Sidecar {
    /// Brings the heartbeats in line with the desired state, and logs any changes.
    fn reconcile(&mut self) {
        let line = match &*self.desired.borrow() {
            DesiredState::Up(id, addresses) => {
                self.announcer.announce(*id, addresses, self.options.scheme)
            }
            DesiredState::Withdrawn(status) => self.announcer.withdraw(status),
        };
        if let Some((level, text)) = line {
            self.changes.add(level, text);
        }
        if let Some((level, text)) = self.changes.due(Instant::now()) {
            log::write(
                level,
                &format!("Redis at {}: {text}", self.options.redis.addr),
            );
        }
        for record in self.announcer.take_log_records() {
            match record.level() {
                Level::Info => log::write(Level::Info, &record.to_string()),
                level => log::throttled(level, record.code().as_str(), &record.to_string()),
            }
        }
    }

    fn snapshot(&self) -> Snapshot {
        let pods = self.pods.as_ref().map(Pods::status);
        let not_ready_reason = match (&*self.desired.borrow(), pods) {
            (DesiredState::Withdrawn(status), _) => Some(status.to_string()),
            // A new broker isn't ready until it can look up its services, so a bad rollout stalls.
            (_, Some(pods)) if pods.age.is_none() => {
                Some("the Kubernetes API has not answered yet".to_owned())
            }
            // Any API response counts until it expires, even one with no pods. Otherwise, an empty
            // namespace would make a working broker unready for services in every other namespace.
            (_, Some(pods)) if pods.is_expired => Some(
                "the last response from the Kubernetes API is older than --pods-max-age".into(),
            ),
            _ => self.announcer.not_ready_reason(),
        };
        Snapshot {
            command: match self.options.audience {
                Audience::Broadcast => "broadcast",
                Audience::Kubernetes(_) => "kubernetes",
                Audience::Unicast(_) => "unicast",
            },
            redis: self.health.borrow().0.code(),
            announced: match not_ready_reason {
                None => self.announcer.addresses(),
                Some(_) => Vec::new(),
            },
            not_ready_reason,
            stats: self.announcer.stats(),
            pods,
        }
    }
}
