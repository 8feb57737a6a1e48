//! Errors of loading certificates.

use std::path::PathBuf;

use super::identity::Identity;

/// Why certificates cannot be loaded. Every message names the file and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file does not exist.
    #[error(
        "{} does not exist: create the certificates of a ranch with `ranch certs init`, or a \
         single one with `ranch certs issue`, and copy them here",
        path.display()
    )]
    Missing { path: PathBuf },
    #[error(
        "{} does not exist: `ranch node` creates it for a listed node. A machine from `ranch init` \
         or `ranch node join` that has lost its disk joins again with --replace, after you move \
         its ranch.toml away",
        path.display()
    )]
    NoMachineKey { path: PathBuf },
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// A file cannot be parsed.
    #[error("{} cannot be parsed: {detail}", path.display())]
    Malformed { path: PathBuf, detail: String },
    /// A key does not belong to its certificate.
    #[error(
        "the key in {} does not belong to the certificate in {}: copy both from the same place",
        key.display(), cert.display()
    )]
    KeyMismatch {
        /// The file of the certificate.
        cert: PathBuf,
        /// The file of the key.
        key: PathBuf,
    },
    /// A certificate is not valid now.
    #[error("the certificate in {} {when}: {remedy}", path.display())]
    Time {
        path: PathBuf,
        /// Such as "expired 3 days ago".
        when: String,
        remedy: &'static str,
    },
    /// A certificate is for another process.
    #[error(
        "the certificate in {} is for {found}, but {expected} is needed: `ranch certs show` lists \
         the processes of all files",
        path.display()
    )]
    WrongIdentity {
        path: PathBuf,
        /// The process that needs a certificate.
        expected: Identity,
        /// The process that the certificate is for.
        found: String,
    },
    /// The certificate of a joining node is not for a node.
    #[error(
        "the certificate in {} is for {found}, but a node that joins needs one for a node: create \
         it with `ranch certs issue NAME --id N`, where N is an id that was never used",
        path.display()
    )]
    NoNode {
        path: PathBuf,
        /// The process that the certificate is for.
        found: String,
    },
    /// A certificate is not signed by a trusted CA.
    #[error(
        "the certificate in {} is not of a CA in {} ({detail}): copy both from the same place",
        path.display(), ca.display()
    )]
    Untrusted {
        /// The file of the certificate.
        path: PathBuf,
        /// The file of the CAs.
        ca: PathBuf,
        /// The error of the check.
        detail: String,
    },
    /// The TLS library does not accept a file.
    #[error("{} cannot be used: {detail}", path.display())]
    Unusable {
        path: PathBuf,
        /// The library's error message.
        detail: String,
    },
}
