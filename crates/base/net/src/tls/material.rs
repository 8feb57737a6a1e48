//! The loaded certificates of a process, and the TLS configurations made from them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ranch_config::CA_STEM;
use ranch_config::members::{MEMBERS_FILE, Members};
use ranch_proto::ids::NodeId;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{ClientConfig, Error, InconsistentKeys, RootCertStore, ServerConfig};

use super::certificate::{Certificate, CertificateId, certificates, private_key};
use super::error::TlsError;
use super::files::CertFiles;
use super::identity::{Identity, Role};
use super::machine::{AcceptedKeys, JOIN_NAME, MEMBER_NAME, MachineKey};
use super::reloadable::{Expiry, HasExpiry, Reloadable, read};
use super::verifier::{ExpectedPeer, PeerVerifier};

/// The application protocol of links: HTTP/2.
const ALPN: &[u8] = b"h2";

/// The cryptography provider of all TLS connections: ring.
#[must_use]
#[expect(deprecated, reason = "the post-quantum provider needs a second, large C library")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub struct Material {
    identity: Identity,
    ca: Option<CaMaterial>,
    machine: Option<(MachineKey, Arc<Members>)>,
}

/// The certificates in `[tls] dir`.
struct CaMaterial {
    id: CertificateId,
    roots: Arc<RootCertStore>,
    own: Arc<CertifiedKey>,
    server: Arc<ServerConfig>,
    expiries: [Expiry; 2],
    /// Whether it had expired when it was loaded.
    is_expired: bool,
}

/// The files of a process.
struct Paths {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl Material {
    /// Loads the certificates of the process `identity`, whose files are named `stem`. To reload
    /// them when they change, call [`Reloadable::follow`].
    ///
    /// # Errors
    /// If a file is missing or invalid, or if the files do not belong together.
    pub fn open(
        files: &CertFiles,
        stem: &str,
        identity: &Identity,
    ) -> Result<Arc<Reloadable<Self>>, TlsError> {
        Self::open_with(Some((files, stem)), None, identity, false)
    }

    /// As [`Material::open`], with certificates from a CA, a machine key, or both. With
    /// `may_be_expired`, the process starts as if its certificate had expired while it was running.
    pub fn open_with(
        ca: Option<(&CertFiles, &str)>,
        machine: Option<MachineKey>,
        identity: &Identity,
        may_be_expired: bool,
    ) -> Result<Arc<Reloadable<Self>>, TlsError> {
        let paths = ca.map(|(files, stem)| Paths {
            ca: files.cert(CA_STEM),
            cert: files.cert(stem),
            key: files.key(stem),
        });
        let list = paths.iter().flat_map(|it| [&it.ca, &it.cert, &it.key]).cloned();
        let list = list.chain(machine.iter().map(|key| key.dir.join(MEMBERS_FILE))).collect();
        let identity = identity.clone();
        let may_be_expired = AtomicBool::new(may_be_expired);
        let load = move |texts: &[Vec<u8>]| {
            // Later, an expired certificate must not replace a valid one.
            let tolerant = may_be_expired.load(Relaxed);
            let ca = paths.as_ref().map(|it| CaMaterial::load(it, &identity, texts, tolerant));
            let ca = ca.transpose()?;
            may_be_expired.store(tolerant && ca.as_ref().is_some_and(|it| it.is_expired), Relaxed);
            let machine = machine.as_ref().zip(texts.last()).map(|(key, text)| {
                let malformed =
                    |detail| TlsError::Malformed { path: key.dir.join(MEMBERS_FILE), detail };
                Members::parse(text).map(|it| (key.clone(), Arc::new(it))).map_err(malformed)
            });
            Ok(Self { identity: identity.clone(), ca, machine: machine.transpose()? })
        };
        Reloadable::open(list, load).map(Arc::new)
    }

