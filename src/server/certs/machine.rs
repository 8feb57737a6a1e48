//! The keys in `[tls] identity_dir`: the machine key for links, and an HTTPS certificate that the
//! router renews by itself. Private keys are generated here, and never replaced.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_config::members::{HTTPS_CERT_FILE, HTTPS_KEY_FILE, MEMBERS_FILE};
use ranch_connection::local::is_this_machine;
use ranch_net::tls::{CA_STEM, CertFiles, Identity, MachineKey, TlsError, now_s};
use ranch_platform::agreed_time::{self, PLAUSIBLE_FROM_MS};
use ranch_platform::atomic_file;
use rcgen::{CertificateParams, KeyPair, SanType};

use super::authority::{self, Authority, CertOptions};
use super::files::{self, CERT_MODE, KEY_MODE};
use super::https_ca::HttpsCa;
use super::subject::Subject;
use super::{CertsError, DAYS};
use crate::server::process::host_name;

pub const MACHINE_KEY_FILE: &str = "machine.key";
/// Lifetime of the HTTPS CA, in days.
const CA_DAYS: u32 = 36_500;
/// Remaining validity at which the HTTPS certificate is renewed.
const RENEW_BEFORE: Duration = Duration::from_hours(180 * 24);
/// Interval between checks. It is short, because a clock can jump after a boot or a suspension.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between checks whether the time is agreed.
const AGREEMENT_INTERVAL: Duration = Duration::from_millis(250);

/// Creates the machine key and an empty member list, unless they exist.
pub fn create(dir: &Path) -> Result<(), CliError> {
    files::create_dir(&CertFiles::new(dir))?;
    create_key(&dir.join(MACHINE_KEY_FILE))?;
    create_once(&dir.join(MEMBERS_FILE), "", CERT_MODE)
}

/// Loads the machine key. A machine that has not joined yet has no identity.
pub fn load(dir: &Path, identity: Option<&Identity>) -> Result<MachineKey, TlsError> {
    certify(dir, &read_key(&dir.join(MACHINE_KEY_FILE))?, identity)
}

/// Wraps a key from `dir` in a self-signed certificate.
pub(super) fn certify(
    dir: &Path,
    key: &KeyPair,
    identity: Option<&Identity>,
) -> Result<MachineKey, TlsError> {
    let unusable =
        |error: rcgen::Error| TlsError::Unusable { path: dir.into(), detail: error.to_string() };
    let mut params = CertificateParams::default();
    if let Some(identity) = identity {
        let uri = identity.to_string().try_into().map_err(unusable)?;
        params.subject_alt_names.push(SanType::URI(uri));
    }
    let cert = params.self_signed(key).map_err(unusable)?;
    MachineKey::new(dir.to_owned(), cert.der().clone(), key.serialize_der())
}

pub fn create_https_ca(dir: &Path, cluster: &str) -> Result<(), CliError> {
    Authority::create(&CertFiles::new(dir), cluster, CA_DAYS).map(drop)
}

pub fn store_https_ca(dir: &Path, cert: &str, key: &str) -> Result<(), CliError> {
    let certs = CertFiles::new(dir);
    files::write(&certs.key(CA_STEM), key, KEY_MODE)?;
    files::write(&certs.cert(CA_STEM), cert, CERT_MODE)
}

