//! TLS for Redis connections.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use imqueue_common::open_regular_file;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, InconsistentKeys,
    RootCertStore, SignatureScheme, SupportedProtocolVersion,
};
use thiserror::Error;
use tokio_rustls::TlsConnector;

type Certificates = Vec<CertificateDer<'static>>;

/// File-based TLS settings. Load them for each connection so that certificates can be renewed
/// without a restart.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TlsOptions {
    /// The certificate authorities to trust, or `None` for the system trust store.
    pub ca: Option<PathBuf>,
    /// The client certificate chain and its private key.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The name to expect in every server's certificate. Defaults to the server's host.
    pub name: Option<String>,
}

/// TLS settings with inline PEM data, like Node.js's TLS options.
#[expect(missing_debug_implementations, reason = "contains a private key")]
pub struct TlsPem {
    /// The certificate authorities to trust.
    pub ca: String,
    /// The client certificate chain and its private key.
    pub client: Option<(String, String)>,
    /// The name to expect in every server's certificate. Defaults to the server's host.
    pub name: Option<String>,
    /// If `false`, any server certificate is accepted.
    pub verifies: bool,
    /// Whether TLS 1.2 may be used.
    pub allows_tls12: bool,
    /// Whether TLS 1.3 may be used.
    pub allows_tls13: bool,
}

/// Invalid TLS settings. Errors name the setting but never its value, which could be a misplaced
/// private key.
#[derive(Debug, Error)]
pub enum TlsError {
    /// The server name is invalid.
    #[error("the TLS server name must be a host name or an IP address")]
    Name,
    /// The file can't be read.
    #[error("{0}: {1}")]
    Unreadable(&'static str, io::Error),
    /// The file or option isn't valid PEM.
    #[error("{0}: it is not a complete PEM file of the right kind")]
    Pem(&'static str),
    /// The file or option contains no usable certificate.
    #[error("{0}: it has no usable certificate")]
    Empty(&'static str),
    /// No CA file was given, and the system trust store is empty.
    #[error("this system has no trusted certificates: set --tls-ca")]
    NoneTrusted,
    /// The client's private key is unsupported or doesn't match its certificate.
    #[error("{0}: {1}")]
    Certificate(&'static str, rustls::Error),
    /// rustls rejected the settings.
    #[error(transparent)]
    Protocol(#[from] rustls::Error),
}

impl TlsError {
    /// Drops the parser's details, which quote the input.
    fn from_pem(label: &'static str, error: pem::Error) -> Self {
        match error {
            pem::Error::Io(error) => Self::Unreadable(label, error),
            _ => Self::Pem(label),
        }
    }
}

/// Parsed TLS settings, ready for a handshake.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    name: Option<String>,
}

impl TlsOptions {
    /// Reads and parses the files. Errors name the offending flag.
    pub fn load(&self) -> Result<Tls, TlsError> {
        let open = |label, path: &Path| {
            open_regular_file(path).map_err(|error| TlsError::Unreadable(label, error))
        };
        let read = |label, path: &Path| {
            certificates(
                label,
                CertificateDer::pem_reader_iter(open(label, path)?).collect(),
            )
        };
        let verifier = match &self.ca {
            Some(path) => {
                Verifier::new(read("--tls-ca", path)?, true).ok_or(TlsError::Empty("--tls-ca"))
            }
            None => Verifier::new(rustls_native_certs::load_native_certs().certs, true)
                .ok_or(TlsError::NoneTrusted),
        };
        let client = self.client.as_ref().map(|(certificate, key)| {
            let chain = read("--tls-cert", certificate)?;
            let key = PrivateKeyDer::from_pem_reader(open("--tls-key", key)?)
                .map_err(|error| TlsError::from_pem("--tls-key", error));
            identity("--tls-cert", chain, key?)
        });
        Tls::new(
            verifier?,
            client.transpose()?,
            self.name.clone(),
            rustls::DEFAULT_VERSIONS,
        )
    }
}

impl TlsPem {
    /// Parses the PEM data. Errors name the offending option.
    pub fn load(&self) -> Result<Tls, TlsError> {
        let read = |label, text: &str| {
            certificates(
                label,
                CertificateDer::pem_slice_iter(text.as_bytes()).collect(),
            )
        };
        let verifier = Verifier::new(read("tls.ca", &self.ca)?, self.verifies)
            .ok_or(TlsError::Empty("tls.ca"));
        let client = self.client.as_ref().map(|(certificate, key)| {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
                .map_err(|error| TlsError::from_pem("tls.key", error));
            identity("tls.cert", read("tls.cert", certificate)?, key?)
        });
        let versions = [
            self.allows_tls13.then_some(&TLS13),
            self.allows_tls12.then_some(&TLS12),
        ];
        let versions = Vec::from_iter(versions.into_iter().flatten());
        Tls::new(verifier?, client.transpose()?, self.name.clone(), &versions)
    }
}

impl Tls {
    fn new(
        verifier: Verifier,
        client: Option<CertifiedKey>,
        name: Option<String>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = Arc::new(match client {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        });
        Ok(Self { config, name })
    }

    /// Returns a connector, and the name to expect in `host`'s certificate.
    pub fn connector(&self, host: &str) -> Result<(TlsConnector, ServerName<'static>), TlsError> {
        let name = self.name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).or(Err(TlsError::Name))?;
        Ok((Arc::clone(&self.config).into(), name))
    }
}

/// Explains a failed handshake in plain words, followed by the original rustls message. Returns
/// `None` if it isn't a TLS error or is already clear.
pub fn describe_tls_error(error: &io::Error) -> Option<String> {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, HandshakeFailure, ProtocolVersion,
        UnknownCA,
    };
    use rustls::Error::{AlertReceived, InvalidCertificate, PeerIncompatible};

    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let details = format!("{error:?}");
    let explanation = match error {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the Redis certificate is not signed by a trusted authority"
        }
        InvalidCertificate(_) if details.contains("UnsupportedCertVersion") => {
            "the Redis certificate is X.509 version 1, but must be version 3 with a subject \
             alternative name"
        }
        InvalidCertificate(_) if details.contains("CaUsedAsEndEntity") => {
            "the Redis certificate is self-signed or a CA certificate, and is not trusted"
        }
        InvalidCertificate(_) if details.contains("UnsupportedSignatureAlgorithm") => {
            "the Redis certificate uses an unsupported key or signature, such as P-521 or SHA-1"
        }
        InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            "the Redis certificate has no subject alternative name. A common name is not enough"
        }
        AlertReceived(ProtocolVersion) | PeerIncompatible(_) => {
            "Redis does not offer any of the allowed TLS versions"
        }
        AlertReceived(HandshakeFailure) => {
            "Redis has no cipher in common with this client, requires a client certificate, or \
             has a P-521 key"
        }
        AlertReceived(CertificateRequired) => "Redis requires a client certificate",
        AlertReceived(BadCertificate | CertificateExpired | UnknownCA) => {
            "Redis rejected the client certificate"
        }
        _ => return None,
    };
    Some(format!("{explanation}: {error}"))
}

