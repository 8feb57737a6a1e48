//! Reading certificates and private keys from PEM files.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

use ranch_proto::hex;
use ranch_proto::ids::CERTIFICATE_ID_BYTES;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

use super::error::TlsError;
use super::identity::{Identity, SCHEME};
use super::now_s;

/// Identifies a certificate by a hash of its public key. A hash of the whole certificate would not
/// do, because anybody can turn an ECDSA signature into another valid one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateId(pub [u8; CERTIFICATE_ID_BYTES]);

impl CertificateId {
    fn of(public_key: &[u8]) -> Self {
        let mut id = [0; CERTIFICATE_ID_BYTES];
        blake3::Hasher::new().update(public_key).finalize_xof().fill(&mut id);
        Self(id)
    }

    /// Parses 32 hex digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        hex::decode(text)?.try_into().ok().map(Self)
    }
}

impl std::fmt::Display for CertificateId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

/// A certificate with the parts that this crate needs.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The certificate in DER form.
    pub der: CertificateDer<'static>,
    /// The id by which it is revoked.
    pub id: CertificateId,
    /// The subject, as `CN=…`.
    pub subject: String,
    /// The common name in the subject, if there is one.
    pub common_name: Option<String>,
    /// The subject of the CA that signed the certificate.
    pub issuer: String,
    /// The process that the certificate is for. `None` if `ranch certs` did not create it.
    pub identity: Option<Identity>,
    /// Host names and IP addresses.
    pub names: Vec<String>,
    /// Start of its validity, in seconds since the Unix epoch.
    pub not_before_s: u64,
    /// End of its validity, in seconds since the Unix epoch.
    pub not_after_s: u64,
}

impl Certificate {
    /// Parses a certificate.
    ///
    /// # Errors
    /// A message that describes the defect.
    pub fn parse(der: CertificateDer<'static>) -> Result<Self, String> {
        let parsed = x509_cert::Certificate::from_der(&der);
        let parsed = parsed.map_err(|error| format!("not a certificate: {error}"))?;
        let tbs = parsed.tbs_certificate();
        let names = tbs.get_extension::<SubjectAltName>();
        let names = names.map_err(|error| format!("unreadable alternative names: {error}"))?;
        let (mut identities, mut hosts) = (Vec::new(), Vec::new());
        for name in names.map_or_default(|(_, names)| names.0) {
            match name {
                GeneralName::UniformResourceIdentifier(uri) if uri.as_str().starts_with(SCHEME) => {
                    identities.push(uri.as_str().to_owned());
                }
                GeneralName::DnsName(name) => hosts.push(name.as_str().to_owned()),
                GeneralName::IpAddress(bytes) => hosts.extend(address(bytes.as_bytes())),
                _ => {}
            }
        }
        let identity = match identities.as_slice() {
            [] => None,
            [uri] => Some(uri.parse().map_err(|error| format!("{error}"))?),
            _ => return Err(format!("it has several identities: {}", identities.join(", "))),
        };
        Ok(Self {
            id: CertificateId::of(tbs.subject_public_key_info().subject_public_key.raw_bytes()),
            common_name: tbs
                .subject()
                .common_name()
                .ok()
                .flatten()
                .map(|it| it.value().into_owned()),
            subject: tbs.subject().to_string(),
            issuer: tbs.issuer().to_string(),
            identity,
            names: hosts,
            not_before_s: tbs.validity().not_before.to_unix_duration().as_secs(),
            not_after_s: tbs.validity().not_after.to_unix_duration().as_secs(),
            der,
        })
    }

    /// Whether this is a CA that limits the number of intermediate CAs.
    #[must_use]
    pub fn limits_path_length(&self) -> bool {
        let Ok(parsed) = x509_cert::Certificate::from_der(&self.der) else { return false };
        let constraints =
            parsed.tbs_certificate().get_extension::<BasicConstraints>().ok().flatten();
        constraints.is_some_and(|(_, it)| it.path_len_constraint.is_some())
    }

    /// Checks that the certificate is valid now. `path` is its file, for the error.
    ///
    /// # Errors
    /// [`TlsError::Time`].
    pub fn check_validity(&self, path: &Path) -> Result<(), TlsError> {
        let now = now_s();
        let path = || path.to_owned();
        if self.not_after_s < now {
            let when = format!("expired {} ago", span(now - self.not_after_s));
            let remedy = "create a new one with `ranch certs rotate`, or correct the clock";
            return Err(TlsError::Time { path: path(), when, remedy });
        }
        if self.not_before_s > now {
            let when = format!("is valid only in {}", span(self.not_before_s - now));
            let remedy = "correct the clock of this machine";
            return Err(TlsError::Time { path: path(), when, remedy });
        }
        Ok(())
    }