    /// As [`Material::open`], for a joining node that does not know its id. Returns the id in its
    /// certificate.
    ///
    /// # Errors
    /// As [`Material::open`], and if the certificate is not for a node.
    pub fn open_and_identify(
        files: &CertFiles,
        stem: &str,
    ) -> Result<(Arc<Reloadable<Self>>, NodeId), TlsError> {
        let path = files.cert(stem);
        let leaf = certificates(&path, &read(&path)?)?.swap_remove(0);
        match &leaf.identity {
            Some(identity @ Identity { role: Role::Node(id), .. }) => {
                Ok((Self::open(files, stem, identity)?, *id))
            }
            _ => Err(TlsError::NoNode { path, found: leaf.owner() }),
        }
    }

    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The id of this process's certificate from the CA.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateId> {
        self.ca.as_ref().map(|ca| ca.id)
    }

    /// This machine's key, and the members that it accepts.
    #[must_use]
    pub fn machine(&self) -> Option<&(MachineKey, Arc<Members>)> {
        self.machine.as_ref()
    }

    /// The configuration for an incoming connection with this TLS server name.
    pub(crate) fn server(&self, name: Option<&str>) -> Result<Arc<ServerConfig>, Error> {
        match &self.machine {
            Some((key, _)) if name == Some(JOIN_NAME) => key.server(AcceptedKeys::Joiners),
            Some((key, members)) if name == Some(MEMBER_NAME) || self.ca.is_none() => {
                key.server(AcceptedKeys::Callers(Arc::clone(members)))
            }
            _ => Ok(Arc::clone(&self.ca()?.server)),
        }
    }

    /// The configuration for a connection to the process `expected`.
    pub fn client(&self, expected: Identity) -> Result<Arc<ClientConfig>, Error> {
        if let Role::Node(node) = expected.role
            && let Some((key, members)) = self.machine_for(|members| {
                members.all.iter().any(|it| it.id == node.0 && !it.key.is_empty())
            })
        {
            return key.client(AcceptedKeys::Node(node, Arc::clone(members)));
        }
        self.ca()?.client(ExpectedPeer::Process(expected))
    }

    /// The configuration for a connection to any node of the same cluster.
    pub fn client_of_any_node(&self) -> Result<Arc<ClientConfig>, Error> {
        match self.machine_for(|members| members.current().all(|it| !it.key.is_empty())) {
            Some((key, members)) => key.client(AcceptedKeys::AnyNode(Arc::clone(members))),
            None => self.ca()?.client(ExpectedPeer::AnyNode(self.identity.cluster.clone())),
        }
    }

    /// The machine key, if both sides have registered one, or if there is no CA to use instead.
    fn machine_for(
        &self,
        peer_has_key: impl Fn(&Members) -> bool,
    ) -> Option<&(MachineKey, Arc<Members>)> {
        self.machine.as_ref().filter(|(key, members)| {
            let own = key.id.to_string();
            self.ca.is_none()
                || (peer_has_key(members) && members.all.iter().any(|it| it.key == own))
        })
    }

    fn ca(&self) -> Result<&CaMaterial, Error> {
        self.ca.as_ref().ok_or_else(|| Error::General("[tls] dir is not set".to_owned()))
    }
}

impl HasExpiry for Material {
    fn expiries(&self) -> &[Expiry] {
        self.ca.as_ref().map_or(&[], |ca| &ca.expiries)
    }
}