fn certificates(
    label: &'static str,
    read: Result<Certificates, pem::Error>,
) -> Result<Certificates, TlsError> {
    match read {
        Ok(list) if list.is_empty() => Err(TlsError::Empty(label)),
        read => read.map_err(|error| TlsError::from_pem(label, error)),
    }
}

/// Pairs the client certificate with its private key. Only a definite mismatch is an error, because
/// Redis accepts X.509 version 1 certificates, which rustls can't parse.
fn identity(
    label: &'static str,
    chain: Certificates,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, TlsError> {
    let failed = |error| TlsError::Certificate(label, error);
    let key = ring::sign::any_supported_type(&key).map_err(failed)?;
    let identity = CertifiedKey::new(chain, key);
    match identity.keys_match() {
        Err(error) if error == InconsistentKeys::KeyMismatch.into() => Err(failed(error)),
        _ => Ok(identity),
    }
}

/// Verifies server certificates like rustls does, but follows OpenSSL in also accepting a server
/// that presents a trusted certificate directly, such as a self-signed one.
#[derive(Debug)]
struct Verifier {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Certificates,
    verifies: bool,
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but AWS-LC is a large C library to load into Redis and Node.js"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Verifier {
    /// Returns `None` if there are no usable certificates.
    fn new(trusted: Certificates, verifies: bool) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
        Some(Self {
            webpki: webpki.build().ok()?,
            trusted,
            verifies,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self
            .webpki
            .verify_server_cert(certificate, chain, name, ocsp, now)
        {
            Err(_) if !self.verifies => Ok(ServerCertVerified::assertion()),
            // webpki checks the validity period before it returns this error, so only the name is
            // left.
            Err(error)
                if format!("{error:?}").contains("CaUsedAsEndEntity")
                    && self.trusted.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.verifies {
            true => self
                .webpki
                .verify_tls12_signature(message, certificate, signature),
            false => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.verifies {
            true => self
                .webpki
                .verify_tls13_signature(message, certificate, signature),
            false => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
