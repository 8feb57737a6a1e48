//! TLS with machine keys. A certificate only carries the key and names the process: the member list
//! decides whether it is accepted, so its issuer and dates do not matter.

use std::path::PathBuf;
use std::sync::Arc;

use ranch_config::members::Members;
use ranch_proto::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    PeerIncompatible, ServerConfig, SignatureScheme,
};

use super::material::{client_config, server_config};
use super::{Certificate, CertificateId, Role, TlsError, provider};

/// The TLS server name with which a member asks for machine keys.
pub(crate) const MEMBER_NAME: &str = "member.ranch.invalid";
/// The TLS server name with which a new machine asks to join.
pub(crate) const JOIN_NAME: &str = "join.ranch.invalid";

/// This machine's private key, with a self-signed certificate for one of its processes.
#[derive(Clone, Debug)]
pub struct MachineKey {
    /// `[tls] identity_dir`.
    pub dir: PathBuf,
    pub id: CertificateId,
    own: Arc<CertifiedKey>,
}

impl MachineKey {
    pub fn new(
        dir: PathBuf,
        cert: CertificateDer<'static>,
        pkcs8: Vec<u8>,
    ) -> Result<Self, TlsError> {
        let unusable = |detail| TlsError::Unusable { path: dir.clone(), detail };
        let id = Certificate::parse(cert.clone()).map_err(unusable)?.id;
        let key = PrivatePkcs8KeyDer::from(pkcs8).into();
        let own = CertifiedKey::from_der(vec![cert], key, &provider());
        let own = Arc::new(own.map_err(|error| unusable(error.to_string()))?);
        Ok(Self { dir, id, own })
    }

    pub(crate) fn client(&self, accepted: AcceptedKeys) -> Result<Arc<ClientConfig>, Error> {
        let mut config = client_config(&self.own, Arc::new(accepted))?;
        config.enable_sni = true;
        Ok(Arc::new(config))
    }

    pub(super) fn server(&self, accepted: AcceptedKeys) -> Result<Arc<ServerConfig>, Error> {
        server_config(&self.own, Arc::new(accepted)).map(Arc::new)
    }
}

/// Who may be at the other end of a connection. The handshake proves that the peer has its key.
#[derive(Debug)]
pub(crate) enum AcceptedKeys {
    /// The node that this process has called.
    Node(NodeId, Arc<Members>),
    /// Whichever member answers.
    AnyNode(Arc<Members>),
    /// Any member's node or router. A removed node may connect to learn of its removal.
    Callers(Arc<Members>),
    /// The nodes that a join token names.
    Pinned(Vec<String>),
    /// Processes with this one's key.
    Own(String),
    /// Any machine, which then needs a join token or the join secret.
    Joiners,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("its key is not listed for node {0}: unless it has just joined, check its address")]
    OtherNode(NodeId),
    #[error("its key is not a member's: it was removed, or has not joined with `ranch node join`")]
    NoMember,
    #[error(
        "it is not a node that the token names, so the token was not sent: copy the whole command \
         that `ranch node token` prints"
    )]
    NotPinned,
    #[error(
        "it has another loopback.key: if it belongs to this cluster, give both processes the same \
         file beside admin.key"
    )]
    OtherAccount,
    #[error("it uses TLS, but this process does not: set `dir` in [tls] of the ranch.toml here")]
    HasCertificate,
    #[error("it has no certificate from a CA: set `dir` in [tls] of its ranch.toml")]
    HasLoopbackKey,
}

impl Rejection {
    /// Whether a handshake has failed because only one side uses the loopback key.
    pub(crate) fn is_mismatch(error: &std::io::Error) -> bool {
        let error = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
        let Some(Error::InvalidCertificate(CertificateError::Other(other))) = error else {
            return false;
        };
        matches!(other.0.downcast_ref::<Self>(), Some(Self::HasCertificate | Self::HasLoopbackKey))
    }
}

impl AcceptedKeys {
    fn check(&self, key: &str, role: Option<Role>) -> Result<(), Rejection> {
        let (is_accepted, rejection) = match self {
            Self::Node(node, members) => {
                let has_key = members.current().any(|it| it.id == node.0 && it.key == key);
                (has_key, Rejection::OtherNode(*node))
            }
            Self::AnyNode(members) => {
                (members.current().any(|it| it.key == key), Rejection::NoMember)
            }
            Self::Callers(members) => {
                let owner = members.all.iter().find(|member| member.key == key);
                let is_own_role = owner.zip(role).is_some_and(|(owner, role)| match role {
                    Role::Node(node) => node.0 == owner.id,
                    Role::Router => !owner.removed,
                });
                (is_own_role, Rejection::NoMember)
            }
            Self::Pinned(keys) => (keys.iter().any(|it| it == key), Rejection::NotPinned),
            Self::Own(_) if role.is_some() => (false, Rejection::HasCertificate),
            Self::Own(own) => (own == key, Rejection::OtherAccount),
            Self::Joiners => return Ok(()),
        };
        if is_accepted { Ok(()) } else { Err(rejection) }
    }

    fn verify(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let leaf = Certificate::parse(leaf.clone().into_owned());
        let leaf = leaf.map_err(|_| CertificateError::BadEncoding)?;
        let checked = self.check(&leaf.id.to_string(), leaf.identity.map(|it| it.role));
        checked.map_err(|why| CertificateError::Other(OtherError(Arc::new(why))).into())
    }
}

/// The methods that rustls's two verifier traits have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _leaf: &CertificateDer<'_>,
            _signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            verify_tls13_signature(message, leaf, signed, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}
pub(super) use signature_checks;

impl ServerCertVerifier for AcceptedKeys {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _more: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for AcceptedKeys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _more: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

#[cfg(test)]
mod tests {
    use ranch_config::members::Member;

    use super::*;

    fn members() -> Arc<Members> {
        let member =
            |id, key: &str, removed| Member { id, key: key.into(), removed, ..Member::default() };
        Arc::new(Members { all: vec![member(1, "live", false), member(2, "removed", true)] })
    }

    #[test]
    fn a_key_identifies_only_its_own_machine() {
        let accepts = |key, role| AcceptedKeys::Callers(members()).check(key, role).is_ok();
        let roles = [Role::Node(NodeId(1)), Role::Node(NodeId(2)), Role::Router].map(Some);
        assert_eq!(roles.map(|role| accepts("live", role)), [true, false, true]);
        assert_eq!(roles.map(|role| accepts("removed", role)), [false, true, false]);
        assert_eq!(roles.map(|role| accepts("unknown", role)), [false; 3]);
        assert!(!accepts("live", None));
    }

    #[test]
    fn nobody_connects_to_a_removed_machine() {
        let reaches = |id, key| AcceptedKeys::Node(NodeId(id), members()).check(key, None).is_ok();
        let reaches_any = |key| AcceptedKeys::AnyNode(members()).check(key, None).is_ok();
        assert!(reaches(1, "live") && reaches_any("live") && !reaches_any("removed"));
        assert!(!reaches(1, "removed") && !reaches(2, "removed") && !reaches(2, "live"));
    }
}