impl CaMaterial {
    /// Checks and loads the contents of the three files.
    fn load(
        paths: &Paths,
        identity: &Identity,
        texts: &[Vec<u8>],
        may_be_expired: bool,
    ) -> Result<Self, TlsError> {
        let [ca, cert, key, ..] = texts else {
            let detail = "expected the contents of three files".to_owned();
            return Err(TlsError::Unusable { path: paths.cert.clone(), detail });
        };
        let cas = certificates(&paths.ca, ca)?;
        let chain = certificates(&paths.cert, cert)?;
        let key = private_key(&paths.key, key)?;
        let leaf = &chain[0];
        if leaf.identity.as_ref() != Some(identity) {
            let (expected, found) = (identity.clone(), leaf.owner());
            return Err(TlsError::WrongIdentity { path: paths.cert.clone(), expected, found });
        }
        let is_expired = may_be_expired && leaf.not_after_s < super::now_s();
        if !is_expired {
            leaf.check_validity(&paths.cert)?;
        }
        let (roots, ca_not_after_s) = roots(paths, &cas)?;
        let provider = provider();
        let ders = chain.iter().map(|certificate| certificate.der.clone()).collect();
        let own = CertifiedKey::from_der(ders, key, &provider);
        let own = Arc::new(own.map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                TlsError::KeyMismatch { cert: paths.cert.clone(), key: paths.key.clone() }
            }
            error => unusable(&paths.key, error),
        })?);
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let verifier = verifier.build().map_err(|error| unusable(&paths.ca, error))?;
        if !is_expired {
            check_chain(paths, &chain, &verifier)?;
        }
        let server = server_config(&own, verifier);
        let server = Arc::new(server.map_err(|error| unusable(&paths.cert, error))?);
        let expiries = [
            Expiry { of: "links", not_after_s: leaf.not_after_s },
            Expiry { of: "ca", not_after_s: ca_not_after_s },
        ];
        Ok(Self { id: leaf.id, roots, own, server, expiries, is_expired })
    }

    fn client(&self, expected: ExpectedPeer) -> Result<Arc<ClientConfig>, Error> {
        let verifier = PeerVerifier { expected, roots: Arc::clone(&self.roots) };
        client_config(&self.own, Arc::new(verifier)).map(Arc::new)
    }
}

fn unusable(path: &std::path::Path, error: impl std::fmt::Display) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), detail: error.to_string() }
}

/// The trusted CAs, and when the last of them expires. Expired CAs are omitted here, because rustls
/// does not check the validity of root certificates.
fn roots(paths: &Paths, cas: &[Certificate]) -> Result<(Arc<RootCertStore>, u64), TlsError> {
    let mut roots = RootCertStore::empty();
    let mut last = 0;
    for ca in cas.iter().filter(|ca| ca.check_validity(&paths.ca).is_ok()) {
        roots.add(ca.der.clone()).map_err(|error| unusable(&paths.ca, error))?;
        last = last.max(ca.not_after_s);
    }
    match cas.first() {
        Some(first) if roots.is_empty() => first.check_validity(&paths.ca).map(|()| (roots, last)),
        _ => Ok((roots, last)),
    }
    .map(|(roots, last)| (Arc::new(roots), last))
}

/// Checks that other processes, which trust the same CAs, will accept the certificate of this
/// process.
fn check_chain(
    paths: &Paths,
    chain: &[Certificate],
    verifier: &Arc<dyn ClientCertVerifier>,
) -> Result<(), TlsError> {
    let more: Vec<_> = chain[1..].iter().map(|certificate| certificate.der.clone()).collect();
    let checked = verifier.verify_client_cert(&chain[0].der, &more, AgreedClock::now());
    checked.map(drop).map_err(|error| TlsError::Untrusted {
        path: paths.cert.clone(),
        ca: paths.ca.clone(),
        detail: error.to_string(),
    })
}

/// Makes links judge certificates by the cluster's time.
#[derive(Debug)]
struct AgreedClock;

impl AgreedClock {
    fn now() -> UnixTime {
        UnixTime::since_unix_epoch(ranch_platform::host::unix_time())
    }
}

impl TimeProvider for AgreedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(Self::now())
    }
}

pub(super) fn client_config(
    own: &Arc<CertifiedKey>,
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ClientConfig, Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.time_provider = Arc::new(AgreedClock);
    config.resumption = Resumption::disabled();
    // Processes are identified by their certificates, not by host names.
    config.enable_sni = false;
    Ok(config)
}

pub(super) fn server_config(
    own: &Arc<CertifiedKey>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.time_provider = Arc::new(AgreedClock);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

#[cfg(test)]
mod tests;
