//! This host's network interfaces, used to tell which network a datagram belongs to, who sent
//! it, and whether it was a unicast.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use imqueue_common::Level;

use crate::arrival::Arrival;
use crate::loopback::{LOOPBACK_BROADCAST, LOOPBACK_GROUP};
use crate::{LogCode, LogRecord};

#[cfg_attr(target_os = "linux", path = "imp/interfaces_linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "imp/interfaces.rs")]
mod imp;

// The portable implementation also works on Linux, so a test compares the two.
#[cfg(all(test, target_os = "linux"))]
#[path = "imp/interfaces.rs"]
mod portable;

/// One of this host's IPv4 addresses.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct InterfaceAddress {
    /// The address itself.
    pub address: Ipv4Addr,
    /// The netmask, or 0.0.0.0 if the address isn't part of a network.
    pub netmask: Ipv4Addr,
    /// Whether the interface is up and has a link.
    pub running: bool,
    /// Whether the interface can send broadcasts, meaning it's running and isn't loopback or
    /// point-to-point.
    pub broadcasts: bool,
    /// The interface name, such as `eth0`.
    pub name: String,
    /// The interface index, which the OS also reports for incoming datagrams.
    pub index: Option<u32>,
}

/// Lists this host's IPv4 addresses in a stable order. This can take milliseconds on a host with a
/// very large number of interfaces.
///
/// # Errors
///
/// Fails if the OS can't list the interfaces.
pub fn interface_addresses() -> io::Result<Vec<InterfaceAddress>> {
    let mut addresses = imp::list()?;
    addresses.sort_unstable();
    Ok(addresses)
}

/// This host's addresses as of the last [`refresh`](Self::refresh).
#[derive(Debug, Default)]
pub(crate) struct Interfaces {
    list: Vec<InterfaceAddress>,
    /// The same addresses as a set, since there can be thousands and we check them for every
    /// datagram.
    own: HashSet<Ipv4Addr>,
    /// The loopback interface's index.
    loopback: Option<u32>,
}

/// The network for a directed broadcast address, and the interfaces connected to it.
#[derive(Debug)]
pub(crate) struct Network {
    address: Ipv4Addr,
    /// Empty if no interface is on this network, or `None` before the first
    /// [`find_interfaces`](Self::find_interfaces).
    interfaces: Option<Vec<InterfaceAddress>>,
    loopback: Option<u32>,
    /// This host's broadcast addresses, for the `interfaceMissing` message.
    available: Vec<String>,
}

impl Interfaces {
    fn new(list: Vec<InterfaceAddress>) -> Self {
        let loopback = list
            .iter()
            .find(|interface| interface.address.is_loopback());
        Self {
            own: list.iter().map(|interface| interface.address).collect(),
            loopback: loopback.and_then(|interface| interface.index),
            list,
        }
    }

    /// Reloads the list, keeping the previous one on failure.
    pub(crate) fn refresh(&mut self) {
        if let Ok(list) = imp::list() {
            *self = Self::new(list);
        }
    }

    /// Whether a datagram arrived on the loopback interface. We assume so if the OS doesn't say.
    pub(crate) fn is_over_loopback(&self, arrival: &Arrival) -> bool {
        arrival.interface.is_none() || arrival.interface == self.loopback
    }

    /// Whether a datagram was broadcast on a network that this host is on.
    pub(crate) fn is_broadcast(&self, arrival: &Arrival) -> bool {
        match (arrival.destination, arrival.source.ip()) {
            (Some(IpAddr::V4(Ipv4Addr::BROADCAST)), _) => true,
            (Some(IpAddr::V4(LOOPBACK_GROUP | LOOPBACK_BROADCAST)), _) => {
                self.is_over_loopback(arrival)
            }
            // Routers don't forward link-local multicasts either.
            (Some(IpAddr::V4(to)), _) if to.is_multicast() => matches!(to.octets(), [224, 0, 0, _]),
            (Some(IpAddr::V6(to)), _) => to.segments()[0] == 0xff02,
            // A router can forward a directed broadcast, so the sender must be on that network too.
            (Some(IpAddr::V4(to)), IpAddr::V4(from)) if !self.own.contains(&to) => {
                self.list.iter().any(|interface| {
                    interface.broadcast() == to
                        && interface.contains(from)
                        && (arrival.interface.is_none() || arrival.interface == interface.index)
                })
            }
            _ => false,
        }
    }

    /// Whether this host sent a datagram.
    pub(crate) fn is_from_this_host(&self, arrival: &Arrival) -> bool {
        match arrival.source.ip() {
            IpAddr::V4(from) => from.is_loopback() || self.own.contains(&from),
            // We don't list IPv6 addresses, but a host sends to each of its own from that address.
            from @ IpAddr::V6(_) => from.is_loopback() || arrival.destination == Some(from),
        }
    }

