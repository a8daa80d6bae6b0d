//! Finds the local addresses to announce for a Redis server.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use imqueue_membership::join_host_port;
use imqueue_udp::{InterfaceAddress, interface_addresses, source_address};
use socket2::{Domain, Socket, Type};
use thiserror::Error;

use crate::Selection;
use crate::health::HealthStatus;

/// An address to announce.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Address {
    /// A hostname or IP address. IPv6 addresses have no brackets.
    pub host: String,
    /// Redis's TCP port.
    pub port: u16,
    /// The address of the interface to broadcast on, or `None` for all interfaces.
    pub interface: Option<Ipv4Addr>,
}

/// Why Redis has no address that services can reach.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum AddressError {
    /// No usable interface exists, or none matches the selection.
    #[error("no network interface on this host is up with an IPv4 address{}", selected(.0))]
    NoInterface(Selection),
    /// The services are on this host, but loopback isn't selected.
    #[error("only this host can reach {0}")]
    Loopback(IpAddr),
    /// This host has no route to the services.
    #[error("this host has no route to the services: {0}")]
    NoRoute(String),
    /// The OS failed to list the network interfaces.
    #[error("cannot list the network interfaces on this host: {0}")]
    NotListed(String),
    /// Redis is bound to a different address or port.
    #[error("nothing is listening at {0}: check the Redis bind and port settings")]
    NotListening(String),
}

impl AddressError {
    /// Converts this error to a health status, appending `advice` to the message.
    pub fn to_status(&self, advice: &str) -> HealthStatus {
        match self.keeps_old_addresses() {
            true => HealthStatus::Refused(format!("{self}{advice}")),
            false => HealthStatus::Stopped(format!("{self}{advice}")),
        }
    }

    /// Whether previously found addresses may still be valid.
    pub fn keeps_old_addresses(&self) -> bool {
        matches!(self, Self::NoRoute(_) | Self::NotListed(_))
    }
}

fn selected(selection: &Selection) -> String {
    if selection.0.is_empty() {
        " except loopback".to_owned()
    } else {
        format!(" in the selected networks ({selection})")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_host_port(&self.host, self.port))
    }
}

/// Returns the selected local addresses that we can broadcast from.
///
/// # Errors
///
/// Fails if there are none, or if the interfaces can't be listed.
pub fn broadcast_addresses(selection: &Selection) -> Result<Vec<Ipv4Addr>, AddressError> {
    let list = interface_addresses();
    let list = list.map_err(|error| AddressError::NotListed(error.to_string()))?;
    broadcasting(&list, selection)
}

fn broadcasting(
    list: &[InterfaceAddress],
    selection: &Selection,
) -> Result<Vec<Ipv4Addr>, AddressError> {
    let usable = list
        .iter()
        .filter(|own| own.broadcasts || own.address.is_loopback())
        .filter(|own| selection.allows(own.address));
    let found: Vec<_> = usable.map(|own| own.address).collect();
    if found.is_empty() {
        return Err(AddressError::NoInterface(selection.clone()));
    }
    Ok(found)
}

/// Returns a local address that `service` can connect to. That's normally the source address of the
/// route to it, but an IPv4 address outside `selection` is replaced with a selected one.
///
/// # Errors
///
/// Fails if there's no route, no selected address, or only an unselected loopback address.
pub fn address_towards(service: SocketAddr, selection: &Selection) -> Result<IpAddr, AddressError> {
    match source_address(service) {
        Err(error) => Err(AddressError::NoRoute(format!("{service}: {error}"))),
        // Some IPv6 clusters give each pod such an address, for outgoing IPv4 traffic only.
        Ok(own) if is_link_local(own) && !is_link_local(service.ip()) && selection.0.is_empty() => {
            Err(AddressError::NoRoute(format!(
                "{service} cannot reach {own}"
            )))
        }
        Ok(IpAddr::V4(own)) if selection.allows(own) => Ok(own.into()),
        Ok(own) if own.is_loopback() => Err(AddressError::Loopback(own)),
        Ok(own @ IpAddr::V6(_)) => Ok(own),
        Ok(IpAddr::V4(_)) => {
            let list = interface_addresses().unwrap_or_default();
            let mut list = list.into_iter().filter(|own| own.running);
            list.find(|own| selection.allows(own.address))
                .map(|own| own.address.into())
                .ok_or_else(|| AddressError::NoInterface(selection.clone()))
        }
    }
}

