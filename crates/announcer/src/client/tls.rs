//! TLS to a Redis.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;
use tokio_rustls::TlsConnector;

/// The files are read again for each connection, so that certificates may be
/// renewed while this program runs.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct TlsOptions {
    /// The certificate authorities to trust. `None`: those of the system.
    pub(crate) ca: Option<PathBuf>,
    /// The client certificate with its chain, and its private key.
    pub(crate) client: Option<(PathBuf, PathBuf)>,
    /// The name in the certificates of all servers. `None`: the host of each.
    pub(crate) name: Option<String>,
}

/// Why TLS cannot be used.
#[derive(Debug, Error)]
pub(crate) enum TlsError {
    #[error("{0:?} must be a host name or an IP address")]
    Name(String),
    #[error("{path}: {error}")]
    File {
        path: PathBuf,
        error: rustls::pki_types::pem::Error,
    },
    #[error("{0}: the file has no usable certificate")]
    Empty(PathBuf),
    #[error("this system has no trusted certificates: set --tls-ca")]
    NoneTrusted,
    #[error("{0}: {1}")]
    Certificate(PathBuf, rustls::Error),
    #[error(transparent)]
    Protocol(#[from] rustls::Error),
}

impl TlsOptions {
    /// A connector, and the name that the certificate of this host must have.
    pub(crate) fn connector(
        &self,
        host: &str,
    ) -> Result<(TlsConnector, ServerName<'static>), TlsError> {
        let name = self.name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name.clone()).or(Err(TlsError::Name(name)))?;
        Ok((Arc::new(self.config()?).into(), name))
    }

    fn config(&self) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(self.trusted()?);
        let Some((certificate, key)) = &self.client else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(certificate)?;
        let private = PrivateKeyDer::from_pem_file(key).map_err(|error| TlsError::File {
            path: key.clone(),
            error,
        })?;
        builder
            .with_client_auth_cert(chain, private)
            .map_err(|error| TlsError::Certificate(certificate.clone(), error))
    }

    fn trusted(&self) -> Result<RootCertStore, TlsError> {
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(match &self.ca {
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        if trusted.is_empty() {
            return Err(self
                .ca
                .clone()
                .map_or(TlsError::NoneTrusted, TlsError::Empty));
        }
        Ok(trusted)
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let list: Vec<_> = read.map_err(|error| TlsError::File {
        path: path.to_owned(),
        error,
    })?;
    if list.is_empty() {
        return Err(TlsError::Empty(path.to_owned()));
    }
    Ok(list)
}
