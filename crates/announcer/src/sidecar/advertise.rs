//! Chooses the addresses to announce, or explains why there are none.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use imqueue_common::lookup_host;
use imqueue_heartbeat::{
    Address, AddressError, HealthStatus, PortStatus, Selection, address_towards,
    broadcast_addresses, port_status,
};
use imqueue_membership::is_loopback_host;
use imqueue_udp::{Destination, source_address};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::probe::ProbeResult;

/// How often to check the addresses.
const PERIOD: Duration = Duration::from_millis(500);

/// Used instead of [`PERIOD`] if any service is given by name, since each check may need a DNS
/// lookup.
const PERIOD_WITH_NAMES: Duration = Duration::from_secs(5);

/// Timeouts for DNS lookups and for connecting to a local address.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// What to announce.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum DesiredState {
    /// Announce Redis with this ID and these addresses. The list is empty if there are no services.
    Up(Uuid, Vec<Address>),
    Withdrawn(HealthStatus),
}

/// Finds the addresses at which services can reach Redis.
#[derive(Clone, Debug)]
pub(crate) struct Advertiser {
    /// The host from `--advertise` or `--redis`, or `None` to use a local address.
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
    /// Which local addresses may be announced, and which interfaces to broadcast on.
    pub(crate) selection: Selection,
    pub(crate) broadcast: bool,
}

impl Advertiser {
    /// Keeps `desired` up to date as Redis's health, the services and the local addresses change.
    pub(super) async fn run(
        self,
        mut health: watch::Receiver<ProbeResult>,
        mut services: watch::Receiver<Vec<Destination>>,
        desired: watch::Sender<DesiredState>,
    ) {
        loop {
            let (status, id) = health.borrow_and_update().clone();
            let hosts = services.borrow_and_update().clone();
            let next = if status == HealthStatus::Ready {
                let found = tokio::select! {
                    biased;
                    Ok(()) = health.changed() => continue,
                    found = self.find(&hosts) => found,
                };
                match (found, desired.borrow().clone()) {
                    (Ok(addresses), _) => DesiredState::Up(id, addresses),
                    (Err(error), DesiredState::Up(_, addresses)) if error.keeps_old_addresses() => {
                        DesiredState::Up(id, addresses)
                    }
                    (Err(error), _) => DesiredState::Withdrawn(
                        error.to_status("; set the address with --advertise"),
                    ),
                }
            } else {
                DesiredState::Withdrawn(status)
            };
            desired.send_replace(next);

            let has_names = hosts
                .iter()
                .any(|host| matches!(host, Destination::Name(..)));
            tokio::select! {
                Ok(()) = health.changed() => {}
                Ok(()) = services.changed() => {}
                () = sleep(if has_names { PERIOD_WITH_NAMES } else { PERIOD }) => {}
            }
        }
    }

    async fn find(&self, services: &[Destination]) -> Result<Vec<Address>, AddressError> {
        let mut addresses = self.candidates(services).await?;
        let mut closed = Vec::new();
        for number in (0..addresses.len()).rev() {
            if !is_served(&addresses[number]).await {
                closed.push(addresses.remove(number).to_string());
            }
        }
        if addresses.is_empty() && !closed.is_empty() {
            return Err(AddressError::NotListening(closed.join(", ")));
        }
        Ok(addresses)
    }

    /// Returns the addresses we could announce, without checking that Redis listens on them.
    async fn candidates(&self, services: &[Destination]) -> Result<Vec<Address>, AddressError> {
        // A loopback address is only broadcast on this host, whatever its networks.
        if self.broadcast && !self.host.as_deref().is_some_and(is_loopback_host) {
            let own = broadcast_addresses(&self.selection)?.into_iter();
            let address = |own| self.address(IpAddr::V4(own).to_string(), Some(own));
            return Ok(own.map(address).collect());
        }
        match &self.host {
            _ if services.is_empty() => Ok(Vec::new()),
            Some(host) => Ok(vec![self.address(host.clone(), None)]),
            None => {
                let own = self.towards(services).await?;
                Ok(vec![self.address(own.to_string(), None)])
            }
        }
    }

    fn address(&self, own: String, interface: Option<std::net::Ipv4Addr>) -> Address {
        Address {
            host: self.host.clone().unwrap_or(own),
            port: self.port,
            interface,
        }
    }

    /// Returns the local address that faces the first routable service.
    async fn towards(&self, services: &[Destination]) -> Result<IpAddr, AddressError> {
        let mut failure = AddressError::NoRoute("no address found".to_owned());
        for service in services {
            let no_route = |error: &str| AddressError::NoRoute(format!("{service}: {error}"));
            let mut addresses = match service {
                Destination::Address(address) => vec![*address],
                Destination::Name(host, port) => {
                    match timeout(LOOKUP_TIMEOUT, lookup_host((&**host, *port))).await {
                        Ok(Ok(addresses)) => addresses.collect(),
                        Ok(Err(error)) => {
                            failure = no_route(&error.to_string());
                            continue;
                        }
                        Err(_) => {
                            failure = no_route("no answer from DNS");
                            continue;
                        }
                    }
                }
            };
            // Prefer IPv4, as the heartbeats do, since core's manager can't parse IPv6 addresses.
            addresses.sort_by_key(SocketAddr::is_ipv6);
            for address in addresses {
                match address_towards(address, &self.selection) {
                    Ok(own) => return Ok(own),
                    Err(error) => failure = error,
                }
            }
        }
        Err(failure)
    }
}

/// Whether anything is listening on `address`. Remote addresses aren't checked, and always pass.
async fn is_served(address: &Address) -> bool {
    let Ok(ip) = address.host.parse::<IpAddr>() else {
        return true;
    };
    let address = SocketAddr::new(ip, address.port);
    // An address is local if the OS would also use it as the source for reaching it.
    let is_own = ip.is_loopback() || source_address(address).is_ok_and(|source| source == ip);
    if !is_own || port_status(address) == PortStatus::Listening {
        return true;
    }
    // Docker may be forwarding the port to a container, which we can only detect by connecting.
    // That's a last resort, since Redis with TLS logs the connection as an error.
    let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    !matches!(connection, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
