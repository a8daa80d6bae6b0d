//! The targets that `--to` lists.

use imqueue_redis::{ClientError, ConnectionAddr, ConnectionInfo, Password, with_timeout};
use tokio::net::lookup_host;

use super::target::CHECK_TIMEOUT;
use crate::log;

#[derive(Clone)]
pub(crate) struct ListEntry {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// `dns+HOST` stands for all addresses of that name.
    pub(crate) is_dns: bool,
    /// Whether it is a `rediss://` URL.
    pub(crate) uses_tls: bool,
    /// `None`: the login of the drained Redis.
    pub(crate) login: Option<Login>,
    /// What the last successful lookup has found.
    pub(crate) found: Vec<ConnectionAddr>,
}

/// The user and the password of a URL. They go to no other broker.
#[derive(Clone, PartialEq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl ListEntry {
    /// Changes the common settings into those of a broker of this entry. TLS is never switched off.
    pub(super) fn configure(&self, info: &mut ConnectionInfo) {
        info.uses_tls |= self.uses_tls;
        // A certificate has the name, not the addresses behind it.
        info.tls.name.get_or_insert_with(|| self.host.clone());
        if let Some(Login { user, password }) = self.login.clone() {
            (info.user, info.password) = (user, Some(Password::Text(password)));
        }
    }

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
