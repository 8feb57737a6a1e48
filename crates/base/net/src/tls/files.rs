//! The paths of certificates. All machines use the same file names, and each machine has only the
//! files that it needs.

use std::path::{Path, PathBuf};

/// The directory `[tls] dir`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertFiles {
    dir: PathBuf,
}

impl CertFiles {
    /// For the files in `dir`.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The certificate of a process. `stem` is the name of a node or `ROUTER_STEM`. For
    /// `CA_STEM`, the certificates of all trusted CAs.
    #[must_use]
    pub fn cert(&self, stem: &str) -> PathBuf {
        self.dir.join(format!("{stem}.crt"))
    }

    /// The private key of a process. The key for `CA_STEM` must not be on any machine of the ranch.
    #[must_use]
    pub fn key(&self, stem: &str) -> PathBuf {
        self.dir.join(format!("{stem}.key"))
    }
}