/// Issues the HTTPS certificate if it is missing, half expired, from another CA, or lacks a name.
/// Only an agreed time can make it expired. Does nothing if the operator provides the certificate.
pub fn renew_https(config: &Config, more_names: &[String]) -> Result<(), CliError> {
    let Some(dir) = config.automatic_https_dir() else { return Ok(()) };
    let (certs, path) = (CertFiles::new(dir), dir.join(HTTPS_CERT_FILE));
    // Read before the key, so that a concurrent replacement leaves an outdated chain at worst.
    let chain = HttpsCa::read(dir)?.chain();
    let has_chain = fs::read_to_string(&path).is_ok_and(|text| {
        text.split_once("-----END CERTIFICATE-----\n").is_some_and(|(_, rest)| rest == chain)
    });
    let authority = Authority::open(&certs)?;
    let mut sans = more_names.to_vec();
    if let Some(old) = authority::read(&path).unwrap_or_default().first() {
        let (now, renew_before) = (now_s(), RENEW_BEFORE.as_secs());
        let is_fresh = old.not_before_s <= now && now + renew_before < old.not_after_s;
        let has_key = dir.join(HTTPS_KEY_FILE).exists();
        let is_usable = has_key && (is_fresh || !agreed_time::is_agreed());
        if is_usable && has_chain && sans.iter().all(|it| old.names.contains(it)) {
            return Ok(());
        }
        if has_key && now < PLAUSIBLE_FROM_MS / 1_000 && now < old.not_before_s {
            let reason = "this machine's clock is not set; run `timedatectl set-ntp true`";
            return Err(authority::creation_error("the HTTPS certificate", &reason).into());
        }
        let has_left = |host: &str| config.own_address.as_ref().is_some_and(|it| it.has_left(host));
        sans.extend(old.names.iter().filter(|host| !has_left(host)).cloned());
    }
    create_key(&dir.join(HTTPS_KEY_FILE))?;
    let key = read_key(&dir.join(HTTPS_KEY_FILE)).map_err(CertsError::from)?;
    let cert = authority.sign(config, &Subject::Router, &CertOptions { days: DAYS, sans }, &key)?;
    files::write(&path, &(cert + &chain), CERT_MODE)
}

/// This machine's host name, the hosts in its nodes' addresses, and `[router] tls_names`.
pub fn own_names(config: &Config) -> Vec<String> {
    // Behind NAT, only the key shows which node is this machine's.
    let owner = config.tls.identity_dir.as_deref().and_then(super::join_secret::key_owner);
    let own = config.nodes.iter().filter(|it| Some(it.id) == owner || is_this_machine(&it.addr));
    let hosts = own.flat_map(|node| Subject::Node(node.clone()).hosts(config));
    let hosts = hosts.chain(config.router.tls_names.iter().cloned());
    hosts.chain([host_name()]).filter(|host| check_name(host).is_ok()).collect()
}

pub fn check_name(host: &str) -> Result<String, CertsError> {
    authority::host_name(host).map(|_| host.to_owned())
}

/// Renews the HTTPS certificate now and in the background. After a failure, the old one stays.
pub fn keep_https_renewed(config: &Config) {
    if config.automatic_https_dir().is_none() {
        return;
    }
    let renew = |config: &Config, names: &[String]| {
        let Err(error) = renew_https(config, names) else { return Vec::new() };
        tracing::warn!("cannot renew the HTTPS certificate: {error}");
        names.to_vec()
    };
    let mut missing = renew(config, &own_names(config));
    let config = config.clone();
    tokio::spawn(async move {
        while !agreed_time::is_agreed() {
            tokio::time::sleep(AGREEMENT_INTERVAL).await;
        }
        loop {
            let config = config.clone();
            // Fails only while the process is stopping.
            let renewal = tokio::task::spawn_blocking(move || renew(&config, &missing));
            missing = renewal.await.unwrap_or_default();
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    });
}

pub(super) fn create_key(path: &Path) -> Result<(), CliError> {
    let key = KeyPair::generate().map_err(|error| authority::creation_error("a key", &error))?;
    create_once(path, &authority::key_text(&key), KEY_MODE)
}

/// A node and its router may create the file concurrently.
pub(super) fn create_once(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    if path.exists() {
        return Ok(());
    }
    match atomic_file::write_new(path, text.as_bytes(), mode) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        written => written.map_err(CliError::file("write", path)),
    }
}

pub(super) fn read_key(path: &Path) -> Result<KeyPair, TlsError> {
    let text = fs::read_to_string(path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => TlsError::NoMachineKey { path: path.to_owned() },
        _ => TlsError::Read { path: path.to_owned(), source },
    })?;
    authority::parse_key(path, &text)
}
