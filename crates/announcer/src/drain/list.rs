//! The targets that `--to` lists.

use imqueue_redis::{ClientError, ConnectionAddr, with_timeout};
use tokio::net::lookup_host;

use super::target::CHECK_TIMEOUT;
use crate::log;

#[derive(Clone)]
pub(crate) struct ListEntry {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// `dns+HOST` stands for all addresses of that name.
    pub(crate) is_dns: bool,
    /// What the last successful lookup has found.
    pub(crate) found: Vec<ConnectionAddr>,
}

impl ListEntry {
    /// A failed lookup removes nothing.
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
                let addresses = all.iter().map(|it| it.ip().to_string());
                self.found = addresses.map(|ip| ConnectionAddr::Tcp(ip, port)).collect();
            }
            Err(error) => log::warn_once(&format!("cannot look up dns+{host}:{port}: {error}")),
        }
        self
    }
}
