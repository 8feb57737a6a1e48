//! The certificate authority (CA): issues certificates, and can be replaced by a new CA.

use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use ranch_api::secrets::TLS_KEY_LABEL;
use ranch_cli::error::CliError;
use ranch_config::Config;
use ranch_net::tls::{CA_STEM, CertFiles, Certificate, Material, TlsError, certificates};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, string::Ia5String,
};
use time::{Duration, OffsetDateTime};

use super::CertsError;
use super::files::{self, CERT_MODE, KEY_MODE};
use super::subject::Subject;

/// Minimum time by which a new certificate is backdated, because this machine's clock may be fast.
const BEFORE: Duration = Duration::days(1);
/// Certificates are backdated further, up to this total validity. Apple's systems allow 825 days.
const VALIDITY_MAX: Duration = Duration::days(824);
/// Maximum characters of the ranch's name in the name of its CA.
const NAME_MAX: usize = 40;

/// The CA of a ranch, with its key.
pub struct Authority<'a> {
    certs: &'a CertFiles,
    issuer: Issuer<'static, KeyPair>,
    /// `ca.crt`: the CA itself, then older ones.
    trusted: Vec<Certificate>,
}

/// Properties of a new certificate.
#[derive(Clone, Debug)]
pub struct CertOptions {
    /// Validity in days.
    pub days: u32,
    /// Host names and addresses in addition to the configured ones.
    pub sans: Vec<String>,
}

impl<'a> Authority<'a> {
    /// Creates a CA. None may exist yet.
    pub fn create(certs: &'a CertFiles, cluster: &str, days: u32) -> Result<Self, CliError> {
        let (params, key, pem) = new_ca(cluster, days)?;
        files::write(&certs.key(CA_STEM), &key_text(&key), KEY_MODE)?;
        files::write(&certs.cert(CA_STEM), &pem, CERT_MODE)?;
        let trusted = read(&certs.cert(CA_STEM))?;
        Ok(Self { certs, issuer: Issuer::new(params, key), trusted })
    }

    /// Opens the CA in a directory.
    pub fn open(certs: &'a CertFiles) -> Result<Self, CliError> {
        let path = certs.key(CA_STEM);
        let text = fs::read_to_string(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => CertsError::NoCaKey { path: path.clone() }.into(),
            _ => CliError::file("read", &path)(error),
        })?;
        let key = parse_key(&path, &text).map_err(CertsError::from)?;
        let trusted = read(&certs.cert(CA_STEM))?;
        // A certificate file that was parsed has at least one certificate.
        let name = trusted.first().and_then(|ca| ca.common_name.clone()).unwrap_or_default();
        Ok(Self { certs, issuer: Issuer::new(ca_params(&name), key), trusted })
    }

    /// Issues a certificate with a new key, verifies both, and replaces the existing files.
    pub fn issue(
        &self,
        config: &Config,
        subject: &Subject,
        options: &CertOptions,
    ) -> Result<(), CliError> {
        let stem = subject.stem();
        let key = KeyPair::generate().map_err(|error| creation_error("a key", &error))?;
        let mut options = CertOptions { days: options.days, sans: options.sans.clone() };
        if *subject == Subject::Router {
            // Every node's machine may run a router with this certificate.
            let nodes = config.nodes.iter().cloned().map(Subject::Node);
            options.sans.extend(nodes.flat_map(|node| node.hosts(config)));
        }
        let cert = self.sign(config, subject, &options, &key)?;
        self.verify(config, subject, &cert, &key)?;
        files::write(&self.certs.key(stem), &key_text(&key), KEY_MODE)?;
        files::write(&self.certs.cert(stem), &cert, CERT_MODE)
    }

    /// A certificate for an existing key, in PEM form.
    pub fn sign(
        &self,
        config: &Config,
        subject: &Subject,
        options: &CertOptions,
        key: &KeyPair,
    ) -> Result<String, CertsError> {
        let signed = leaf_params(config, subject, options)?.signed_by(key, &self.issuer);
        let what = format!("the certificate of {}", subject.stem());
        Ok(signed.map_err(|error| creation_error(&what, &error))?.pem())
    }

    /// Verifies a new certificate in the same way as the process that will use it.
    fn verify(
        &self,
        config: &Config,
        subject: &Subject,
        cert: &str,
        key: &KeyPair,
    ) -> Result<(), CliError> {
        let draft = self.certs.dir().join(format!(".draft.{}", std::process::id()));
        let draft = CertFiles::new(draft);
        files::create_dir(&draft)?;
        let tried = || -> Result<(), CliError> {
            let ca = fs::read_to_string(self.certs.cert(CA_STEM));
            let ca = ca.map_err(CliError::file("read", &self.certs.cert(CA_STEM)))?;
            files::write(&draft.cert(CA_STEM), &ca, CERT_MODE)?;
            files::write(&draft.cert(subject.stem()), cert, CERT_MODE)?;
            files::write(&draft.key(subject.stem()), &key_text(key), KEY_MODE)?;
            let tried = Material::open(&draft, subject.stem(), &subject.identity(config));
            tried.map(drop).map_err(|error| match error {
                TlsError::Untrusted { .. } => {
                    let path = self.certs.key(CA_STEM);
                    let detail = "it is not the key of the first CA in ca.crt".to_owned();
                    CertsError::from(TlsError::Unusable { path, detail }).into()
                }
                error => CertsError::from(error).into(),
            })
        };
        let tried = tried();
        // A directory that is left behind does no harm.
        let _ = fs::remove_dir_all(draft.dir());
        tried
    }

    /// Creates a new CA that is trusted together with this one and older ones.
    pub fn create_successor(&self, cluster: &str, days: u32) -> Result<(), CliError> {
        let (_, key, pem) = new_ca(cluster, days)?;
        let path = self.certs.cert(CA_STEM);
        let old = fs::read_to_string(&path).map_err(CliError::file("read", &path))?;
        // The certificate is written first: a trusted CA without its key can be replaced, but a key
        // without a trusted CA would issue certificates that nobody accepts.
        files::write(&path, &format!("{pem}{old}"), CERT_MODE)?;
        files::write(&self.certs.key(CA_STEM), &key_text(&key), KEY_MODE)
    }

    /// Trusts only the newest CA, if it has issued all certificates here.
    pub fn remove_older(&self, subjects: &[Subject]) -> Result<(), CliError> {
        let Some(newest) = self.trusted.first() else { return Ok(()) };
        for subject in subjects {
            let path = self.certs.cert(subject.stem());
            if path.exists() && read(&path)?[0].issuer != newest.subject {
                return Err(CertsError::StillNeeded { path }.into());
            }
        }
        let path = self.certs.cert(CA_STEM);
        let text = fs::read_to_string(&path).map_err(CliError::file("read", &path))?;
        let end = "-----END CERTIFICATE-----";
        let first = text.split_inclusive(end).next().unwrap_or_default();
        files::write(&path, &format!("{first}\n"), CERT_MODE)
    }
}