    /// Whether a received datagram's destination makes it a unicast, which only one socket gets.
    pub(crate) fn is_own(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(LOOPBACK_BROADCAST) => false,
            IpAddr::V4(address) => address.is_loopback() || self.own.contains(&address),
            // IPv6 has no broadcasts.
            IpAddr::V6(address) => !address.is_multicast(),
        }
    }

    /// Returns the broadcast addresses that reach this host.
    pub(crate) fn broadcasts(&self) -> Vec<IpAddr> {
        let networks = self.list.iter().filter(|interface| interface.broadcasts);
        let addresses = networks.map(InterfaceAddress::broadcast);
        [Ipv4Addr::BROADCAST, LOOPBACK_BROADCAST]
            .into_iter()
            .chain(addresses)
            .map(IpAddr::V4)
            .collect()
    }

    /// Iterates over every interface's IPv4 addresses.
    pub(crate) fn own(&self) -> impl Iterator<Item = IpAddr> {
        self.list.iter().map(|interface| interface.address.into())
    }
}

impl Network {
    pub(crate) fn new(address: Ipv4Addr) -> Self {
        Self {
            address,
            interfaces: None,
            loopback: None,
            available: Vec::new(),
        }
    }

    /// Finds the interfaces on this network, using the longest prefix match. Returns a log record
    /// if the network just appeared or went missing.
    pub(crate) fn find_interfaces(&mut self, interfaces: &Interfaces) -> Option<LogRecord> {
        let list = &interfaces.list;
        let longest = list
            .iter()
            .filter_map(|interface| interface.matches(self.address))
            .max();
        let is_found = |interface: &&InterfaceAddress| {
            longest.is_some() && interface.matches(self.address) == longest
        };
        let found: Vec<_> = list.iter().filter(is_found).cloned().collect();
        self.loopback = interfaces.loopback;
        let describe = |interface: &InterfaceAddress| {
            format!("{} ({})", interface.broadcast(), interface.name)
        };
        self.available = list.iter().map(describe).collect();

        let name = found.first().map(|interface| interface.name.clone());
        let before = self.interfaces.replace(found);
        let was_missing = before.as_ref().is_some_and(Vec::is_empty);
        match name {
            Some(interface) => was_missing.then(|| {
                let text = format!("listening to {} on interface {interface}", self.address);
                LogRecord::new(Level::Info, LogCode::InterfaceFound, text)
            }),
            None if was_missing => None,
            None => self.missing(),
        }
    }

    /// Returns a warning if no interface is on this network.
    pub(crate) fn missing(&self) -> Option<LogRecord> {
        let is_missing = self.interfaces.as_ref().is_some_and(Vec::is_empty);
        is_missing.then(|| {
            let (address, available) = (self.address, self.available.join(", "));
            let text = format!(
                "the address option is {address}, but this host has no such network. It has: \
                 {available}. Waiting for the network to appear"
            );
            LogRecord::new(Level::Warn, LogCode::InterfaceMissing, text)
        })
    }

    /// Whether a datagram arrived on this network.
    ///
    /// Two kinds of loopback traffic also count: datagrams that this host sent to its own address
    /// on the network, and those that it broadcast over loopback.
    ///
    /// If the OS doesn't report the interface, we check the sender's address instead.
    pub(crate) fn accepts(&self, arrival: &Arrival) -> bool {
        let is_local = arrival.interface.is_none() || arrival.interface == self.loopback;
        if is_local
            && matches!(
                arrival.destination,
                Some(IpAddr::V4(LOOPBACK_GROUP | LOOPBACK_BROADCAST))
            )
        {
            return true;
        }
        let mut interfaces = self.interfaces.iter().flatten();
        interfaces.any(|interface| match (arrival.interface, arrival.source.ip()) {
            (Some(index), _) if interface.index == Some(index) => true,
            (Some(_), _) => is_local && arrival.destination == Some(interface.address.into()),
            (None, IpAddr::V4(source)) => interface.contains(source),
            (None, IpAddr::V6(_)) => false,
        })
    }
}

impl InterfaceAddress {
    /// Returns the prefix length if this network contains `address`.
    fn matches(&self, address: Ipv4Addr) -> Option<u32> {
        self.contains(address)
            .then(|| self.netmask.to_bits().leading_ones())
    }

    /// Whether `address` is on this interface's network. A netmask of 0.0.0.0 matches nothing.
    fn contains(&self, address: Ipv4Addr) -> bool {
        let mask = self.netmask;
        !mask.is_unspecified() && address & mask == self.address & mask
    }

    fn broadcast(&self) -> Ipv4Addr {
        self.address | !self.netmask
    }
}

