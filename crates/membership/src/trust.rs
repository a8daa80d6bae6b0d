//! Decides whether an announcement counts, given where it came from and the host that it names
//! (rules 13 and 14 in `docs/protocol.md`).

use std::net::{IpAddr, SocketAddr};

use crate::outcome::IgnoreReason;

/// The top-level domains in which no outsider can register a name.
const PRIVATE_DOMAINS: [&str; 3] = ["internal", "local", "svc"];

/// The other names that distributions give loopback in `/etc/hosts`.
const LOOPBACK_NAMES: [&str; 7] = [
    "ip6-localhost",
    "ip6-loopback",
    "localhost.localdomain",
    "localhost4",
    "localhost4.localdomain4",
    "localhost6",
    "localhost6.localdomain6",
];

/// Where an announcement came from. For a relayed copy, all but `source` describe the original.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Origin {
    /// The socket that delivered it, which [`Server::source`](crate::Server::source) reports.
    pub source: SocketAddr,
    /// The address that sent it.
    pub sender: IpAddr,
    /// Whether it was broadcast on a network that this host is on.
    pub is_broadcast: bool,
    /// Whether this host sent it.
    pub is_this_host: bool,
}

impl Origin {
    /// Whether an unsigned announcement for `host` counts from here (rule 13).
    pub fn is_trusted_with(&self, host: &str) -> bool {
        self.is_trusted_in(Scope::of_host(host))
    }

    fn is_trusted_in(&self, scope: Scope) -> bool {
        self.is_broadcast
            || (scope != Scope::Public && Scope::of_address(self.sender) != Scope::Public)
    }
}

/// The origin of a unicast from this socket.
impl From<SocketAddr> for Origin {
    fn from(source: SocketAddr) -> Self {
        Self {
            source,
            sender: source.ip(),
            is_broadcast: false,
            is_this_host: Scope::of_address(source.ip()) == Scope::Loopback,
        }
    }
}

/// Whether `host`, a name or an unbracketed address, means a different machine on every host.
pub fn is_loopback_host(host: &str) -> bool {
    Scope::of_host(host) == Scope::Loopback
}

/// What an announcement demands of its origin. It's kept with each endpoint, so that a repeat can
/// be checked without parsing it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    scope: Scope,
    /// Whether rule 13 applies, because there's neither a valid signature nor an opt-out.
    pub(crate) needs_trust: bool,
}

impl Claim {
    pub(crate) fn new(host: &str) -> Self {
        Self {
            scope: Scope::of_host(host),
            needs_trust: false,
        }
    }

    /// Returns why the announcement doesn't count from `origin`, if it doesn't.
    pub(crate) fn objection(self, origin: &Origin) -> Option<IgnoreReason> {
        if self.scope == Scope::Loopback && !origin.is_this_host {
            return Some(IgnoreReason::Loopback);
        }
        (self.needs_trust && !origin.is_trusted_in(self.scope)).then_some(IgnoreReason::Untrusted)
    }
}

/// Who can be behind a host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Scope {
    Loopback,
    Private,
    Public,
}

impl Scope {
    fn of_address(address: IpAddr) -> Self {
        let address = address.to_canonical();
        let is_private = match address {
            IpAddr::V4(address) => {
                // Pod networks also use the shared (RFC 6598), benchmarking (RFC 2544) and reserved
                // (RFC 1112) ranges, none of which is routed on the internet.
                let is_unrouted = matches!(
                    address.octets(),
                    [100, 64..=127, ..] | [198, 18 | 19, ..] | [240..=255, ..]
                );
                address.is_private() || address.is_link_local() || is_unrouted
            }
            IpAddr::V6(address) => address.is_unique_local() || address.is_unicast_link_local(),
        };
        match (address.is_loopback(), is_private) {
            (true, _) => Self::Loopback,
            (false, true) => Self::Private,
            (false, false) => Self::Public,
        }
    }

    fn of_host(host: &str) -> Self {
        if let Ok(address) = host.parse() {
            return Self::of_address(address);
        }
        let name = host.strip_suffix('.').unwrap_or(host);
        let last_label = name.rsplit('.').next().unwrap_or(name);
        let is_in = |domain: &str| last_label.eq_ignore_ascii_case(domain);
        if is_in("localhost")
            || LOOPBACK_NAMES
                .iter()
                .any(|alias| name.eq_ignore_ascii_case(alias))
        {
            Self::Loopback
        } else if PRIVATE_DOMAINS.into_iter().any(is_in) || is_single_label(host) {
            Self::Private
        } else {
            Self::Public
        }
    }
}

/// Whether `host` has no dot and can't be read as an address. Resolvers convert other scripts'
/// digits to ASCII ones, and some wrap a number that's too large for an address.
fn is_single_label(host: &str) -> bool {
    let is_number = host.bytes().all(|byte| byte.is_ascii_digit())
        || host.starts_with("0x")
        || host.starts_with("0X");
    host.is_ascii() && !host.contains('.') && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_loopback_private_and_public_hosts_apart() {
        let loopback = "127.0.0.1 127.255.0.3 ::1 ::ffff:127.0.0.1 localhost LocalHost. a.localhost \
                        localhost.localdomain ip6-localhost";
        let private = "10.0.0.1 172.16.0.1 172.31.255.1 192.168.0.1 100.64.0.1 100.127.255.1 \
                       198.18.0.1 198.19.255.1 240.0.0.1 169.254.0.1 fc00::1 fd77::1 fe80::1 \
                       ::ffff:10.0.0.1 redis 3f2a1b9c0d4e a.local A.LOCAL a.ec2.internal a.b.svc \
                       a.b.svc.cluster.local. é.local";
        let public = "8.8.8.8 172.15.0.1 172.32.0.1 100.63.0.1 100.128.0.1 198.17.0.1 198.20.0.1 \
                      11.0.0.5 172.168.0.5 redis-0.redis \
                      192.0.2.1 0.0.0.1 2001:db8::1 64:ff9b::a00:1 ::ffff:8.8.8.8 example.com ai. \
                      local.example.com a.svc.example.com a.notlocal localhost.example.com \
                      10.0.0.1.example.com a.local.. 4429711368 0x108080808 １３４７４４０７２";
        for (hosts, scope) in [
            (loopback, Scope::Loopback),
            (private, Scope::Private),
            (public, Scope::Public),
        ] {
            for host in hosts.split(' ') {
                assert_eq!(Scope::of_host(host), scope, "{host}");
            }
        }
    }
}
