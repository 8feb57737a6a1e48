//! Verification of https:// routers: by the system's CAs, by the CAs in a file or in memory, or by
//! a single certificate.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ranch_net::tls::{Certificate, CertificateId, certificates, provider};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, InvalidMessage, RootCertStore,
    SignatureScheme,
};

use crate::ClientError;

/// How to verify a router.
#[derive(Clone, Debug, Default)]
pub enum Trust {
    /// By the CAs of this system.
    #[default]
    System,
    /// By the CAs in a file.
    Ca(PathBuf),
    /// By the CAs in a PEM text. Messages call it `name`.
    Pem { name: String, text: String },
    /// By the key of the first certificate in a file, whatever host names it has. Used for this
    /// machine's own router.
    Pinned(PathBuf),
    /// By the CA with this id in the router's own chain, which is then stored in `found`.
    CaId { id: CertificateId, found: Arc<OnceLock<Certificate>> },
    /// Not at all, like a probe of Kubernetes. Only for health checks, which send no key.
    Anyone,
}

impl Trust {
    /// Creates the configuration for TLS connections.
    pub fn config(&self) -> Result<ClientConfig, ClientError> {
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = match self {
            Self::Pinned(_) | Self::CaId { .. } | Self::Anyone => {
                Arc::new(PinnedKey { trust: self.clone(), algorithms })
            }
            Self::System | Self::Ca(_) | Self::Pem { .. } => {
                let roots = Arc::new(self.roots()?);
                WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
                    .build()
                    .map_err(|error| ca_error(self, error))?
            }
        };
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| ca_error(self, error))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        Ok(builder.with_no_client_auth())
    }

    fn roots(&self) -> Result<RootCertStore, ClientError> {
        let mut roots = RootCertStore::empty();
        let given = match self {
            Self::Ca(path) => Some(read(path)?),
            Self::Pem { name, text } => {
                let parsed = certificates(Path::new(name), text.as_bytes());
                Some(parsed.map_err(|error| ca_error(self, error))?)
            }
            Self::System | Self::Pinned(_) | Self::CaId { .. } | Self::Anyone => None,
        };
        if let Some(given) = given {
            for ca in given {
                roots.add(ca.der).map_err(|error| ca_error(self, error))?;
            }
            return Ok(roots);
        }
        let found = rustls_native_certs::load_native_certs();
        // Some systems have invalid certificates among their CAs, which are ignored.
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err(ca_error(self, "it contains none"));
        }
        Ok(roots)
    }
}

impl fmt::Display for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System => f.write_str("the CAs of this system"),
            Self::Ca(path) | Self::Pinned(path) => path.display().fmt(f),
            Self::Pem { name, .. } => f.write_str(name),
            Self::CaId { id, .. } => write!(f, "the CA {id}"),
            Self::Anyone => f.write_str("any certificate"),
        }
    }
}

fn ca_error(trust: &Trust, reason: impl fmt::Display) -> ClientError {
    ClientError::Ca { by: trust.to_string(), reason: reason.to_string() }
}

fn read(path: &Path) -> Result<Vec<Certificate>, ClientError> {
    let trust = || Trust::Ca(path.to_owned());
    let text = std::fs::read(path).map_err(|error| ca_error(&trust(), error))?;
    certificates(path, &text).map_err(|error| ca_error(&trust(), error))
}

/// Verifies for [`Trust::Pinned`], [`Trust::CaId`] and [`Trust::Anyone`].
#[derive(Debug)]
struct PinnedKey {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedKey {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let failed = |reason: &dyn fmt::Display| rustls::Error::General(reason.to_string());
        let parse = |der: &CertificateDer<'_>| Certificate::parse(der.clone().into_owned()).ok();
        match &self.trust {
            Trust::CaId { id, found } => {
                let ca = more.iter().filter_map(parse).rfind(|ca| ca.id == *id);
                let ca = ca.ok_or_else(|| {
                    failed(&"its CA has another id: check the address and --ca-id")
                })?;
                let mut roots = RootCertStore::empty();
                roots.add(ca.der.clone())?;
                let verifier =
                    WebPkiServerVerifier::builder_with_provider(roots.into(), provider());
                let verifier = verifier.build().map_err(|error| failed(&error))?;
                let proof = verifier.verify_server_cert(leaf, more, name, ocsp, now)?;
                found.get_or_init(|| ca);
                return Ok(proof);
            }
            // The file is read for each connection, since the key may have been replaced.
            Trust::Pinned(path) => {
                let pinned = read(path).map_err(|error| failed(&error))?;
                if pinned
                    .first()
                    .zip(parse(leaf))
                    .is_some_and(|(pinned, leaf)| pinned.id == leaf.id)
                {
                    return Ok(ServerCertVerified::assertion());
                }
            }
            Trust::Anyone => return Ok(ServerCertVerified::assertion()),
            Trust::System | Trust::Ca(_) | Trust::Pem { .. } => {}
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Describes why the TLS handshake failed; `None` if the error has another cause.
pub fn tls_error(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref() {
            return Some(describe(error));
        }
        // `source` of an `io::Error` skips the error that it wraps.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = wrapped.map(|inner| inner as &(dyn Error + 'static)).or_else(|| error.source());
    }
    None
}

fn describe(error: &rustls::Error) -> String {
    use rustls::Error as Tls;

    match error {
        Tls::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "its certificate was not issued by a trusted CA: pass the certificate of its CA with \
             --ca or RANCH_CA; that of a ranch is its ca.crt"
                .to_owned()
        }
        Tls::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "its certificate has expired".to_owned(),
        Tls::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!("its certificate is for another name ({error})"),
        Tls::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not use TLS: use http://".to_owned()
        }
        Tls::General(reason) => reason.clone(),
        other => other.to_string(),
    }
}