#[cfg(test)]
impl Interfaces {
    /// Returns the interfaces of a host on two overlapping networks.
    pub(crate) fn example() -> Self {
        let interface =
            |name: &str, index, address: [u8; 4], netmask: [u8; 4], broadcasts| InterfaceAddress {
                name: name.to_owned(),
                index: Some(index),
                address: address.into(),
                netmask: netmask.into(),
                running: true,
                broadcasts,
            };
        let list = vec![
            interface("lo", 1, [127, 0, 0, 1], [255, 0, 0, 0], false),
            interface("eth0", 2, [10, 0, 1, 7], [255, 255, 255, 0], true),
            interface("eth1", 3, [10, 9, 0, 7], [255, 0, 0, 0], true),
            interface("tun0", 4, [192, 168, 0, 7], [0, 0, 0, 0], false),
        ];
        Self::new(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTED: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 255);

    fn arrival(destination: [u8; 4], interface: Option<u32>) -> Arrival {
        Arrival {
            source: (Ipv4Addr::new(10, 0, 1, 3), 40_000).into(),
            destination: Some(destination.into()),
            interface,
        }
    }

    fn network(address: Ipv4Addr) -> Network {
        let mut network = Network::new(address);
        network.find_interfaces(&Interfaces::example());
        network
    }

    fn accepts(destination: [u8; 4], interface: Option<u32>) -> bool {
        network(DIRECTED).accepts(&arrival(destination, interface))
    }

    #[test]
    fn accepts_local_unicasts_to_its_address_on_the_network() {
        assert!(accepts([10, 0, 1, 7], Some(1)));
        assert!(!accepts([10, 9, 0, 7], Some(1)));
        assert!(!accepts([10, 0, 1, 7], Some(3)));
    }

    #[test]
    fn accepts_loopback_broadcasts_only_over_loopback() {
        assert!(accepts([127, 255, 255, 255], Some(1)));
        // Some systems let datagrams for this address in from the network.
        assert!(!accepts([127, 255, 255, 255], Some(3)));
    }

    #[test]
    fn checks_the_sender_when_the_interface_is_unknown() {
        assert!(accepts([255, 255, 255, 255], None));
        let foreign = |address| network(address).accepts(&arrival([255, 255, 255, 255], None));
        assert!(foreign(Ipv4Addr::new(10, 77, 0, 255)));
        assert!(!foreign(Ipv4Addr::new(172, 16, 0, 255)));
    }

    #[test]
    fn picks_the_longest_prefix_match() {
        let names = |wanted| -> Vec<String> {
            let interfaces = network(wanted).interfaces.unwrap();
            interfaces
                .into_iter()
                .map(|interface| interface.name)
                .collect()
        };
        assert_eq!(names(DIRECTED), ["eth0"]);
        assert_eq!(names(Ipv4Addr::new(10, 255, 255, 255)), ["eth1"]);
        assert_eq!(names(LOOPBACK_BROADCAST), ["lo"]);
        assert!(names(Ipv4Addr::new(172, 16, 0, 255)).is_empty());
    }

    #[test]
    fn tells_unicasts_from_broadcasts_and_multicasts() {
        let is_own = |text: &str| Interfaces::example().is_own(text.parse().unwrap());
        for unicast in ["10.0.1.7", "127.0.0.53", "fd00::7"] {
            assert!(is_own(unicast), "{unicast}");
        }
        for other in [
            "10.0.1.255",
            "127.255.255.255",
            "255.255.255.255",
            "ff02::1",
        ] {
            assert!(!is_own(other), "{other}");
        }
    }

    #[test]
    fn only_takes_what_no_router_forwarded_for_a_broadcast() {
        for (from, to, interface, expected) in [
            ("203.0.113.9", "255.255.255.255", 2, true),
            ("10.0.1.3", "10.0.1.255", 2, true),
            ("203.0.113.9", "10.0.1.255", 2, false),
            ("10.0.1.3", "10.0.1.255", 3, false),
            ("10.0.1.3", "10.0.1.7", 2, false),
            ("10.0.1.3", "224.0.0.1", 2, true),
            ("10.0.1.3", "239.1.1.1", 2, false),
            ("127.0.0.1", "239.255.63.1", 1, true),
            ("10.0.1.3", "239.255.63.1", 2, false),
            ("fe80::3", "ff02::1", 2, true),
            ("fd00::3", "ff05::1", 2, false),
            ("fd00::3", "fd00::7", 2, false),
        ] {
            let arrival = Arrival {
                source: (from.parse::<IpAddr>().unwrap(), 1).into(),
                destination: to.parse().ok(),
                interface: Some(interface),
            };
            let is_broadcast = Interfaces::example().is_broadcast(&arrival);
            assert_eq!(is_broadcast, expected, "{arrival:?}");
        }
    }

    #[test]
    fn lists_every_broadcast_address() {
        let broadcasts = [
            "255.255.255.255",
            "127.255.255.255",
            "10.0.1.255",
            "10.255.255.255",
        ];
        let broadcasts: Vec<IpAddr> = broadcasts.map(|text| text.parse().unwrap()).into();
        assert_eq!(Interfaces::example().broadcasts(), broadcasts);
    }

    #[test]
    fn logs_when_the_network_disappears_or_returns() {
        let mut network = Network::new(DIRECTED);
        assert!(network.missing().is_none());
        let (none, some) = (Interfaces::default(), Interfaces::example());
        let mut refresh = |interfaces| {
            network
                .find_interfaces(interfaces)
                .map(|record| record.code().as_str())
        };
        assert_eq!(refresh(&some), None);
        assert_eq!(refresh(&none), Some("interfaceMissing"));
        assert_eq!(refresh(&none), None);
        assert_eq!(refresh(&some), Some("interfaceFound"));
        assert!(network.missing().is_none());
    }
}
