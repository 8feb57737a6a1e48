//! The HTTPS CA and its successors. The cluster metadata has the newest one, and each router copies
//! it into `[tls] identity_dir`.
//!
//! A replaced CA signs a link certificate for its successor's key (RFC 4210, section 4.4). Routers
//! present these links, so a client that trusts an earlier CA can still verify them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_config::members::CA_LINKS_FILE;
use ranch_net::tls::{CA_STEM, CertFiles, Certificate, TlsError, certificates};
use ranch_proto::directory::SharedDirectory;
use ranch_proto::secret_setting::HTTPS_CA_SETTING;
use rcgen::{Issuer, KeyPair};
use serde::{Deserialize, Serialize};

use super::files::{self, CERT_MODE, KEY_MODE};
use super::{CertsError, authority, machine};

/// Maximum number of links. Clients with rustls accept no longer chain.
const LINKS_MAX: usize = 6;
/// Time between two comparisons of the files with the cluster metadata.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// PEM texts. The type lacks `Debug`, so that no log shows the key.
#[derive(Deserialize, PartialEq, Eq, Serialize)]
pub struct HttpsCa {
    pub cert: String,
    /// Newest first. All have one subject, so in another order, clients would try too many paths.
    links: String,
    /// Routers omit it from their responses.
    #[serde(default)]
    key: String,
}

impl HttpsCa {
    /// Reads in the opposite order of `write`, so the key is never older than the certificate.
    pub fn read(dir: &Path) -> Result<Self, CliError> {
        let read = |path: &Path| match fs::read_to_string(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            text => text.map_err(CliError::file("read", path)),
        };
        let certs = CertFiles::new(dir);
        let (cert, links) = (read(&certs.cert(CA_STEM))?, read(&dir.join(CA_LINKS_FILE))?);
        Ok(Self { cert, links, key: read(&certs.key(CA_STEM))? })
    }

    fn write(&self, dir: &Path) -> Result<(), CliError> {
        let certs = CertFiles::new(dir);
        files::write(&certs.key(CA_STEM), &self.key, KEY_MODE)?;
        files::write(&dir.join(CA_LINKS_FILE), &self.links, CERT_MODE)?;
        files::write(&certs.cert(CA_STEM), &self.cert, CERT_MODE)
    }

    /// What a router presents after its own certificate. Logins take the CA from its end.
    pub fn chain(&self) -> String {
        format!("{}{}", self.links, self.cert)
    }

    pub fn id(&self) -> String {
        parse(&self.cert).first().map_or_default(|ca| ca.id.to_string())
    }

    /// Whether this CA has replaced `other`. A lagging node or a recovery can bring `other` back.
    pub fn succeeds(&self, other: &Self) -> bool {
        parse(&self.links).iter().skip(1).any(|link| link.id.to_string() == other.id())
    }

    /// Whether the CA bans intermediate CAs, like those of 0.7.0 and earlier. RFC 5280 exempts a
    /// link with the same subject from that ban, but Go and GnuTLS do not.
    pub fn bans_links(&self) -> bool {
        parse(&self.cert).first().is_some_and(Certificate::limits_path_length)
    }

    /// Creates the next CA. It keeps the subject, for the sake of a CA that [bans
    /// links](Self::bans_links). It is valid at any time, so a wrong clock does no harm.
    pub fn successor(&self, dir: &Path) -> Result<Self, CertsError> {
        let path = CertFiles::new(dir).key(CA_STEM);
        let old_key = authority::parse_key(&path, &self.key)?;
        let public = old_key.public_key_raw();
        let has_key = |ca: &Certificate| ca.der.windows(public.len()).any(|it| it == public);
        let Some(old) = parse(&self.cert).into_iter().next().filter(has_key) else {
            let detail = "it is not the key of the first CA in ca.crt".to_owned();
            return Err(TlsError::Unusable { path, detail }.into());
        };
        let failed = |error: rcgen::Error| authority::creation_error("a CA", &error);
        let mut params = authority::ca_params(&old.common_name.unwrap_or_default());
        let key = KeyPair::generate().map_err(failed)?;
        let cert = params.self_signed(&key).map_err(failed)?.pem();
        let issuer = Issuer::new(params.clone(), old_key);
        params.serial_number = Some(fastrand::u64(1..).into());
        // Without this, OpenSSL takes the link for a self-signed certificate.
        params.use_authority_key_identifier_extension = true;
        let mut links = params.signed_by(&key, &issuer).map_err(failed)?.pem();
        links.extend(self.links.split_inclusive("-----END CERTIFICATE-----\n").take(LINKS_MAX - 1));
        Ok(Self { cert, links, key: authority::key_text(&key) })
    }
}

fn parse(pem: &str) -> Vec<Certificate> {
    certificates(Path::new(CA_STEM), pem.as_bytes()).unwrap_or_default()
}

/// Keeps this machine's CA and certificate up to date.
pub async fn follow(config: Config, directory: SharedDirectory) {
    let mut has_warned = false;
    while config.automatic_https_dir().is_some() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let setting = directory.read().secrets.get(HTTPS_CA_SETTING).cloned();
        let Some(ca) = setting.and_then(|it| serde_json::from_slice(&it.value).ok()) else {
            continue;
        };
        let config = config.clone();
        let work = move || install(&config, &ca).map_err(|error| error.to_string());
        let error = tokio::task::spawn_blocking(work).await.ok().and_then(Result::err);
        if let Some(error) = error.as_ref().filter(|_| !has_warned) {
            tracing::warn!("cannot install the cluster's new HTTPS CA: {error}");
        }
        has_warned = error.is_some();
    }
}

fn install(config: &Config, ca: &HttpsCa) -> Result<(), CliError> {
    let Some(dir) = config.automatic_https_dir() else { return Ok(()) };
    let own = HttpsCa::read(dir)?;
    if own == *ca || own.succeeds(ca) {
        return Ok(());
    }
    // A setting that was read and stored again has no key.
    authority::parse_key(Path::new(HTTPS_CA_SETTING), &ca.key).map_err(CertsError::from)?;
    ca.write(dir)?;
    tracing::info!(id = ca.id(), "installed the cluster's new HTTPS CA");
    machine::renew_https(config, &[])
}
