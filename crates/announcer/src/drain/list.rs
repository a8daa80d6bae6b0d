//! The targets listed in `--to`.

use imqueue_common::lookup_host;
use imqueue_redis::{ClientError, ConnectionAddr, ConnectionInfo, Password, with_timeout};

use super::target::CHECK_TIMEOUT;
use crate::log;

#[derive(Clone)]
pub(crate) struct ListEntry {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether this is a `dns+HOST` entry, which expands to all of the name's addresses.
    pub(crate) is_dns: bool,
    /// Whether the entry is a `rediss://` URL.
    pub(crate) uses_tls: bool,
    /// If `None`, the target uses the source's credentials.
    pub(crate) credentials: Option<Credentials>,
    /// The addresses from the last successful lookup.
    pub(crate) found: Vec<ConnectionAddr>,
}

/// The user and password from a URL. They're only ever sent to that URL's broker.
#[derive(Clone, PartialEq)]
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl ListEntry {
    /// Applies this entry's TLS setting and credentials to the defaults in `info`. Never disables
    /// TLS.
    pub(super) fn configure(&self, info: &mut ConnectionInfo) {
        info.uses_tls |= self.uses_tls;
        // Verify the certificate against the DNS name, not the addresses it resolves to.
        info.tls.name.get_or_insert_with(|| self.host.clone());
        if let Some(Credentials { user, password }) = self.credentials.clone() {
            (info.user, info.password) = (user, Some(Password::Text(password)));
        }
    }

    /// Resolves this entry's addresses, keeping the previous ones if the lookup fails.
    pub(super) async fn resolve(mut self) -> Self {
        let (host, port) = (self.host.as_str(), self.port);
        if !self.is_dns {
            self.found = vec![ConnectionAddr::Tcp(host.to_owned(), port)];
            return self;
        }
        let lookup =
            async { Ok::<_, ClientError>(Vec::from_iter(lookup_host((host, port)).await?)) };
        match with_timeout(CHECK_TIMEOUT, lookup).await {
            Ok(all) => {
                let addresses = all.iter().map(|address| address.ip().to_string());
                self.found = addresses.map(|ip| ConnectionAddr::Tcp(ip, port)).collect();
            }
            Err(error) => log::warn_once(&format!("cannot look up dns+{host}:{port}: {error}")),
        }
        self
    }
}