/// Host names and addresses of an existing certificate; none if it cannot be read.
pub fn existing_names(certs: &CertFiles, subject: &Subject) -> Vec<String> {
    let read = read(&certs.cert(subject.stem()));
    read.ok().and_then(|all| all.into_iter().next()).map_or_default(|leaf| leaf.names)
}

/// Checks that a renewal would not replace the certificate of another ranch. A file with the
/// certificate of another node of this ranch may be replaced.
pub fn check_identity(
    certs: &CertFiles,
    config: &Config,
    subject: &Subject,
) -> Result<(), CertsError> {
    let (path, expected) = (certs.cert(subject.stem()), subject.identity(config));
    match read(&path).ok().and_then(|all| all.into_iter().next()?.identity) {
        Some(found) if found.cluster != expected.cluster => {
            let (found, expected) = (found.to_string(), expected.to_string());
            Err(CertsError::OtherIdentity { path, found, expected })
        }
        _ => Ok(()),
    }
}

/// The contents of a key file. PEM parsers skip the label (RFC 7468, section 2).
pub fn key_text(key: &KeyPair) -> String {
    format!("{TLS_KEY_LABEL}{}", key.serialize_pem())
}

pub fn parse_key(path: &Path, text: &str) -> Result<KeyPair, TlsError> {
    // The parser's error may contain parts of the key.
    KeyPair::from_pem(text).map_err(|_| {
        let detail = "it contains no private key in PEM format".to_owned();
        TlsError::Malformed { path: path.to_owned(), detail }
    })
}

pub fn read(path: &Path) -> Result<Vec<Certificate>, CertsError> {
    let text = fs::read(path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => TlsError::Missing { path: path.to_owned() },
        _ => TlsError::Read { path: path.to_owned(), source },
    })?;
    Ok(certificates(path, &text)?)
}

pub fn creation_error(what: &str, reason: &dyn std::fmt::Display) -> CertsError {
    CertsError::Make { what: what.to_owned(), reason: reason.to_string() }
}

/// Creates a CA with a unique name, which distinguishes it from older ones.
fn new_ca(cluster: &str, days: u32) -> Result<(CertificateParams, KeyPair, String), CliError> {
    let cluster: String = cluster.chars().take(NAME_MAX).collect();
    let now = OffsetDateTime::now_utc();
    let name = format!("Ranch CA of {cluster}, {} {:08x}", now.date(), fastrand::u32(..));
    let mut params = ca_params(&name);
    // Clients keep the CA, so its start must not depend on a clock that may be wrong.
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.not_after = now + Duration::days(days.into());
    let failed = |error: rcgen::Error| creation_error("a CA", &error);
    let key = KeyPair::generate().map_err(failed)?;
    let pem = params.self_signed(&key).map_err(failed)?.pem();
    Ok((params, key, pem))
}

pub fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, name);
    // With a limit on the path length, Go and GnuTLS would reject the link to a successor.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn leaf_params(
    config: &Config,
    subject: &Subject,
    options: &CertOptions,
) -> Result<CertificateParams, CertsError> {
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, subject.stem());
    let identity = subject.identity(config).to_string();
    // An identity is percent-encoded, so it is ASCII.
    let uri =
        Ia5String::try_from(identity).map_err(|error| creation_error(subject.stem(), &error))?;
    params.subject_alt_names.push(SanType::URI(uri));
    let mut hosts = subject.hosts(config);
    hosts.extend(options.sans.iter().cloned());
    hosts.sort();
    hosts.dedup();
    for host in hosts {
        params.subject_alt_names.push(host_name(&host)?);
    }
    let now = OffsetDateTime::UNIX_EPOCH + ranch_platform::host::unix_time();
    params.not_after = now + Duration::days(options.days.into());
    let start = (now - BEFORE).min(params.not_after - VALIDITY_MAX);
    params.not_before = start.max(OffsetDateTime::UNIX_EPOCH);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

pub fn host_name(host: &str) -> Result<SanType, CertsError> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(ip));
    }
    let refused = || CertsError::Name { name: host.to_owned() };
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b'*');
    if host.is_empty() || host.len() > 253 || !host.bytes().all(plain) {
        return Err(refused());
    }
    Ia5String::try_from(host.to_owned()).map(SanType::DnsName).map_err(|_| refused())
}
