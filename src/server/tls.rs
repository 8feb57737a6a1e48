//! Loads the certificates for links between processes and for HTTPS, reloads them when they change,
//! and warns if connections are unencrypted.

use std::path::Path;
use std::sync::Arc;

use ranch_cli::error::CliError;
use ranch_config::{Config, NodeConfig};
use ranch_net::tls::{CertFiles, CertificateHealth, Identity, Material, ROUTER_STEM, Security};
use ranch_proto::NodeId;
use ranch_router::{Https, HttpsKey, WatchedCertificates};

use super::certs::{loopback, machine};
use super::process::ServerError;

/// Certificates of a router.
#[derive(Default)]
pub struct RouterTls {
    /// The certificate for HTTPS.
    pub https: Option<HttpsKey>,
    /// Certificates whose expiry the router reports.
    pub certificates: Vec<WatchedCertificates>,
}

/// Loads the certificates for the links of a node, or of a router if `node` is `None`. They are not
/// reloaded.
pub fn load(config: &Config, node: Option<&NodeConfig>) -> Result<Security, ServerError> {
    open(config, node, false)
}

fn open(
    config: &Config,
    node: Option<&NodeConfig>,
    may_be_expired: bool,
) -> Result<Security, ServerError> {
    let cluster = &config.cluster.name;
    let (stem, identity) = match node {
        Some(node) => (node.name.as_str(), Identity::node(cluster, NodeId(node.id))),
        None => (ROUTER_STEM, Identity::router(cluster)),
    };
    if config.uses_loopback_key() {
        return Ok(loopback::load(&config.key_dir)?);
    }
    if !config.encrypts_links() {
        return Ok(Security::Plain);
    }
    let files = config.tls.dir.as_ref().map(CertFiles::new);
    // A machine that is switching from a CA creates its key when it next starts.
    let dir = config.tls.identity_dir.as_ref().filter(|dir| files.is_none() || dir.exists());
    let key = dir.map(|dir| machine::load(dir, Some(&identity))).transpose()?;
    let ca = files.as_ref().zip(Some(stem));
    Ok(Security::Tls(Material::open_with(ca, key, &identity, may_be_expired)?))
}

/// Like [`load`], for a node whose id is determined by the certificate `name` in `dir`.
pub fn load_and_identify(dir: &Path, name: &str) -> Result<(Security, NodeId), ServerError> {
    let (material, id) = Material::open_and_identify(&CertFiles::new(dir), name)?;
    Ok((Security::Tls(material), id))
}

/// Like [`load`], but reloads the files when they change. Must be called in a runtime.
pub fn load_and_watch(config: &Config, node: Option<&NodeConfig>) -> Result<Security, CliError> {
    if let (Some(_), Some(dir)) = (&config.tls.dir, &config.tls.identity_dir) {
        machine::create(dir)?;
    }
    if config.uses_loopback_key() {
        loopback::create(config)?;
    }
    // A router reports the expiry until the files are renewed. A machine key does not need them.
    let security = open(config, node, node.is_none() || config.tls.identity_dir.is_some())?;
    for problem in security.problems() {
        tracing::warn!("{problem}");
    }
    if let Some(credentials) = security.credentials() {
        credentials.follow();
    }
    Ok(security)
}

/// Loads the certificates of a router. A stand-alone router also reports the expiry of the
/// certificates in `links`; for an embedded router, the node does that. Must be called in a
/// runtime.
pub fn for_router(config: &Config, links: &Security) -> Result<RouterTls, ServerError> {
    let links = links.credentials().map(|links| Arc::clone(links) as Arc<dyn CertificateHealth>);
    let mut router_tls = RouterTls {
        https: None,
        certificates: links.map(WatchedCertificates).into_iter().collect(),
    };
    if let (Some(cert), Some(key)) = (&config.router.tls_cert, &config.router.tls_key) {
        machine::keep_https_renewed(config);
        let https = Https::open(cert, key)?;
        https.follow();
        router_tls
            .certificates
            .push(WatchedCertificates(Arc::clone(&https) as Arc<dyn CertificateHealth>));
        router_tls.https = Some(HttpsKey(https));
    }
    Ok(router_tls)
}

/// Warns about unencrypted connections to other machines, which `[tls] allow_plaintext` permits.
pub fn warn_if_unencrypted(config: &Config) {
    let addresses = config.unencrypted_addresses();
    if !addresses.is_empty() {
        tracing::warn!(
            "UNPROTECTED because of [tls] allow_plaintext: {}. Anybody on these networks can read \
             and change everything, including keys. `ranch certs init` creates certificates",
            addresses.join(", ")
        );
    }
}
