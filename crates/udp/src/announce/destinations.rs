//! An announcer's destinations and their current addresses.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use imqueue_common::lookup_host;
use imqueue_membership::DatagramKind;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::loopback::{LOOPBACK_BROADCAST, LOOPBACK_GROUP};
use crate::{DestinationError, InterfaceAddress, interface_addresses};

/// The default UDP port for announcements.
pub const DEFAULT_PORT: u16 = 63_000;

/// An IP address or hostname, plus a port.
///
/// Hostnames are resolved every few seconds and expand to all of their addresses, so a headless
/// Kubernetes service reaches every pod. 127.255.255.255 reaches every process on this host and
/// nothing beyond it. For portability, it's sent as a loopback multicast.
///
/// ```
/// use imqueue_udp::Destination;
///
/// let service: Destination = "workers.default.svc".parse()?;
/// assert_eq!(service.to_string(), "workers.default.svc:63000");
/// # Ok::<(), imqueue_udp::DestinationError>(())
/// ```
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Destination {
    /// An IP address and a port.
    Address(SocketAddr),
    /// A hostname and a port.
    Name(Box<str>, u16),
}

impl FromStr for Destination {
    type Err = DestinationError;

    /// Parses `host`, `host:port`, `[IPv6 address]` or `[IPv6 address]:port`. The port defaults to
    /// [`DEFAULT_PORT`].
    fn from_str(text: &str) -> Result<Self, DestinationError> {
        if let Some((address, rest)) = text
            .strip_prefix('[')
            .and_then(|bracketed| bracketed.split_once(']'))
        {
            let address: Ipv6Addr = address.parse().map_err(|_| DestinationError::Host)?;
            let port = match rest.strip_prefix(':') {
                Some(port) => parse_port(port)?,
                None if rest.is_empty() => DEFAULT_PORT,
                None => return Err(DestinationError::Port),
            };
            return Ok(Self::Address((address, port).into()));
        }

        let (host, port) = match text.split_once(':') {
            // An IPv6 address without brackets.
            Some((_, rest)) if rest.contains(':') => {
                return Err(DestinationError::Host);
            }
            Some((host, port)) => (host, parse_port(port)?),
            None => (text, DEFAULT_PORT),
        };
        match host.parse::<IpAddr>() {
            Ok(address) => Ok(Self::Address((address, port).into())),
            Err(_) if is_name(host) => Ok(Self::Name(host.into(), port)),
            Err(_) => Err(DestinationError::Host),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

impl From<SocketAddr> for Destination {
    fn from(address: SocketAddr) -> Self {
        Self::Address(address)
    }
}

fn parse_port(port: &str) -> Result<u16, DestinationError> {
    let digits = port.bytes().all(|byte| byte.is_ascii_digit());
    match port.parse() {
        Ok(port) if digits && port != 0 => Ok(port),
        Ok(_) | Err(_) => Err(DestinationError::Port),
    }
}

/// Whether `host` is a plausible hostname. Anything that's all digits and dots is a mistyped
/// address.
fn is_name(host: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let numeric = host
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.');
    host.len() <= 253 && !numeric && host.bytes().all(allowed)
}

/// An announcer's destinations, along with their resolved addresses.
#[derive(Debug)]
pub(super) struct Destinations {
    list: Vec<Destination>,
    /// The address of the interface to broadcast on, or `None` for all of them.
    interface: Option<Ipv4Addr>,
    interfaces: Vec<InterfaceAddress>,
    names: HashMap<Destination, Result<Vec<SocketAddr>, Arc<io::Error>>>,
    lookups: JoinSet<(Destination, io::Result<Vec<SocketAddr>>)>,
}

/// A datagram's source and destination.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Route {
    /// For a broadcast, the address of the outgoing interface. For a unicast, it's unspecified so
    /// that the OS can choose.
    pub(super) from: IpAddr,
    pub(super) to: SocketAddr,
}

impl Destinations {
    /// How often hostnames are resolved, which determines how soon a new service gets
    /// announcements.
    const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

    pub(super) fn new(list: Vec<Destination>, interface: Option<Ipv4Addr>) -> Self {
        Self {
            list,
            interface,
            interfaces: Vec::new(),
            names: HashMap::new(),
            lookups: JoinSet::new(),
        }
    }

    /// Replaces the list. Hostnames that are still on it keep their addresses until the next
    /// lookup.
    pub(super) fn replace(&mut self, list: Vec<Destination>) {
        self.names.retain(|name, _| list.contains(name));
        self.list = list;
        // This makes `resolved` restart every lookup.
        self.lookups = JoinSet::new();
    }

    /// Keeps a periodic lookup running for each hostname, and returns when any of them finishes.
    pub(super) async fn resolved(&mut self) {
        if self.lookups.is_empty() {
            for destination in &self.list {
                if let Destination::Name(..) = destination {
                    self.lookups
                        .spawn(resolve(destination.clone(), Duration::ZERO));
                }
            }
        }
        let Some(Ok((name, result))) = self.lookups.join_next().await else {
            return future::pending().await;
        };
        self.lookups
            .spawn(resolve(name.clone(), Self::RESOLVE_INTERVAL));
        // If the lookup failed, keep using the previous addresses.
        if result.is_ok() || !matches!(self.names.get(&name), Some(Ok(_))) {
            self.names.insert(name, result.map_err(Arc::new));
        }
    }

    /// Iterates over the hostnames that haven't resolved, along with their errors.
    pub(super) fn unresolved(&self) -> impl Iterator<Item = (&Destination, &Arc<io::Error>)> {
        let names = self.names.iter();
        names.filter_map(|(name, addresses)| Some((name, addresses.as_ref().err()?)))
    }

    /// Returns the routes for this kind of datagram, sorted and deduplicated.
    pub(super) fn routes(&mut self, kind: DatagramKind) -> Vec<Route> {
        let is_broadcast = |target: &Destination| match target {
            Destination::Address(address) => address.ip() == Ipv4Addr::BROADCAST,
            Destination::Name(..) => false,
        };
        let networks = if self.list.iter().any(is_broadcast) {
            self.networks(kind)
        } else {
            Vec::new()
        };
        let mut routes = Vec::with_capacity(self.list.len());
        for destination in &self.list {
            match destination {
                Destination::Address(to) if is_broadcast(destination) => {
                    routes.extend(networks.iter().map(|from| Route::network(*from, to.port())));
                }
                Destination::Address(to) => routes.push(Route::host(*to)),
                Destination::Name(..) => {
                    let addresses = self.names.get(destination).into_iter().flatten().flatten();
                    routes.extend(addresses.copied().map(Route::host));
                }
            }
        }
        routes.sort_unstable();
        routes.dedup();
        routes
    }

    /// Returns the addresses of the interfaces to broadcast on.
    fn networks(&mut self, kind: DatagramKind) -> Vec<Ipv4Addr> {
        if let Some(chosen) = self.interface
            && (kind == DatagramKind::Up || chosen.is_loopback())
        {
            return vec![chosen];
        }
        // If this fails, keep using the previous list.
        if let Ok(interfaces) = interface_addresses() {
            self.interfaces = interfaces;
        }
        networks(&self.interfaces, self.interface)
    }
}

impl Route {
    fn host(to: SocketAddr) -> Self {
        let from = match to {
            SocketAddr::V4(to) if matches!(*to.ip(), LOOPBACK_BROADCAST | LOOPBACK_GROUP) => {
                return Self::network(Ipv4Addr::LOCALHOST, to.port());
            }
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        Self { from, to }
    }

    /// Creates a broadcast route through the interface with address `from`. On loopback, it uses a
    /// host-local multicast instead.
    fn network(from: Ipv4Addr, port: u16) -> Self {
        let to = if from.is_loopback() {
            LOOPBACK_GROUP
        } else {
            Ipv4Addr::BROADCAST
        };
        Self {
            from: from.into(),
            to: (to, port).into(),
        }
    }

    pub(super) fn is_broadcast(&self) -> bool {
        !self.from.is_unspecified()
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to.fmt(f)?;
        if self.is_broadcast() {
            write!(f, " from {}", self.from)?;
        }
        Ok(())
    }
}

/// Picks the source addresses for a broadcast. Uses `chosen` if an interface has that address, and
/// otherwise one address per broadcast-capable network. Falls back to loopback if there are none.
fn networks(interfaces: &[InterfaceAddress], chosen: Option<Ipv4Addr>) -> Vec<Ipv4Addr> {
    let addresses = |wanted: &dyn Fn(&InterfaceAddress) -> bool| -> Vec<_> {
        let mut networks = HashSet::new();
        let interfaces = interfaces.iter().filter(|interface| wanted(interface));
        interfaces
            .filter(|interface| {
                networks.insert((&interface.name, interface.address & interface.netmask))
            })
            .map(|interface| interface.address)
            .collect()
    };
    [
        addresses(&|interface| Some(interface.address) == chosen),
        addresses(&|interface| interface.broadcasts),
    ]
    .into_iter()
    .find(|addresses| !addresses.is_empty())
    .unwrap_or_else(|| vec![Ipv4Addr::LOCALHOST])
}

/// Resolves a hostname after `delay`.
async fn resolve(name: Destination, delay: Duration) -> (Destination, io::Result<Vec<SocketAddr>>) {
    sleep(delay).await;
    let result = lookup_host(name.to_string()).await;
    (name, result.map(Iterator::collect).and_then(prefer_ipv4))
}

/// Drops a hostname's IPv6 addresses unless they're all it has, because core's manager only listens
/// on IPv4.
fn prefer_ipv4(mut addresses: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
    if addresses.iter().any(SocketAddr::is_ipv4) {
        addresses.retain(SocketAddr::is_ipv4);
    }
    if addresses.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the name has no address",
        ));
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    fn parse(text: &str) -> Result<String, DestinationError> {
        text.parse::<Destination>()
            .map(|destination| destination.to_string())
    }

    #[test]
    fn parses_ip_addresses_with_optional_ports() {
        assert_eq!(parse("10.0.0.7").unwrap(), "10.0.0.7:63000");
        assert_eq!(
            parse("127.255.255.255:1234").unwrap(),
            "127.255.255.255:1234"
        );
        assert_eq!(parse("[::1]").unwrap(), "[::1]:63000");
        assert_eq!(parse("[fd00::2]:65535").unwrap(), "[fd00::2]:65535");
    }

    #[test]
    fn parses_hostnames_with_optional_ports() {
        assert_eq!(parse("localhost").unwrap(), "localhost:63000");
        assert_eq!(parse("a-b.svc_1.local.:1").unwrap(), "a-b.svc_1.local.:1");
    }

    #[test]
    fn rejects_invalid_hosts() {
        for text in [
            "",
            ":63000",
            "1.2.3",
            "10.0.0.256",
            "a b",
            "[10.0.0.1]:1",
            "[x]",
            "a/b",
            "fd00::2",
        ] {
            assert_eq!(parse(text), Err(DestinationError::Host));
        }
    }

    #[test]
    fn rejects_invalid_ports() {
        for text in ["a:", "a:0", "a:65536", "a:+1", "a:1x", "[::1]1", "[::1]:"] {
            assert_eq!(parse(text), Err(DestinationError::Port));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn resolves_hostnames_periodically() {
        let names = ["localhost:1", "a..b:2"].map(|text| {
            let (host, port) = text.split_once(':').unwrap();
            Destination::Name(host.into(), port.parse().unwrap())
        });
        let mut destinations = Destinations::new(names.to_vec(), None);
        assert_eq!(destinations.routes(DatagramKind::Up), []);
        let start = Instant::now();
        for _ in 0..2 {
            destinations.resolved().await;
        }
        let routes = destinations.routes(DatagramKind::Up);
        assert_eq!(routes, [Route::host("127.0.0.1:1".parse().unwrap())]);
        let unresolved: Vec<_> = destinations.unresolved().map(|(name, _)| name).collect();
        assert_eq!(unresolved, [&names[1]]);

        // Each hostname is resolved every 5 seconds.
        for _ in 0..4 {
            destinations.resolved().await;
        }
        assert_eq!(start.elapsed().as_secs(), 10);

        // A hostname that's still listed keeps its addresses until the next lookup.
        destinations.replace(vec![names[0].clone()]);
        assert_eq!(destinations.routes(DatagramKind::Up), routes);
        assert_eq!(destinations.unresolved().count(), 0);
    }

    #[test]
    fn prefers_ipv4_addresses() {
        let addresses = |texts: &[&str]| -> Vec<SocketAddr> {
            texts.iter().map(|text| text.parse().unwrap()).collect()
        };
        let both = addresses(&["[::1]:1", "127.0.0.1:1"]);
        assert_eq!(prefer_ipv4(both).unwrap(), addresses(&["127.0.0.1:1"]));
        let only = addresses(&["[::1]:1"]);
        assert_eq!(prefer_ipv4(only.clone()).unwrap(), only);
        assert!(prefer_ipv4(Vec::new()).is_err());
    }

    /// Returns the addresses of a host with two networks and a tunnel.
    fn interfaces() -> Vec<InterfaceAddress> {
        let interface = |address: [u8; 4], broadcasts| InterfaceAddress {
            index: None,
            address: address.into(),
            netmask: [255, 255, 255, 0].into(),
            running: true,
            broadcasts,
            name: String::new(),
        };
        vec![
            interface([10, 0, 1, 7], true),
            interface([10, 0, 1, 8], true),
            interface([10, 9, 0, 7], true),
            interface([127, 0, 0, 1], false),
            interface([192, 168, 0, 7], false),
        ]
    }

    #[test]
    fn broadcasts_once_per_network() {
        let everywhere = networks(&interfaces(), None);
        assert_eq!(
            everywhere,
            [[10, 0, 1, 7], [10, 9, 0, 7]].map(Ipv4Addr::from)
        );
        assert_eq!(networks(&[], None), [Ipv4Addr::LOCALHOST]);
    }

    #[test]
    fn uses_the_chosen_interface_unless_it_is_gone() {
        let chosen = Ipv4Addr::new(10, 0, 1, 7);
        assert_eq!(networks(&interfaces(), Some(chosen)), [chosen]);
        let lost = Ipv4Addr::new(10, 0, 1, 9);
        assert_eq!(networks(&interfaces(), Some(lost)).len(), 2);
    }
}
