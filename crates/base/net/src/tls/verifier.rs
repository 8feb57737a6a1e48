//! Verification of the process to which this one connects. Its certificate must be valid, signed by
//! a CA of the ranch, and for the expected node. A joining node, which does not know the nodes yet,
//! accepts any node of the ranch. The address does not matter.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, PeerIncompatible, RootCertStore,
    SignatureScheme,
};

use super::certificate::Certificate;
use super::identity::{Identity, Role};
use super::machine::{Rejection, signature_checks};
use super::provider;

/// The processes that may be at the other end of a connection.
#[derive(Clone, Debug)]
pub(super) enum ExpectedPeer {
    Process(Identity),
    /// Any node of the ranch with this name.
    AnyNode(String),
}

/// Accepts only the expected peer.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    pub expected: ExpectedPeer,
    pub roots: Arc<RootCertStore>,
}

/// The certificate is valid, but for another process.
#[derive(Debug, thiserror::Error)]
#[error("its certificate is for {found}, but {expected} was expected: {remedy}")]
pub(super) struct UnexpectedPeer {
    expected: String,
    found: String,
    remedy: &'static str,
}

impl ExpectedPeer {
    fn includes(&self, found: &Identity) -> bool {
        match self {
            Self::Process(expected) => found == expected,
            Self::AnyNode(cluster) => {
                found.cluster == *cluster && matches!(found.role, Role::Node(_))
            }
        }
    }

    fn remedy(&self) -> &'static str {
        match self {
            Self::Process(_) => {
                "check the addresses in ranch.toml, and that each machine has its own certificate"
            }
            Self::AnyNode(_) => {
                "check the address, and that this machine has certificates of that ranch"
            }
        }
    }
}

impl fmt::Display for ExpectedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(expected) => expected.fmt(f),
            Self::AnyNode(cluster) => write!(f, "a node of {cluster}"),
        }
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        more: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = Certificate::parse(leaf.clone().into_owned());
        if certificate.as_ref().is_ok_and(|it| it.identity.is_none() && it.subject == it.issuer) {
            let rejection = OtherError(Arc::new(Rejection::HasLoopbackKey));
            return Err(CertificateError::Other(rejection).into());
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, more, now, algorithms)?;
        let identity = certificate.as_ref().ok().and_then(|read| read.identity.as_ref());
        if identity.is_some_and(|identity| self.expected.includes(identity)) {
            return Ok(ServerCertVerified::assertion());
        }
        let found = certificate.map_or_else(|error| error, |certificate| certificate.owner());
        let (expected, remedy) = (self.expected.to_string(), self.expected.remedy());
        let unexpected = UnexpectedPeer { expected, found, remedy };
        Err(CertificateError::Other(OtherError(Arc::new(unexpected))).into())
    }

    signature_checks!();
}