    /// Describes the process that the certificate is for.
    #[must_use]
    pub fn owner(&self) -> String {
        match &self.identity {
            Some(identity) => identity.to_string(),
            None => format!("no process of a ranch (its subject is {})", self.subject),
        }
    }
}

/// Formats a duration in a suitable unit, such as "3 days".
pub(super) fn span(seconds: u64) -> String {
    let seconds = Duration::from_secs(seconds).as_secs();
    let (count, unit) = match seconds {
        0..120 => (seconds, "second"),
        120..7_200 => (seconds / 60, "minute"),
        7_200..172_800 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|octets| IpAddr::V4(Ipv4Addr::from(octets)));
    let v6 = || <[u8; 16]>::try_from(bytes).map(|octets| IpAddr::V6(Ipv6Addr::from(octets)));
    v4.or_else(|_| v6()).ok().map(|ip| ip.to_string())
}

/// Parses the certificates in a PEM text. `path` is its file, for the error.
///
/// # Errors
/// [`TlsError::Malformed`], also if there is no certificate.
pub fn certificates(path: &Path, text: &[u8]) -> Result<Vec<Certificate>, TlsError> {
    let malformed = |detail: String| TlsError::Malformed { path: path.to_owned(), detail };
    let certificates = CertificateDer::pem_slice_iter(text)
        .map(|der| {
            let der = der.map_err(|error| malformed(pem_fault(&error)))?;
            Certificate::parse(der).map_err(malformed)
        })
        .collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() {
        return Err(malformed("it contains no certificate in PEM form".to_owned()));
    }
    Ok(certificates)
}

/// Parses the private key in a PEM text. `path` is its file, for the error.
///
/// # Errors
/// [`TlsError::Malformed`].
pub fn private_key(path: &Path, text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(text).map_err(|error| TlsError::Malformed {
        path: path.to_owned(),
        detail: match error {
            pem::Error::NoItemsFound => "it contains no private key in PEM form".to_owned(),
            error => pem_fault(&error),
        },
    })
}

/// Describes an error without quoting the text, which may contain a private key.
fn pem_fault(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "a section has no end".to_owned(),
        pem::Error::IllegalSectionStart { .. } => "a section has an invalid start".to_owned(),
        pem::Error::Base64Decode(_) => "it contains invalid base64".to_owned(),
        _ => "it is not a PEM file".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_printed_in_a_suitable_unit() {
        for (seconds, text) in [
            (1, "1 second"),
            (119, "119 seconds"),
            (7_199, "119 minutes"),
            (7_200, "2 hours"),
            (86_400 * 400, "400 days"),
        ] {
            assert_eq!(span(seconds), text);
        }
    }

    #[test]
    fn errors_do_not_quote_the_contents_of_the_file() {
        let path = Path::new("x.key");
        for text in [
            "",
            "secret",
            "-----BEGIN PRIVATE KEY-----\nsecret\n",
            "-----BEGIN PRIVATE KEY-----\n!secret!\n-----END PRIVATE KEY-----\n",
        ] {
            let error = private_key(path, text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("x.key") && !error.contains("secret"), "{error}");
            assert!(certificates(path, text.as_bytes()).is_err(), "{text}");
        }
        let junk = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let error = certificates(path, junk.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("not a certificate"), "{error}");
    }

    #[test]
    fn reads_the_names_and_the_identity() {
        let key = rcgen::KeyPair::generate().unwrap();
        let make = |uris: &[&str]| {
            let names = ["h.example".to_owned(), "10.0.0.1".to_owned(), "::1".to_owned()];
            let mut params = rcgen::CertificateParams::new(names.to_vec()).unwrap();
            for uri in uris {
                let uri = rcgen::string::Ia5String::try_from(*uri).unwrap();
                params.subject_alt_names.push(rcgen::SanType::URI(uri));
            }
            Certificate::parse(params.self_signed(&key).unwrap().der().clone())
        };
        let read = make(&["https://x", "ranch://r/node/3"]).unwrap();
        assert_eq!(read.identity, Some(Identity::node("r", ranch_proto::NodeId(3))));
        assert_eq!(read.names, ["h.example", "10.0.0.1", "::1"]);
        assert_eq!(make(&[]).unwrap().identity, None);
        assert!(make(&["ranch://r/node/3", "ranch://r/router"]).unwrap_err().contains("several"));
        assert!(make(&["ranch://r/node/x"]).unwrap_err().contains("not an identity"));
    }
}