/// Like [`address_towards`], for the first of `hosts` that works, preferring IPv4. Returns `None` if
/// there are no hosts.
///
/// # Errors
///
/// Fails if none of them works.
pub fn address_towards_any(
    hosts: &[IpAddr],
    port: u16,
    selection: &Selection,
) -> Result<Option<IpAddr>, AddressError> {
    /// How many hosts of each family go first, so that an IPv6 cluster doesn't always have to try
    /// every IPv4 address that its nodes have.
    const HEAD_START: usize = 10;

    let first = |is_family: fn(&IpAddr) -> bool| {
        let family = hosts.iter().filter(move |host| is_family(host));
        family.take(HEAD_START)
    };
    let mut failure = None;
    for host in first(IpAddr::is_ipv4)
        .chain(first(IpAddr::is_ipv6))
        .chain(hosts)
    {
        match address_towards((*host, port).into(), selection) {
            Ok(own) => return Ok(Some(own)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Whether anything is listening on a local TCP address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PortStatus {
    /// The address is in use.
    Listening,
    /// The address is free.
    Closed,
    /// We can't tell, for example because the address isn't local.
    Unknown,
}

/// Checks whether anything is listening on a local address. Rather than connecting, it tries to
/// bind the address, which fails if it's in use.
pub fn port_status(address: SocketAddr) -> PortStatus {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        // Ignore connections left over from a previous listener.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())
    };
    match bind() {
        Ok(()) => PortStatus::Closed,
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => PortStatus::Listening,
        Err(_) => PortStatus::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn selection(text: &str) -> Selection {
        let patterns = text.split(',').filter(|text| !text.is_empty());
        Selection(patterns.map(|text| text.parse().unwrap()).collect())
    }

    #[test]
    fn broadcasts_only_from_selected_usable_interfaces() {
        let own = |address: [u8; 4], broadcasts| InterfaceAddress {
            index: None,
            address: address.into(),
            netmask: Ipv4Addr::new(255, 255, 255, 0),
            running: true,
            broadcasts,
            name: "eth".to_owned(),
        };
        let host = [
            own([127, 0, 0, 1], false),
            own([10, 0, 1, 7], true),
            own([10, 9, 0, 7], true),
            own([192, 168, 0, 7], false),
        ];
        let found = |text| {
            let found = broadcasting(&host, &selection(text))?;
            Ok(found.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(found("").unwrap(), ["10.0.1.7", "10.9.0.7"]);
        assert_eq!(found("10.9").unwrap(), ["10.9.0.7"]);
        assert_eq!(found("127").unwrap(), ["127.0.0.1"]);
        let none = AddressError::NoInterface(selection("172"));
        assert_eq!(found("172"), Err(none));
    }

    #[test]
    fn announces_loopback_only_when_selected() {
        let here = SocketAddr::from((Ipv4Addr::LOCALHOST, 63_000));
        let own = IpAddr::from(Ipv4Addr::LOCALHOST);
        let rejected = Err(AddressError::Loopback(own));
        assert_eq!(address_towards(here, &selection("")), rejected);
        assert_eq!(address_towards(here, &selection("127")), Ok(own));
    }

    #[test]
    fn detects_whether_a_port_is_listening() {
        for bound in [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED] {
            let listener = TcpListener::bind((bound, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let _client = TcpStream::connect(address).unwrap();
            let _server = listener.accept().unwrap();
            assert_eq!(port_status(address), PortStatus::Listening);
            drop(listener);
            assert_eq!(port_status(address), PortStatus::Closed);
        }
        let foreign = SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 1));
        assert_eq!(port_status(foreign), PortStatus::Unknown);
    }
}
