//! Options for [`Pods`](crate::Pods).

use std::path::PathBuf;
use std::time::Duration;

use crate::error::PodsError;

/// Which pods to follow, and how.
#[derive(Clone, Debug)]
pub struct PodsOptions {
    /// The namespace of the pods. `None` means the namespace of this pod's service account, or `default` if
    /// [`server`](Self::server) is given. If the namespace does not exist, a notice says that there are no pods.
    pub namespace: Option<String>,
    /// A label selector, as in `kubectl get pods -l`. Only the pods that match get announcements. `None` selects all
    /// pods.
    pub selector: Option<String>,
    /// The delay between two lists if the service account may not `watch`. Default: 5 s, and at least 0.1 s.
    /// A new pod can wait this long for its first announcement.
    pub refresh: Duration,
    /// How long the API may take to answer a request. Default: 5 s. A large list needs several requests.
    pub timeout: Duration,
    /// How long to use the last known addresses without a confirmation by the API. After that,
    /// [`Changed`](crate::PodsEvent::Changed) reports that there is no address. Default: `None`, for ever. If the API
    /// fails for longer than this, services lose all brokers.
    pub max_age: Option<Duration>,
    /// The API server. `None` means the server that the environment names, with the service account of this pod.
    pub server: Option<ApiServer>,
}

impl Default for PodsOptions {
    fn default() -> Self {
        Self {
            namespace: None,
            selector: None,
            refresh: Duration::from_secs(5),
            timeout: Duration::from_secs(5),
            max_age: None,
            server: None,
        }
    }
}

/// An API server, for programs outside of its cluster.
#[derive(Clone, Debug)]
pub struct ApiServer {
    /// The address of the server, such as `https://10.0.0.1:6443`.
    pub url: String,
    /// A PEM file with the certificate authorities to trust. `None` means the authorities of the system.
    pub ca_file: Option<PathBuf>,
    /// A file with a bearer token, read again at least once a minute. `None`: no token.
    pub token_file: Option<PathBuf>,
}

impl PodsOptions {
    /// Checks the options, as [`Pods::watch`](crate::Pods::watch) does.
    ///
    /// # Errors
    ///
    /// [`PodsError::Namespace`] or [`PodsError::Url`], if that option is malformed.
    pub fn check(&self) -> Result<(), PodsError> {
        if let Some(namespace) = &self.namespace
            && !is_label(namespace)
        {
            return Err(PodsError::Namespace);
        }
        if let Some(server) = &self.server {
            let url = server.url.parse::<http::Uri>();
            if !url.is_ok_and(|url| url.scheme().is_some() && url.host().is_some()) {
                return Err(PodsError::Url);
            }
        }
        Ok(())
    }

    /// How long one watch request lasts. A connection counts as hung if the watch is still open `timeout` later.
    pub(crate) fn watch_seconds(&self) -> u32 {
        const LONGEST: u64 = 30;

        let max_age = self.max_age.map_or(LONGEST, |age| age.as_secs());
        max_age.clamp(1, LONGEST) as u32
    }
}

/// Whether a text is a valid name of a namespace: an RFC 1123 label.
pub fn is_label(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len())
        && text.bytes().all(allowed)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_namespaces() {
        for good in ["prod", "a", "team-1", &"x".repeat(63)] {
            assert!(is_label(good), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "../x", "a/b", &"x".repeat(64)] {
            assert!(!is_label(bad), "{bad}");
        }
    }

    #[test]
    fn options_that_can_never_work_are_errors() {
        let namespace = PodsOptions {
            namespace: Some("a/../b".into()),
            ..PodsOptions::default()
        };
        let error = namespace.check().unwrap_err().to_string();
        assert!(error.starts_with("the namespace is not valid"), "{error}");

        for url in ["", "10.0.0.1:6443", "https://", "https://a b"] {
            let server = ApiServer {
                url: url.into(),
                ca_file: None,
                token_file: None,
            };
            let options = PodsOptions {
                server: Some(server),
                ..PodsOptions::default()
            };
            assert!(matches!(options.check(), Err(PodsError::Url)), "{url}");
        }
        assert!(PodsOptions::default().check().is_ok());
    }

    #[test]
    fn a_watch_lasts_no_longer_than_max_age() {
        let seconds = |max_age: Option<u64>| {
            let options = PodsOptions {
                max_age: max_age.map(Duration::from_millis),
                ..PodsOptions::default()
            };
            options.watch_seconds()
        };
        assert_eq!(seconds(None), 30);
        assert_eq!(seconds(Some(12_000)), 12);
        assert_eq!(seconds(Some(60_000)), 30);
        assert_eq!(seconds(Some(0)), 1);
    }
}
